//! The view of a Redis key that request handlers receive.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use sojourn_model::session::retention::{OPEN_ENDED_TIMEOUT_MS, is_open_ended};
use sojourn_model::session::{Generation, SessionView};
use xxhash_rust::xxh3::xxh3_64;

use super::{KeyLimits, KeyStatus};

/// The name of the attribute that stores a Redis string.
pub const STRING_VALUE_ATTRIBUTE: &str = "redis.value";
/// The name of the attribute that records the order of a JSON object's members, when a Redis string that
/// contains JSON is stored as one attribute per member.
pub const JSON_MEMBER_ORDER_ATTRIBUTE: &str = "redis.members";
/// The name of the attribute that stores a key's name, so that `KEYS` and `SCAN` can return it. Only keys
/// whose prefix is configured for listing have this attribute.
pub const KEY_NAME_ATTRIBUTE: &str = "redis.key";
/// The name of the session set that stores the members of a Redis set.
pub const REDIS_SET_NAME: &str = "redis.set";

/// The namespace, time and limits that apply to all keys of a request.
#[derive(Clone, Copy, Debug)]
pub struct KeyRequestContext<'a> {
    /// The namespace of the keys.
    pub namespace: &'a str,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The limits that apply to the keys.
    pub limits: KeyLimits,
    /// Whether a key that is absent here may exist on a node that this node cannot currently reach.
    pub may_have_unreachable_keys: bool,
}

/// The state of one Redis key, as passed to a request's handler.
pub struct KeyView<'r> {
    /// Whether the key is live, and if not, why.
    pub status: KeyStatus,
    /// The key's current generation, a version number that increases when the key is deleted and created
    /// again.
    pub generation: Generation,
    /// Whether the key may be created again in this same record, as a new generation. `false` if nodes of the
    /// previous release, which cannot decode generations, must still be able to read the record.
    pub is_record_reusable: bool,
    /// The latest allowed absolute deadline for a new record, in milliseconds since the Unix epoch.
    pub absolute_deadline_ms_max: Option<u64>,
    /// The encoded record. Empty if the key has no record.
    pub(crate) encoded_record: &'r [u8],
    /// The key's content and principal. Set only if `status` is `Live`.
    pub live_key: Option<LiveKey<'r>>,
}

/// The record and principal of a Redis key that exists and is valid.
pub struct LiveKey<'r> {
    /// A view of the session record that stores the key.
    pub record_view: SessionView<'r>,
    /// The key's principal. Empty if no one is logged in.
    pub principal: &'r str,
}

impl<'r> KeyView<'r> {
    pub(super) fn without_record() -> Self {
        Self {
            status: KeyStatus::NoRecord,
            generation: Generation::NONE,
            is_record_reusable: true,
            absolute_deadline_ms_max: None,
            encoded_record: &[],
            live_key: None,
        }
    }

    #[inline(always)]
    pub(crate) fn new(
        encoded_record: &'r Bytes,
        record_view: SessionView<'r>,
        status: KeyStatus,
        principal: &'r str,
    ) -> Self {
        let generation = record_view.generation();
        let live_key = matches!(status, KeyStatus::Live { .. }).then_some(LiveKey { record_view, principal });
        Self {
            status,
            generation,
            is_record_reusable: true,
            absolute_deadline_ms_max: None,
            encoded_record,
            live_key,
        }
    }

    /// Returns whether the key's current content may be in another record. The previous data format (5)
    /// created a new record each time that a deleted or expired key was reused.
    pub(super) fn may_have_newer_legacy_record(&self) -> bool {
        self.generation == Generation::NONE
            && !matches!(self.status, KeyStatus::Live { .. } | KeyStatus::NoRecord)
    }

    /// Returns a hash that changes whenever the key is written or expires. All replicas compute the same hash
    /// for the same state, because the encoding is deterministic.
    pub fn version(&self) -> u64 {
        record_version(self.encoded_record) ^ u64::from(self.live_key.is_some())
    }
}

impl LiveKey<'_> {
    /// Returns when the key's TTL elapses, in milliseconds since the Unix epoch, or `None` if it has no TTL.
    pub fn expires_at_ms(&self) -> Option<u64> {
        let idle_timeout_ms = self.record_view.idle_timeout_ms();
        (idle_timeout_ms != OPEN_ENDED_TIMEOUT_MS)
            .then(|| self.record_view.last_seen_ms().saturating_add(idle_timeout_ms))
    }

    /// Returns when the key expires regardless of its TTL, in milliseconds since the Unix epoch, or `None` if
    /// it has no absolute timeout.
    pub fn absolute_deadline_ms(&self) -> Option<u64> {
        let deadline_ms = self.record_view.absolute_deadline_ms();
        (!is_open_ended(self.record_view.created().wall_ms(), deadline_ms)).then_some(deadline_ms)
    }
}

/// Returns a hash of an encoded record, for detecting concurrent changes.
pub(super) fn record_version(record: &[u8]) -> u64 {
    xxh3_64(record)
}

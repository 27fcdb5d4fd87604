//! PURE. What a request sees of a key.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{KeyLimits, KeyStatus};
use crate::session::retention::{OPEN_ENDED_MS, is_open_ended};
use crate::session::{Generation, SessionView};

/// The attribute of a string.
pub(crate) const VALUE: &str = "redis.value";
/// The attribute with the order of the members of a JSON object that is stored member by member.
pub(crate) const MEMBERS: &str = "redis.members";
/// The attribute with the name of a listed key.
pub(crate) const KEY: &str = "redis.key";
/// The set with the members of a Redis set.
pub(crate) const SET: &str = "redis.set";

/// What is the same for all keys of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context<'a> {
    pub(crate) namespace: &'a str,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub(crate) now_ms: u64,
    pub(crate) limits: KeyLimits,
    /// A key that is absent here may exist at a node that this one has not heard from.
    pub(crate) may_miss_keys: bool,
}

/// One key as a request finds it.
pub(crate) struct Opened<'r> {
    pub(crate) status: KeyStatus,
    pub(crate) generation: Generation,
    /// False for a record that the last release must be able to read: it cannot start another generation.
    pub(crate) is_reusable: bool,
    /// If set, a new record must end by then, in milliseconds since the Unix epoch.
    pub(crate) must_end_ms: Option<u64>,
    /// Empty if there is none.
    pub(crate) record: &'r [u8],
    /// Set if the status is live.
    pub(crate) live: Option<LiveKey<'r>>,
}

/// The record of a live key.
pub(crate) struct LiveKey<'r> {
    pub(crate) view: SessionView<'r>,
    /// Empty if nobody has logged in.
    pub(crate) principal: &'r str,
}

impl<'r> Opened<'r> {
    pub(super) fn unknown() -> Self {
        Self {
            status: KeyStatus::Unknown,
            generation: Generation::NONE,
            is_reusable: true,
            must_end_ms: None,
            record: &[],
            live: None,
        }
    }

    #[inline(always)]
    pub(crate) fn new(
        record: &'r Bytes,
        view: SessionView<'r>,
        status: KeyStatus,
        principal: &'r str,
    ) -> Self {
        let generation = view.generation();
        let live = matches!(status, KeyStatus::Live { .. }).then_some(LiveKey { view, principal });
        Self { status, generation, is_reusable: true, must_end_ms: None, record, live }
    }

    /// Whether format 5 may have stored the key's current content in another record.
    pub(super) fn may_have_later_life(&self) -> bool {
        self.generation == Generation::NONE
            && !matches!(self.status, KeyStatus::Live { .. } | KeyStatus::Unknown)
    }

    /// Changes whenever the key is written or expires. Equal states have equal bytes, so all replicas agree on it.
    pub(crate) fn version(&self) -> u64 {
        version(self.record) ^ u64::from(self.live.is_some())
    }
}

impl LiveKey<'_> {
    /// When the key expires by its own TTL, in milliseconds since the Unix epoch.
    pub(crate) fn expires_at_ms(&self) -> Option<u64> {
        let idle_timeout_ms = self.view.idle_timeout_ms();
        (idle_timeout_ms != OPEN_ENDED_MS).then(|| self.view.last_seen_ms().saturating_add(idle_timeout_ms))
    }

    /// When the key ends whatever its TTL is, in milliseconds since the Unix epoch.
    pub(crate) fn absolute_deadline_ms(&self) -> Option<u64> {
        let deadline_ms = self.view.absolute_deadline_ms();
        (!is_open_ended(self.view.created().wall_ms(), deadline_ms)).then_some(deadline_ms)
    }
}

pub(super) fn version(record: &[u8]) -> u64 {
    xxh3_64(record)
}

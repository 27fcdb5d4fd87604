//! PURE. What a request sees of a key.

use bytes::Bytes;
use sojourn_model::session::retention::{OPEN_ENDED_MS, is_open_ended};
use sojourn_model::session::{Generation, SessionView};
use xxhash_rust::xxh3::xxh3_64;

use super::{KeyLimits, KeyStatus};

/// The attribute of a string.
pub const VALUE: &str = "redis.value";
/// The attribute with the order of the members of a JSON object that is stored member by member.
pub const MEMBERS: &str = "redis.members";
/// The attribute with the name of a listed key.
pub const KEY: &str = "redis.key";
/// The set with the members of a Redis set.
pub const SET: &str = "redis.set";

/// What is the same for all keys of a request.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    pub namespace: &'a str,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    pub limits: KeyLimits,
    /// A key that is absent here may exist at a node that this one has not heard from.
    pub may_miss_keys: bool,
}

/// One key as a request finds it.
pub struct Opened<'r> {
    pub status: KeyStatus,
    pub generation: Generation,
    /// False for a record that the last release must be able to read: it cannot start another generation.
    pub is_reusable: bool,
    /// If set, a new record must end by then, in milliseconds since the Unix epoch.
    pub must_end_ms: Option<u64>,
    /// Empty if there is none.
    pub(crate) record: &'r [u8],
    /// Set if the status is live.
    pub live: Option<LiveKey<'r>>,
}

/// The record of a live key.
pub struct LiveKey<'r> {
    pub view: SessionView<'r>,
    /// Empty if nobody has logged in.
    pub principal: &'r str,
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
    pub fn version(&self) -> u64 {
        version(self.record) ^ u64::from(self.live.is_some())
    }
}

impl LiveKey<'_> {
    /// When the key expires by its own TTL, in milliseconds since the Unix epoch.
    pub fn expires_at_ms(&self) -> Option<u64> {
        let idle_timeout_ms = self.view.idle_timeout_ms();
        (idle_timeout_ms != OPEN_ENDED_MS).then(|| self.view.last_seen_ms().saturating_add(idle_timeout_ms))
    }

    /// When the key ends whatever its TTL is, in milliseconds since the Unix epoch.
    pub fn absolute_deadline_ms(&self) -> Option<u64> {
        let deadline_ms = self.view.absolute_deadline_ms();
        (!is_open_ended(self.view.created().wall_ms(), deadline_ms)).then_some(deadline_ms)
    }
}

pub(super) fn version(record: &[u8]) -> u64 {
    xxh3_64(record)
}

//! The view of a Redis key that request handlers receive.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use sojourn_model::session::retention::{UNLIMITED_TIMEOUT_MS, has_unlimited_lifetime};
use sojourn_model::session::{Key, RedisKeyGeneration, SessionView};
use xxhash_rust::xxh3::xxh3_64;

use super::{RedisKeyLimits, RedisKeyStatus};

/// The name of the attribute that stores a Redis string.
pub const STRING_VALUE_ATTRIBUTE: &str = "redis.value";
/// The name of the attribute that stores the order of a JSON object's members. It is needed when a Redis
/// string that contains a JSON object is split into one attribute per member.
pub const JSON_MEMBER_ORDER_ATTRIBUTE: &str = "redis.members";
/// The name of the attribute that stores a key's name, so that `KEYS` and `SCAN` can return it. Only keys
/// whose prefix is configured for listing have this attribute.
pub const KEY_NAME_ATTRIBUTE: &str = "redis.key";
/// The name under which a record stores the members of a Redis set. A session record can contain several
/// named sets, and a Redis key uses only this one.
pub const REDIS_SET_STORAGE_NAME: &str = "redis.set";

static NO_RECORD: Bytes = Bytes::new();

/// The namespace, time and limits that apply to all keys of a request.
#[derive(Clone, Copy, Debug)]
pub struct KeyRequestContext<'a> {
    /// The namespace of the keys.
    pub namespace: &'a str,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The size and TTL limits for the namespace's Redis keys.
    pub limits: RedisKeyLimits,
    /// Whether a Redis key that is missing on this node may still exist on another node. If so, deleting a
    /// missing key must still write a tombstone.
    ///
    /// True if the cluster has other regions, or if a node in this region currently accepts no Redis writes.
    pub keys_may_exist_on_other_nodes: bool,
}

/// The state of one Redis key, as passed to a request's handler.
pub struct RedisKeyView<'r> {
    /// Whether the key is live, and if not, why.
    pub status: RedisKeyStatus,
    /// The key's current generation, a version number that increases when the key is deleted and created
    /// again.
    pub redis_key_generation: RedisKeyGeneration,
    /// Whether this record can be reused when its Redis key is created again after a delete or expiry.
    ///
    /// It is `false` for the numbered records of data format 5.
    pub can_recreate_key_in_same_record: bool,
    /// Always `None`. Data format 5 limited the lifetime of a recreated key.
    pub expiry_limit_if_recreated_ms: Option<u64>,
    /// Unstable. Where the key is stored.
    #[doc(hidden)]
    pub record_key: Key,
    /// Unstable. An attempt's handler sets this if only a transaction can run its request. The attempt then fails, so
    /// that it is not counted and leaves nothing to acknowledge.
    #[doc(hidden)]
    pub needs_transaction: bool,
    /// The encoded record. Empty if the key has no record.
    pub(crate) encoded_record: &'r Bytes,
    /// The key's content and principal. Set only if `status` is `Live`.
    pub live_key: Option<LiveRedisKey<'r>>,
}

/// The record and principal of a Redis key that exists and is valid.
pub struct LiveRedisKey<'r> {
    /// A read-only view of the Redis key's stored data, which uses the same record format as a session.
    pub record_view: SessionView<'r>,
    /// The key's principal. Empty if no one is logged in.
    pub principal: &'r str,
}

impl<'r> RedisKeyView<'r> {
    pub(super) fn without_record() -> Self {
        Self {
            status: RedisKeyStatus::NoRecord,
            redis_key_generation: RedisKeyGeneration::NONE,
            can_recreate_key_in_same_record: true,
            expiry_limit_if_recreated_ms: None,
            record_key: Key([0; 16]),
            needs_transaction: false,
            encoded_record: &NO_RECORD,
            live_key: None,
        }
    }

    #[inline(always)]
    pub(crate) fn new(
        encoded_record: &'r Bytes,
        record_view: SessionView<'r>,
        status: RedisKeyStatus,
        principal: &'r str,
    ) -> Self {
        let redis_key_generation = record_view.redis_key_generation();
        let live_key =
            matches!(status, RedisKeyStatus::Live { .. }).then_some(LiveRedisKey { record_view, principal });
        Self {
            status,
            redis_key_generation,
            can_recreate_key_in_same_record: true,
            expiry_limit_if_recreated_ms: None,
            record_key: Key([0; 16]),
            needs_transaction: false,
            encoded_record,
            live_key,
        }
    }

    /// Returns whether a newer record may exist for this Redis key. This is possible only in the old data
    /// format (version 5), which started a new record whenever a deleted or expired key was written again.
    pub(super) fn may_be_recreated_in_newer_record(&self) -> bool {
        self.redis_key_generation == RedisKeyGeneration::NONE
            && !matches!(self.status, RedisKeyStatus::Live { .. } | RedisKeyStatus::NoRecord)
    }

    /// Returns a hash that changes whenever the key is written or expires. All replicas compute the same hash
    /// for the same state, because the encoding is deterministic.
    pub fn version(&self) -> u64 {
        record_version(self.encoded_record) ^ u64::from(self.live_key.is_some())
    }
}

impl LiveRedisKey<'_> {
    /// Returns when the key's TTL elapses, in milliseconds since the Unix epoch, or `None` if it has no TTL.
    pub fn expires_at_ms(&self) -> Option<u64> {
        let idle_timeout_ms = self.record_view.idle_timeout_ms();
        (idle_timeout_ms != UNLIMITED_TIMEOUT_MS)
            .then(|| self.record_view.last_seen_ms().saturating_add(idle_timeout_ms))
    }

    /// Returns when the key expires regardless of its TTL, in milliseconds since the Unix epoch, or `None` if
    /// it has no absolute timeout.
    pub fn absolute_deadline_ms(&self) -> Option<u64> {
        let deadline_ms = self.record_view.absolute_deadline_ms();
        (!has_unlimited_lifetime(self.record_view.created().wall_ms(), deadline_ms)).then_some(deadline_ms)
    }
}

/// Returns a hash of an encoded record, for detecting concurrent changes.
pub(super) fn record_version(record: &[u8]) -> u64 {
    xxh3_64(record)
}

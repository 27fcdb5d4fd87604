//! The read cache's size and age limits.

use crate::config::{ConfigError, ensure_field_valid};

const ENTRY_AGE_MS_MAX: u32 = 60_000;
const CACHE_ENTRIES_MAX: usize = 1 << 20;

/// Settings for the client-side read cache, which is off by default. Enable it with
/// [`ClientConfig::read_cache`](crate::ClientConfig::read_cache).
///
/// With the cache, a `get` at `LocalOne` consistency can return a result that this client read up to
/// `age_max_ms` ago, without contacting a node. **Writes by other clients, including logouts, therefore
/// become visible up to `age_max_ms` later.** The same delay applies to an ID that was rotated elsewhere or
/// whose grace period has ended. [`Client::follow_cache`](crate::Client::follow_cache) usually shortens the
/// delay.
///
/// This client's own writes are visible immediately, because an update, touch or revocation evicts the entry
/// before the request is sent. A write whose outcome the client never learned is treated like another
/// client's write.
///
/// The cache ignores the `read_consistency` of a namespace's policy. It treats a read without an explicit
/// consistency level as `LocalOne`.
///
/// These reads always go to a node:
///
/// - reads of a session that has expired, according to the nodes' clock;
/// - reads at a higher consistency level, and batch reads;
/// - reads that touch the session, select attributes, require a recent login, or ask about revocation lag;
/// - reads with a causal token, unless the cached read sent or returned that same token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadCacheConfig {
    /// The maximum age of a cached read, in milliseconds, measured from when its request was sent. Must be 1
    /// to 60,000.
    pub age_max_ms: u32,
    /// The maximum number of cached sessions, from 1 to 1,048,576. The oldest are evicted first. Default:
    /// 10,000.
    pub entries_max: usize,
    /// The maximum cache size, in bytes. Each session counts as the size of its content plus 512 bytes. The
    /// oldest sessions are evicted first, and a session larger than the limit is not cached. Default: 16 MiB.
    pub bytes_max: usize,
}

impl ReadCacheConfig {
    /// Creates cache settings in which a read is cached for at most `age_max_ms` milliseconds. The size
    /// limits get their defaults.
    #[must_use]
    pub fn new(age_max_ms: u32) -> Self {
        Self { age_max_ms, entries_max: 10_000, bytes_max: 16 << 20 }
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let age_ok = (1..=ENTRY_AGE_MS_MAX).contains(&self.age_max_ms);
        ensure_field_valid("read_cache.age_max_ms", age_ok, "must be 1 to 60000")?;
        let entries_ok = (1..=CACHE_ENTRIES_MAX).contains(&self.entries_max);
        ensure_field_valid("read_cache.entries_max", entries_ok, "must be 1 to 1048576")?;
        ensure_field_valid("read_cache.bytes_max", self.bytes_max > 0, "must be at least 1")
    }
}

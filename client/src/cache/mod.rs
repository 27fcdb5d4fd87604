//! The optional client-side read cache, which trades bounded staleness for lower read latency.

mod config;
mod entries;
mod feed_invalidation;
mod invalidation_log;
mod key;

pub use config::ReadCacheConfig;
pub use feed_invalidation::CacheFollow;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::clock::ClusterClock;
use crate::model::Read;
use crate::runtime;
use entries::{CacheEntries, CacheEntry};
use invalidation_log::InvalidationLog;
pub(crate) use key::CacheKey;

/// The 16-byte hash that identifies a session in change feed events, in place of its secret ID.
type ChangeFeedSessionKey = [u8; 16];

/// The number of counters that the read cache uses to detect a write that overlaps a read. Sessions are
/// spread over the counters by hash, so many sessions share each counter.
const STRIPED_WRITE_COUNTER_COUNT: usize = 256;

/// Caches one client's session reads until they expire or are invalidated.
pub(crate) struct ReadCache {
    config: ReadCacheConfig,
    state: Mutex<CacheState>,
}

struct CacheState {
    entries: CacheEntries,
    /// Counters that detect whether this client wrote a session while a read of it was in flight, in which
    /// case the read is not cached. Each session hashes to one counter, which is incremented at the start and
    /// at the end of each write.
    striped_write_counters: [u64; STRIPED_WRITE_COUNTER_COUNT],
    /// The sessions that the change feed invalidated most recently.
    recently_invalidated_sessions: InvalidationLog,
}

/// The cache's state at the start of a read, used to decide whether the read's result may be cached.
pub(crate) struct PendingRead {
    cache_key: CacheKey,
    sent_at: Instant,
    /// The value of the session's write counter at the start of the read. If the counter has changed since, a
    /// write may have overlapped the read and made its result stale.
    write_count_at_read_start: u64,
    /// The total number of invalidations from the change feed when the read started. Any later invalidation
    /// may have made the read's result stale.
    invalidation_count_at_read_start: u64,
}

impl ReadCache {
    pub(crate) fn new(config: ReadCacheConfig) -> Self {
        let entries = CacheEntries::new(config.entries_max, config.bytes_max);
        Self {
            config,
            state: Mutex::new(CacheState {
                entries,
                striped_write_counters: [0; STRIPED_WRITE_COUNTER_COUNT],
                recently_invalidated_sessions: InvalidationLog::default(),
            }),
        }
    }

    /// Returns the cached read result for `key`, unless it has expired. If a causal token is given, the
    /// cached read's request or response must have carried the same token. This guarantees that the result is
    /// as recent as the token requires.
    pub(crate) fn get(&self, key: &CacheKey, token: &[u8]) -> Option<Read> {
        self.state.lock().entries.get(key, token, runtime::now())
    }

    /// Records the start of a read. Call this before sending the request, because the cache entry's age is
    /// measured from this call.
    pub(crate) fn begin_read(&self, cache_key: CacheKey) -> PendingRead {
        let (write_count_at_read_start, invalidation_count_at_read_start) = {
            let state = self.state.lock();
            (
                state.striped_write_counters[cache_key.index_into_write_counters()],
                state.recently_invalidated_sessions.total_invalidations(),
            )
        };
        PendingRead {
            cache_key,
            sent_at: runtime::now(),
            write_count_at_read_start,
            invalidation_count_at_read_start,
        }
    }

    /// Caches the result of a completed read, unless the session was written or invalidated while the read
    /// was in flight. The entry lasts for `age_max_ms`, or until the session expires according to `clock`.
    /// `request_causal_token` is the causal token that was sent with the read.
    pub(crate) fn cache_read_result_if_fresh(
        &self,
        pending: PendingRead,
        request_causal_token: Bytes,
        read: &Read,
        clock: &ClusterClock,
    ) {
        let session_ttl_ms =
            read.session.expires_at_ms.saturating_sub(clock.instant_to_cluster_time_ms(pending.sent_at));
        let ttl = Duration::from_millis(session_ttl_ms.min(self.config.age_max_ms.into()));
        let entry = CacheEntry {
            session_id_hash: pending.cache_key.requested_session_id_hash,
            read_result: read.clone(),
            request_causal_token,
            expires_at: pending.sent_at + ttl,
        };
        let mut state = self.state.lock();
        // A response can arrive after the write or feed event that made it stale. Caching it then would undo
        // the invalidation.
        let was_invalidated = state.recently_invalidated_sessions.may_have_been_invalidated_since(
            pending.invalidation_count_at_read_start,
            &read.session.feed_key,
        );
        if state.striped_write_counters[pending.cache_key.index_into_write_counters()]
            == pending.write_count_at_read_start
            && !was_invalidated
        {
            state.entries.put(pending.cache_key.original_session_id_hash, entry);
        }
    }

    /// Evicts a session, and prevents reads in flight from caching it again.
    pub(crate) fn invalidate_session(&self, key: &CacheKey) {
        let mut state = self.state.lock();
        let write_counter = &mut state.striped_write_counters[key.index_into_write_counters()];
        *write_counter = write_counter.wrapping_add(1);
        state.entries.remove(&key.original_session_id_hash);
    }

    /// Evicts a session that the change feed reports as changed, and prevents reads in flight from caching it
    /// again.
    fn invalidate_by_change_feed_key(&self, feed_key: ChangeFeedSessionKey) {
        let mut state = self.state.lock();
        state.recently_invalidated_sessions.push(feed_key);
        state.entries.remove_by_change_feed_key(&feed_key);
    }

    /// Evicts all sessions of a principal. Called when the change feed reports that the principal was logged
    /// out everywhere.
    fn invalidate_principal(&self, principal: &str) {
        let mut state = self.state.lock();
        // The principal of a read in flight is not known yet, so none of those reads may be cached.
        state.invalidate_reads_in_flight();
        state.entries.remove_by_principal(principal);
    }

    /// Invalidates a session now, and again when the returned guard is dropped after the write. The cache
    /// therefore never serves a read that started before the write ended, even if the write failed.
    pub(crate) fn invalidate_before_and_after_write(
        &self,
        cache_key: CacheKey,
    ) -> InvalidateSessionOnDrop<'_> {
        self.invalidate_session(&cache_key);
        InvalidateSessionOnDrop { cache: self, cache_key }
    }

    /// Clears the cache now, and again when the returned guard is dropped. Used for logouts by principal or
    /// namespace, where the client does not know which session IDs are affected.
    pub(crate) fn clear_before_and_after_logout(&self) -> ClearCacheOnDrop<'_> {
        self.invalidate_all();
        ClearCacheOnDrop { cache: self }
    }

    fn invalidate_all(&self) {
        let mut state = self.state.lock();
        state.invalidate_reads_in_flight();
        state.entries = CacheEntries::new(self.config.entries_max, self.config.bytes_max);
    }
}

impl CacheState {
    fn invalidate_reads_in_flight(&mut self) {
        self.striped_write_counters.iter_mut().for_each(|counter| *counter = counter.wrapping_add(1));
    }
}

/// A guard that clears the read cache when it is dropped. The client holds it while it logs out all sessions
/// of a user or namespace.
pub(crate) struct ClearCacheOnDrop<'c> {
    cache: &'c ReadCache,
}

impl Drop for ClearCacheOnDrop<'_> {
    fn drop(&mut self) {
        self.cache.invalidate_all();
    }
}

/// A guard that removes one session from the read cache when it is dropped. The client holds it while it
/// writes that session.
pub(crate) struct InvalidateSessionOnDrop<'c> {
    cache: &'c ReadCache,
    cache_key: CacheKey,
}

impl Drop for InvalidateSessionOnDrop<'_> {
    fn drop(&mut self) {
        self.cache.invalidate_session(&self.cache_key);
    }
}

impl fmt::Debug for ReadCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadCache").field("config", &self.config).finish_non_exhaustive()
    }
}

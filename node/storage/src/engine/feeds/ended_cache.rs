//! Caches the last state of ended sessions, so that the change feed can report their content.
//!
//! A revocation drops a session's content, and the sweep deletes its record. This cache keeps the preceding
//! state, in memory only. When the cache is full, it evicts the oldest states.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_model::session::{Key, Partition};

use crate::engine::Engine;

/// The estimated memory that the cache uses for each session in addition to its encoded record, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// A size-limited cache of the states that sessions had just before they were revoked or expired.
#[derive(Debug)]
pub(in crate::engine) struct EndedSessionCache {
    entries: Mutex<EndedSessionCacheState>,
    cached_bytes_max: usize,
}

#[derive(Debug, Default)]
struct EndedSessionCacheState {
    sessions_by_key: BTreeMap<Key, EndedSession>,
    /// The eviction queue, oldest insertion first. A key appears again if it is reinserted, so each key is
    /// paired with a number that identifies the insertion.
    insertion_order: VecDeque<(Key, u64)>,
    total_insertion_count: u64,
    cached_bytes: usize,
    expirations_known_since_ms: u64,
}

#[derive(Debug)]
struct EndedSession {
    last_live_state: Bytes,
    /// When the session expired, in milliseconds since the Unix epoch. `None` if the session was revoked, or
    /// if its record was not deleted because of expiry.
    expired_at_ms: Option<u64>,
    insertion_sequence_number: u64,
}

impl Engine {
    /// Returns the encoded state that a session had just before it was revoked or expired, if that state is
    /// still cached.
    #[must_use]
    pub fn last_live_state(&self, key: &Key) -> Option<Bytes> {
        self.shared.ended_session_cache.get(key)
    }

    /// Returns the partition's sessions that were recently deleted because they expired. Each item is a
    /// session key and its expiry time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn recently_expired_sessions(&self, partition: Partition) -> Vec<(Key, u64)> {
        self.shared.ended_session_cache.expired_sessions(partition, self.shared.config.partition_count)
    }

    /// Returns the time after which `recently_expired_sessions` lists every expired session, in milliseconds
    /// since the Unix epoch. Sessions that expired at or before that time may be missing.
    #[must_use]
    pub fn expirations_known_since_ms(&self) -> u64 {
        self.shared.ended_session_cache.expirations_known_since_ms()
    }
}

impl EndedSessionCache {
    /// Creates an empty cache that uses at most about `cached_bytes_max` bytes.
    ///
    /// The cache has no complete record of sessions that expired at or before `expirations_known_since_ms`,
    /// because they may already have been deleted.
    pub(in crate::engine) fn new(cached_bytes_max: usize, expirations_known_since_ms: u64) -> Self {
        Self {
            entries: Mutex::new(EndedSessionCacheState {
                expirations_known_since_ms,
                ..EndedSessionCacheState::default()
            }),
            cached_bytes_max,
        }
    }

    /// Caches the state that a session had just before it was revoked or expired. `expired_at_ms` is the
    /// expiry time if the session is being deleted because it expired, and `None` otherwise.
    pub(in crate::engine) fn insert(&self, key: Key, last_live_state: Bytes, expired_at_ms: Option<u64>) {
        let mut entries = self.entries.lock();
        entries.total_insertion_count += 1;
        let insertion_sequence_number = entries.total_insertion_count;
        entries.cached_bytes += last_live_state.len() + ENTRY_OVERHEAD_BYTES;
        entries.insertion_order.push_back((key, insertion_sequence_number));
        if let Some(replaced) = entries
            .sessions_by_key
            .insert(key, EndedSession { last_live_state, expired_at_ms, insertion_sequence_number })
        {
            entries.cached_bytes -= replaced.last_live_state.len() + ENTRY_OVERHEAD_BYTES;
        }
        while entries.cached_bytes > self.cached_bytes_max && entries.evict_oldest() {}
        entries.compact_insertion_order();
    }

    pub(in crate::engine) fn remove_partition(&self, partition: Partition, partition_count: u32) {
        let mut entries = self.entries.lock();
        let EndedSessionCacheState { sessions_by_key, cached_bytes, .. } = &mut *entries;
        sessions_by_key.retain(|key, ended| {
            let should_keep = key.partition(partition_count) != partition;
            *cached_bytes -= if should_keep { 0 } else { ended.last_live_state.len() + ENTRY_OVERHEAD_BYTES };
            should_keep
        });
    }

    /// Returns the state that a session had just before it was revoked or expired, if that state is cached.
    pub(in crate::engine) fn get(&self, key: &Key) -> Option<Bytes> {
        self.entries.lock().sessions_by_key.get(key).map(|ended| ended.last_live_state.clone())
    }

    /// Returns the keys and expiry times of the partition's cached sessions that were deleted after expiring.
    fn expired_sessions(&self, partition: Partition, partition_count: u32) -> Vec<(Key, u64)> {
        let entries = self.entries.lock();
        let ended =
            entries.sessions_by_key.iter().filter(|(key, _)| key.partition(partition_count) == partition);
        ended.filter_map(|(key, ended)| Some((*key, ended.expired_at_ms?))).collect()
    }

    /// Returns how far back the cache's list of expired sessions is complete, in milliseconds since the Unix
    /// epoch. The cache may lack sessions that expired at or before the returned time.
    fn expirations_known_since_ms(&self) -> u64 {
        self.entries.lock().expirations_known_since_ms
    }
}

impl EndedSessionCacheState {
    /// Removes obsolete keys from the eviction queue, once they outnumber the cached sessions. A key becomes
    /// obsolete when its cache entry is replaced or removed. Such keys do not count toward the size limit, so
    /// eviction alone would not remove them.
    fn compact_insertion_order(&mut self) {
        if self.insertion_order.len() > 2 * self.sessions_by_key.len() {
            self.insertion_order.retain(|(key, serial)| {
                self.sessions_by_key.get(key).is_some_and(|ended| ended.insertion_sequence_number == *serial)
            });
        }
    }

    /// Evicts the state that was cached first. Returns `false` if there is nothing left to evict.
    fn evict_oldest(&mut self) -> bool {
        let Some((key, serial)) = self.insertion_order.pop_front() else { return false };
        // A different serial number means that the key was inserted again later, so its current state stays.
        if self.sessions_by_key.get(&key).is_some_and(|ended| ended.insertion_sequence_number == serial)
            && let Some(ended) = self.sessions_by_key.remove(&key)
        {
            self.cached_bytes -= ended.last_live_state.len() + ENTRY_OVERHEAD_BYTES;
            self.expirations_known_since_ms =
                self.expirations_known_since_ms.max(ended.expired_at_ms.unwrap_or_default());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_oldest_state_and_advances_history_start() {
        let cache = EndedSessionCache::new(3 * (ENTRY_OVERHEAD_BYTES + 10), 5);
        let state = Bytes::from_static(&[7; 10]);
        for number in 1..=3 {
            cache.insert(Key([number; 16]), state.clone(), Some(u64::from(number) * 100));
        }
        assert_eq!(cache.expirations_known_since_ms(), 5);
        cache.insert(Key([4; 16]), state.clone(), None);
        assert_eq!((cache.get(&Key([1; 16])), cache.get(&Key([4; 16]))), (None, Some(state.clone())));
        assert_eq!(cache.expirations_known_since_ms(), 100);
        let mut expired = cache.expired_sessions(Partition(0), 1);
        expired.sort_by_key(|(_, at_ms)| *at_ms);
        assert_eq!(expired, [(Key([2; 16]), 200), (Key([3; 16]), 300)]);
    }

    #[test]
    fn reinserting_a_session_counts_its_bytes_once() {
        let cache = EndedSessionCache::new(2 * (ENTRY_OVERHEAD_BYTES + 10), 0);
        for _ in 0..100 {
            cache.insert(Key([1; 16]), Bytes::from_static(&[7; 10]), None);
        }
        assert_eq!(cache.entries.lock().cached_bytes, ENTRY_OVERHEAD_BYTES + 10);
        assert!(cache.entries.lock().insertion_order.len() <= 2);
        cache.insert(Key([2; 16]), Bytes::from_static(&[7; 10]), None);
        assert!(cache.get(&Key([1; 16])).is_some());
    }
}

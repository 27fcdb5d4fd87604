//! Caches the last state of ended sessions, so that the change feed can report their content.
//!
//! A revocation drops a session's content, and the sweep deletes its record. This cache keeps the preceding
//! state, in memory only. When the cache is full, it evicts the oldest states.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_model::session::{Key, Partition};

use crate::engine::Engine;

/// The estimated memory overhead of one cached state, in bytes.
const ENTRY_BYTES: usize = 128;

/// A size-limited cache of the states that sessions had just before they ended.
#[derive(Debug)]
pub(in crate::engine) struct EndedCache {
    entries: Mutex<Entries>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct Entries {
    by_key: BTreeMap<Key, Ended>,
    /// Keys with their serial numbers, oldest first. A key that was inserted again also still appears with
    /// its earlier serial numbers.
    order: VecDeque<(Key, u64)>,
    added: u64,
    bytes: usize,
    forgotten_ms: u64,
}

#[derive(Debug)]
struct Ended {
    state: Bytes,
    /// The session's expiry time, if the sweep deleted its record without a revocation.
    expired_ms: Option<u64>,
    number: u64,
}

impl Engine {
    /// Returns the encoded state that a session had just before it ended, if that state is still cached.
    #[must_use]
    pub fn final_state(&self, key: &Key) -> Option<Bytes> {
        self.shared.ended_cache.get(key)
    }

    /// Returns the cached keys of a partition's sessions that expired and were deleted. Each key comes with
    /// its expiry time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn removed(&self, partition: Partition) -> Vec<(Key, u64)> {
        self.shared.ended_cache.expired(partition, self.shared.config.partition_count)
    }

    /// Returns the time after which `deleted_expired_sessions` is complete, in milliseconds since the Unix
    /// epoch. Sessions that expired at or before this time may be missing from it.
    #[must_use]
    pub fn removed_unknown_ms(&self) -> u64 {
        self.shared.ended_cache.forgotten_ms()
    }
}

impl EndedCache {
    /// Creates an empty cache of about `bytes_max` bytes. It has no information on sessions that expired at
    /// or before `forgotten_ms`.
    pub(in crate::engine) fn new(bytes_max: usize, forgotten_ms: u64) -> Self {
        Self { entries: Mutex::new(Entries { forgotten_ms, ..Entries::default() }), bytes_max }
    }

    /// Caches a session's last state. `expired_ms` is the expiry time if the record is being deleted because
    /// it expired.
    pub(in crate::engine) fn remember(&self, key: Key, state: Bytes, expired_ms: Option<u64>) {
        let mut entries = self.entries.lock();
        entries.added += 1;
        let number = entries.added;
        entries.bytes += state.len() + ENTRY_BYTES;
        entries.order.push_back((key, number));
        if let Some(before) = entries.by_key.insert(key, Ended { state, expired_ms, number }) {
            entries.bytes -= before.state.len() + ENTRY_BYTES;
        }
        while entries.bytes > self.bytes_max && entries.forget_oldest() {}
    }

    pub(in crate::engine) fn forget_partition(&self, partition: Partition, partition_count: u32) {
        let mut entries = self.entries.lock();
        let Entries { by_key, bytes, .. } = &mut *entries;
        by_key.retain(|key, ended| {
            let stays = key.partition(partition_count) != partition;
            *bytes -= if stays { 0 } else { ended.state.len() + ENTRY_BYTES };
            stays
        });
    }

    /// Returns the state that a session had before it ended, if that state is cached.
    pub(in crate::engine) fn get(&self, key: &Key) -> Option<Bytes> {
        self.entries.lock().by_key.get(key).map(|ended| ended.state.clone())
    }

    /// Returns the keys and expiry times of the partition's cached sessions that were deleted after expiring.
    fn expired(&self, partition: Partition, partition_count: u32) -> Vec<(Key, u64)> {
        let entries = self.entries.lock();
        let ended = entries.by_key.iter().filter(|(key, _)| key.partition(partition_count) == partition);
        ended.filter_map(|(key, ended)| Some((*key, ended.expired_ms?))).collect()
    }

    /// Returns the time at or before which expired sessions may be missing from the cache.
    fn forgotten_ms(&self) -> u64 {
        self.entries.lock().forgotten_ms
    }
}

impl Entries {
    /// Evicts the oldest insertion. Returns `false` if there is nothing left to evict.
    fn forget_oldest(&mut self) -> bool {
        let Some((key, number)) = self.order.pop_front() else { return false };
        // A different serial number means that the key was inserted again later, so its current state stays.
        if self.by_key.get(&key).is_some_and(|ended| ended.number == number)
            && let Some(ended) = self.by_key.remove(&key)
        {
            self.bytes -= ended.state.len() + ENTRY_BYTES;
            self.forgotten_ms = self.forgotten_ms.max(ended.expired_ms.unwrap_or_default());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_is_forgotten_first_and_said_to_be() {
        let cache = EndedCache::new(3 * (ENTRY_BYTES + 10), 5);
        let state = Bytes::from_static(&[7; 10]);
        for number in 1..=3 {
            cache.remember(Key([number; 16]), state.clone(), Some(u64::from(number) * 100));
        }
        assert_eq!(cache.forgotten_ms(), 5);
        cache.remember(Key([4; 16]), state.clone(), None);
        assert_eq!((cache.get(&Key([1; 16])), cache.get(&Key([4; 16]))), (None, Some(state.clone())));
        assert_eq!(cache.forgotten_ms(), 100);
        let mut expired = cache.expired(Partition(0), 1);
        expired.sort_by_key(|(_, at_ms)| *at_ms);
        assert_eq!(expired, [(Key([2; 16]), 200), (Key([3; 16]), 300)]);
    }

    #[test]
    fn the_same_session_again_takes_no_more_room() {
        let cache = EndedCache::new(2 * (ENTRY_BYTES + 10), 0);
        for _ in 0..100 {
            cache.remember(Key([1; 16]), Bytes::from_static(&[7; 10]), None);
        }
        assert_eq!(cache.entries.lock().bytes, ENTRY_BYTES + 10);
        assert!(cache.entries.lock().order.len() <= 100);
        cache.remember(Key([2; 16]), Bytes::from_static(&[7; 10]), None);
        assert!(cache.get(&Key([1; 16])).is_some());
    }
}

//! The last state of ended sessions, for those who record how sessions ended.
//!
//! A revocation drops a session's content, and the sweep removes its record. This cache keeps the
//! state from before, in memory only. When it is full, the oldest states are dropped.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_model::session::{Key, Partition};

use crate::engine::Engine;

/// The memory that one state takes beside its bytes.
const ENTRY_BYTES: usize = 128;

/// See the module.
#[derive(Debug)]
pub(in crate::engine) struct EndedCache {
    entries: Mutex<Entries>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct Entries {
    by_key: BTreeMap<Key, Ended>,
    /// Keys and numbers, oldest first. If a session was remembered again, its older numbers are
    /// still in here.
    order: VecDeque<(Key, u64)>,
    added: u64,
    bytes: usize,
    forgotten_ms: u64,
}

#[derive(Debug)]
struct Ended {
    state: Bytes,
    /// When the session expired, if its record was removed without a revocation.
    expired_ms: Option<u64>,
    number: u64,
}

impl Engine {
    /// How a session was just before it was revoked or removed, while that is remembered.
    #[must_use]
    pub fn final_state(&self, key: &Key) -> Option<Bytes> {
        self.shared.ended_cache.get(key)
    }

    /// Sessions of a partition that expired and were then removed, with the time at which they
    /// expired in milliseconds since the Unix epoch, as far as that is remembered.
    #[must_use]
    pub fn removed(&self, partition: Partition) -> Vec<(Key, u64)> {
        self.shared.ended_cache.expired(partition, self.shared.config.partition_count)
    }

    /// Sessions that expired up to this time may have been removed and forgotten, in milliseconds
    /// since the Unix epoch.
    #[must_use]
    pub fn removed_unknown_ms(&self) -> u64 {
        self.shared.ended_cache.forgotten_ms()
    }
}

impl EndedCache {
    /// A cache of about `bytes_max`. Nothing is known of sessions that expired up to
    /// `forgotten_ms`.
    pub(in crate::engine) fn new(bytes_max: usize, forgotten_ms: u64) -> Self {
        Self { entries: Mutex::new(Entries { forgotten_ms, ..Entries::default() }), bytes_max }
    }

    /// Remembers the last state of a session; with `expired_ms` if its record is removed because it
    /// has expired.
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

    /// The state of a session before its end, if it is remembered.
    pub(in crate::engine) fn get(&self, key: &Key) -> Option<Bytes> {
        self.entries.lock().by_key.get(key).map(|ended| ended.state.clone())
    }

    /// Removed sessions of a partition, with the time at which they expired.
    fn expired(&self, partition: Partition, partition_count: u32) -> Vec<(Key, u64)> {
        let entries = self.entries.lock();
        let ended = entries.by_key.iter().filter(|(key, _)| key.partition(partition_count) == partition);
        ended.filter_map(|(key, ended)| Some((*key, ended.expired_ms?))).collect()
    }

    /// Sessions that expired up to this time may have been removed and forgotten.
    fn forgotten_ms(&self) -> u64 {
        self.entries.lock().forgotten_ms
    }
}

impl Entries {
    /// False if there is nothing left to forget.
    fn forget_oldest(&mut self) -> bool {
        let Some((key, number)) = self.order.pop_front() else { return false };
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

//! Remembers the last saved state of each `tower-sessions` record whose request is still in flight.
//!
//! A request may save its record several times, and each save must write only what changed since the previous
//! one. `tower-sessions` passes the record to `save` by shared reference, so the saved state cannot be stored
//! in the record. However, a record stays at one memory address until its request ends, so the state is
//! stored here under that address. The random seed of the record's hash map detects when another record
//! reuses the address.
//!
//! The store is not notified when a request ends. An entry is dropped when another request saves from the
//! same address, or after many other saves. Entries contain only names and hashes, never values.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use parking_lot::Mutex;
use tower_sessions::session::Record;

use super::fingerprint::SessionFingerprint;

/// The capacity of one cache generation, counted in attribute names. When the current generation exceeds it,
/// the previous generation is dropped and a new one starts. The two generations take about 20 MB in total.
const ATTRIBUTES_BEFORE_CACHE_ROTATION_MAX: usize = 65_536;

/// A bounded cache of the value hashes that each `tower-sessions` record had at its last save. If a request
/// saves its record again, the store uses them to write only what has changed since.
#[derive(Default)]
pub(super) struct SavedSessionFingerprintCache(Mutex<TwoGenerationCache>);

/// The last saved state of each `tower-sessions` `Record`, keyed by its memory address, which stays the same
/// during a request. The cache consists of a newer and an older map, so that old entries can be dropped in
/// bulk.
#[derive(Default)]
struct TwoGenerationCache {
    recent_entries: HashMap<usize, LastSaveCacheEntry>,
    /// The older cache entries, keyed by the memory address of the session record. When `recent_entries`
    /// is full, it replaces this map, which evicts these entries.
    older_entries: HashMap<usize, LastSaveCacheEntry>,
    /// How full the `recent_entries` map is. Each cached session counts as 1 plus its number of
    /// attributes.
    current_generation_item_count: usize,
}

struct LastSaveCacheEntry {
    /// A value derived from the random seed of the session record's `HashMap`. The cache is keyed by memory
    /// address, so this value detects when a different record has reused the address.
    record_instance_id: u64,
    fingerprint: Arc<SessionFingerprint>,
}

impl SavedSessionFingerprintCache {
    /// Returns the hashes of the values that `record` had when it was last saved. Returns `None` if the cache
    /// has no entry for the record.
    pub(super) fn last_saved_fingerprint(&self, record: &Record) -> Option<Arc<SessionFingerprint>> {
        let generations = self.0.lock();
        let address = memory_address_of(record);
        let seed = hash_map_seed_of_record(record);
        let mut entries = [&generations.recent_entries, &generations.older_entries]
            .into_iter()
            .filter_map(|generations| generations.get(&address));
        entries.find(|entry| entry.record_instance_id == seed).map(|entry| Arc::clone(&entry.fingerprint))
    }

    /// Remembers the value hashes of a record that was just saved, for comparison at its next save.
    pub(super) fn store_last_saved_fingerprint(&self, record: &Record, fingerprint: SessionFingerprint) {
        let mut generations = self.0.lock();
        generations.current_generation_item_count += 1 + fingerprint.len();
        let entry = LastSaveCacheEntry {
            record_instance_id: hash_map_seed_of_record(record),
            fingerprint: Arc::new(fingerprint),
        };
        generations.remove(memory_address_of(record));
        generations.recent_entries.insert(memory_address_of(record), entry);
        if generations.current_generation_item_count > ATTRIBUTES_BEFORE_CACHE_ROTATION_MAX {
            generations.older_entries = std::mem::take(&mut generations.recent_entries);
            generations.current_generation_item_count = 0;
        }
    }

    /// Forgets the values that `record` had at its last save. Call this after creating a new session from the
    /// record, so that the next save detects changes relative to the new session.
    pub(super) fn remove(&self, record: &Record) {
        self.0.lock().remove(memory_address_of(record));
    }
}

impl TwoGenerationCache {
    fn remove(&mut self, address: usize) {
        if let Some(entry) = self.recent_entries.remove(&address) {
            self.current_generation_item_count -= 1 + entry.fingerprint.len();
        }
        self.older_entries.remove(&address);
    }
}

fn memory_address_of(record: &Record) -> usize {
    std::ptr::from_ref(record).addr()
}

/// Returns a value derived from the random seed of the record's `HashMap`. It tells apart two records that
/// occupied the same memory address at different times.
fn hash_map_seed_of_record(record: &Record) -> u64 {
    record.data.hasher().hash_one(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tower_sessions::cookie::time::OffsetDateTime;
    use tower_sessions::session::Id;

    use super::super::record_data::RecordData;
    use super::*;

    fn record_with_keys(key_count: usize) -> Record {
        let data: RecordData = (0..key_count).map(|name| (name.to_string(), json!(1))).collect();
        Record { id: Id(1), data, expiry_date: OffsetDateTime::UNIX_EPOCH }
    }

    fn entry_count(history: &SavedSessionFingerprintCache) -> usize {
        let generations = history.0.lock();
        generations.recent_entries.len() + generations.older_entries.len()
    }

    #[test]
    fn entry_does_not_match_new_record_at_same_address() {
        let history = SavedSessionFingerprintCache::default();
        let mut slot = Box::new(record_with_keys(1));
        assert_eq!(history.last_saved_fingerprint(&slot), None);
        for _ in 0..3 {
            history.store_last_saved_fingerprint(&slot, SessionFingerprint::new(&slot.data, 1));
            assert_eq!(
                history.last_saved_fingerprint(&slot).as_deref(),
                Some(&SessionFingerprint::new(&slot.data, 1))
            );
            slot.data.clear();
            assert!(
                history.last_saved_fingerprint(&slot).is_some(),
                "a cleared record must keep its history"
            );
            *slot = record_with_keys(2);
            assert_eq!(
                history.last_saved_fingerprint(&slot),
                None,
                "another request's record must not match"
            );
        }
        assert_eq!(entry_count(&history), 1);
        history.remove(&slot);
        assert_eq!((entry_count(&history), history.0.lock().current_generation_item_count), (0, 0));
    }

    #[test]
    fn history_is_bounded_and_keeps_active_requests() {
        let history = SavedSessionFingerprintCache::default();
        let slow: Box<Record> = Box::new(record_with_keys(3));
        let others: Vec<Record> =
            (0..ATTRIBUTES_BEFORE_CACHE_ROTATION_MAX).map(|_| record_with_keys(1)).collect();
        for other in others.chunks(ATTRIBUTES_BEFORE_CACHE_ROTATION_MAX / 4) {
            history.store_last_saved_fingerprint(&slow, SessionFingerprint::new(&slow.data, 1));
            other.iter().for_each(|other| {
                history.store_last_saved_fingerprint(other, SessionFingerprint::new(&other.data, 1))
            });
            assert!(history.last_saved_fingerprint(&slow).is_some());
            assert!(
                entry_count(&history) <= ATTRIBUTES_BEFORE_CACHE_ROTATION_MAX,
                "{}",
                entry_count(&history)
            );
        }
    }
}

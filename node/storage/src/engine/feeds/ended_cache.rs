//! Caches the last state of ended sessions, so that the change feed can report their content.
//!
//! A revocation drops a session's content, and the sweep deletes its record. This cache keeps the preceding
//! state, in memory only. When the cache is full, it evicts the oldest states.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_model::session::{DecodeLimits, Key, Partition, SessionState, SessionView};

use super::Feeds;
use crate::engine::partition::deleted_expiries::LatestExpiries;

/// The estimated memory that the cache uses for each session in addition to its encoded record, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 192;

/// Sorts the sessions of each partition together.
type CacheKey = (Partition, Key);

/// A size-limited cache of the states that sessions had just before they were revoked or expired.
#[derive(Debug)]
pub(in crate::engine) struct EndedSessionCache {
    entries: Mutex<Entries>,
    cached_bytes_max: usize,
    partition_count: u32,
}

#[derive(Debug, Default)]
struct Entries {
    sessions: BTreeMap<CacheKey, EndedSession>,
    keys_by_insertion_number: BTreeMap<u64, CacheKey>,
    insertion_count: u64,
    cached_bytes: usize,
    evicted_expiries: BTreeMap<Partition, LatestExpiries>,
}

#[derive(Debug)]
struct EndedSession {
    last_live_state: Bytes,
    /// When the session expired, in milliseconds since the Unix epoch. `None` if the session was revoked, or
    /// if its record was not deleted because of expiry.
    expired_at_ms: Option<u64>,
    insertion_number: u64,
}

impl Feeds {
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
        let entries = self.shared.ended_session_cache.entries.lock();
        entries
            .in_partition(partition)
            .filter_map(|((_, key), ended)| Some((*key, ended.expired_at_ms?)))
            .collect()
    }

    /// Drops the content of the cached final states that match. A deleted record's state then looks like
    /// that of a lapsed session, so that its expiry can still be reported.
    pub fn forget_ended_states(&self, matches: impl Fn(&Bytes) -> bool) {
        let cache = &self.shared.ended_session_cache;
        cache.forget_content(cache.insertion_count(), matches);
    }
}

impl EndedSessionCache {
    /// Creates an empty cache that uses at most about `cached_bytes_max` bytes.
    pub(in crate::engine) fn new(cached_bytes_max: usize, partition_count: u32) -> Self {
        Self { entries: Mutex::default(), cached_bytes_max, partition_count }
    }

    fn cache_key(&self, key: &Key) -> CacheKey {
        (key.partition(self.partition_count), *key)
    }

    /// Caches the state that a session had just before it was revoked or expired. `expired_at_ms` is the
    /// expiry time if the session is being deleted because it expired, and `None` otherwise.
    pub(in crate::engine) fn insert(&self, key: Key, last_live_state: Bytes, expired_at_ms: Option<u64>) {
        let key = self.cache_key(&key);
        let mut entries = self.entries.lock();
        entries.evict(key);
        let insertion_number = entries.insertion_count;
        entries.insertion_count += 1;
        entries.cached_bytes += last_live_state.len() + ENTRY_OVERHEAD_BYTES;
        entries.keys_by_insertion_number.insert(insertion_number, key);
        entries.sessions.insert(key, EndedSession { last_live_state, expired_at_ms, insertion_number });
        while entries.cached_bytes > self.cached_bytes_max
            && let Some((_, oldest)) = entries.keys_by_insertion_number.pop_first()
        {
            entries.evict(oldest);
        }
    }

    /// Records that a session's record was deleted. Returns `false` unless a state with this expiry time is cached.
    pub(super) fn try_mark_expired(&self, key: &Key, expired_at_ms: u64) -> bool {
        let mut entries = self.entries.lock();
        let Some(ended) = entries.sessions.get_mut(&self.cache_key(key)) else { return false };
        let is_same_expiry =
            SessionView::open(&ended.last_live_state, &DecodeLimits::default()).is_ok_and(|view| {
                !view.has_ended() && view.has_full_session_state() && view.expires_at_ms() == expired_at_ms
            });
        if is_same_expiry {
            ended.expired_at_ms = Some(expired_at_ms);
        }
        is_same_expiry
    }

    pub(in crate::engine) fn remove_partition(&self, partition: Partition) {
        let mut entries = self.entries.lock();
        let keys: Vec<_> = entries.in_partition(partition).map(|(key, _)| *key).collect();
        keys.into_iter().for_each(|key| entries.evict(key));
    }

    fn get(&self, key: &Key) -> Option<Bytes> {
        self.entries.lock().sessions.get(&self.cache_key(key)).map(|ended| ended.last_live_state.clone())
    }

    pub(super) fn has_expiry(&self, key: &Key) -> bool {
        self.entries
            .lock()
            .sessions
            .get(&self.cache_key(key))
            .is_some_and(|ended| ended.expired_at_ms.is_some())
    }

    pub(super) fn latest_evicted_expiry_ms(&self, partition: Partition, namespace: Option<&str>) -> u64 {
        self.entries.lock().evicted_expiries.get(&partition).map_or(0, |latest| latest.get(namespace))
    }

    /// Returns how many states have been inserted since startup.
    pub(in crate::engine) fn insertion_count(&self) -> u64 {
        self.entries.lock().insertion_count
    }

    /// Drops the content of the matching states among the first `insertion_count`.
    pub(in crate::engine) fn forget_content(&self, insertion_count: u64, matches: impl Fn(&Bytes) -> bool) {
        let mut next = 0;
        loop {
            // Logouts need the lock too, so it is released after each state.
            let mut entries = self.entries.lock();
            let Some((&number, &key)) = entries.keys_by_insertion_number.range(next..insertion_count).next()
            else {
                return;
            };
            next = number + 1;
            if entries.sessions.get(&key).is_some_and(|ended| matches(&ended.last_live_state)) {
                entries.drop_content(key);
            }
        }
    }
}

impl Entries {
    fn in_partition(&self, partition: Partition) -> impl Iterator<Item = (&CacheKey, &EndedSession)> {
        self.sessions.range((partition, Key([0; 16]))..=(partition, Key([u8::MAX; 16])))
    }

    fn evict(&mut self, key: CacheKey) {
        let Some(ended) = self.sessions.remove(&key) else { return };
        self.keys_by_insertion_number.remove(&ended.insertion_number);
        self.cached_bytes -= ended.last_live_state.len() + ENTRY_OVERHEAD_BYTES;
        if let Some(expired_at_ms) = ended.expired_at_ms {
            let limits = DecodeLimits::default();
            let view = SessionView::open(&ended.last_live_state, &limits).ok();
            self.evicted_expiries
                .entry(key.0)
                .or_default()
                .add(view.as_ref().map(SessionView::namespace), expired_at_ms);
        }
    }

    fn drop_content(&mut self, key: CacheKey) {
        // Any other session still has a record, or was revoked and has no expiry to report.
        if let Some(ended) = self.sessions.get_mut(&key).filter(|ended| ended.expired_at_ms.is_some())
            && let Some(head) = without_content(&ended.last_live_state)
        {
            self.cached_bytes = self.cached_bytes + head.len() - ended.last_live_state.len();
            ended.last_live_state = head;
        } else {
            self.evict(key);
        }
    }
}

fn without_content(state: &Bytes) -> Option<Bytes> {
    let mut head = SessionView::open(state, &DecodeLimits::default()).ok()?.without_content();
    if let SessionState::Live(body) = &mut head.root {
        // Readers would otherwise take it for an empty, anonymous session.
        body.lapsed.get_or_insert(head.birth.created);
    }
    Some(head.encode())
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATE: &[u8] = &[7; 10];

    #[test]
    fn evicted_and_replaced_expiries_are_remembered() {
        let cache = EndedSessionCache::new(3 * (ENTRY_OVERHEAD_BYTES + STATE.len()), 2);
        let forgotten_ms = |partition| cache.latest_evicted_expiry_ms(Partition(partition), Some("web"));
        for number in 1..=3 {
            cache.insert(Key([number; 16]), STATE.into(), Some(u64::from(number) * 100));
        }
        assert_eq!(forgotten_ms(0), 0);
        cache.insert(Key([4; 16]), STATE.into(), None);
        assert_eq!((cache.get(&Key([1; 16])), cache.get(&Key([4; 16]))), (None, Some(STATE.into())));
        assert_eq!(forgotten_ms(0), 100);
        cache.insert(Key([3; 16]), STATE.into(), None);
        assert_eq!((forgotten_ms(0), forgotten_ms(1)), (300, 0));
    }

    #[test]
    fn reinserting_a_session_counts_its_bytes_once() {
        let cache = EndedSessionCache::new(2 * (ENTRY_OVERHEAD_BYTES + STATE.len()), 1);
        for _ in 0..100 {
            cache.insert(Key([1; 16]), STATE.into(), None);
        }
        assert_eq!(cache.entries.lock().cached_bytes, ENTRY_OVERHEAD_BYTES + STATE.len());
        assert_eq!(cache.entries.lock().keys_by_insertion_number.len(), 1);
        cache.insert(Key([2; 16]), STATE.into(), None);
        assert!(cache.get(&Key([1; 16])).is_some());
    }
}

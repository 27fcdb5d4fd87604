//! The negative cache, which keeps repeated lookups of forged session IDs cheap.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::LookupKey;

/// How long this node remembers that no region had a session ID, so that it need not query the regions again.
const NEGATIVE_CACHE_TTL: Duration = Duration::from_secs(1);

/// The maximum number of IDs in the negative cache, at about 100 bytes each.
const NEGATIVE_CACHE_ENTRIES_MAX: usize = 8_192;

/// A short-lived cache of the session IDs that no region knew at their last lookup.
#[derive(Debug, Default)]
pub(super) struct NegativeCache {
    cached_keys: BTreeSet<LookupKey>,
    /// The cached IDs with their expiry times, oldest first.
    expiry_queue: VecDeque<(Duration, LookupKey)>,
}

impl NegativeCache {
    pub(super) fn insert(&mut self, id: LookupKey, now: Duration) {
        self.evict_expired(now);
        if self.cached_keys.insert(id) {
            self.expiry_queue.push_back((now + NEGATIVE_CACHE_TTL, id));
        }
        if self.expiry_queue.len() > NEGATIVE_CACHE_ENTRIES_MAX {
            self.evict_oldest();
        }
    }

    pub(super) fn contains(&mut self, id: &LookupKey, now: Duration) -> bool {
        self.evict_expired(now);
        self.cached_keys.contains(id)
    }

    fn evict_expired(&mut self, now: Duration) {
        while self.expiry_queue.front().is_some_and(|(until, _)| *until <= now) {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some((_, id)) = self.expiry_queue.pop_front() {
            self.cached_keys.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::{Key, SessionIdSecretHash};

    use super::*;

    fn lookup_key(number: usize) -> LookupKey {
        let mut key = Key([0; 16]);
        key.0[..8].copy_from_slice(&number.to_be_bytes());
        (key, SessionIdSecretHash::FOR_UNROTATED_ID)
    }

    #[test]
    fn caches_misses_per_id_until_ttl_expires() {
        let mut cache = NegativeCache::default();
        let now = Duration::from_secs(9);
        cache.insert(lookup_key(1), now);
        assert!(cache.contains(&lookup_key(1), now) && !cache.contains(&lookup_key(2), now));
        assert!(
            !cache.contains(&(lookup_key(1).0, SessionIdSecretHash([1; 16])), now),
            "a cached miss must not apply to a rotated ID"
        );
        assert!(!cache.contains(&lookup_key(1), now + NEGATIVE_CACHE_TTL));
    }

    #[test]
    fn negative_cache_size_is_bounded() {
        let mut cache = NegativeCache::default();
        (0..2 * NEGATIVE_CACHE_ENTRIES_MAX)
            .for_each(|number| cache.insert(lookup_key(number), Duration::ZERO));
        assert_eq!(
            (cache.cached_keys.len(), cache.expiry_queue.len()),
            (NEGATIVE_CACHE_ENTRIES_MAX, NEGATIVE_CACHE_ENTRIES_MAX)
        );
        assert!(!cache.contains(&lookup_key(0), Duration::ZERO));
    }
}

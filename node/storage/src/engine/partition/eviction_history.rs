//! Tracks recently evicted records, to detect store reads that may have become stale. This module is pure: it
//! uses no clock, randomness or I/O.

use std::collections::VecDeque;

use sojourn_model::session::Key;

/// The number of keys recently evicted from the cache to remember. If more are evicted during a disk read,
/// the record being read may be among them, so the result is treated as stale.
const REMEMBERED_EVICTIONS_MAX: usize = 1_024;

/// The keys of the most recently evicted records, oldest first.
#[derive(Debug, Default)]
pub(super) struct EvictionHistory {
    evicted_keys: VecDeque<Key>,
    /// The total number of evictions, including those whose keys are no longer remembered.
    total_evictions: u64,
}

impl EvictionHistory {
    /// Creates a history that counts `total_evictions` earlier evictions, but remembers none of their keys.
    pub(super) fn with_eviction_count(total_evictions: u64) -> Self {
        Self { evicted_keys: VecDeque::new(), total_evictions }
    }

    pub(super) fn total_evictions(&self) -> u64 {
        self.total_evictions
    }

    pub(super) fn add_evicted_key(&mut self, key: Key) {
        if self.evicted_keys.len() == REMEMBERED_EVICTIONS_MAX {
            self.evicted_keys.pop_front();
        }
        self.evicted_keys.push_back(key);
        self.total_evictions += 1;
    }

    /// Returns whether a key that matches `is_match` may have been evicted after the first `count` evictions.
    /// Also returns true if the history does not reach back that far.
    pub(super) fn may_have_evicted_since(&self, count: u64, is_match: impl Fn(&Key) -> bool) -> bool {
        let since = usize::try_from(self.total_evictions.saturating_sub(count)).unwrap_or(usize::MAX);
        since > self.evicted_keys.len() || self.evicted_keys.iter().rev().take(since).any(is_match)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_keys_exactly_until_history_overflows() {
        let key = |number: u64| Key((u128::from(number) << 64).to_be_bytes());
        let mut evicted = EvictionHistory::with_eviction_count(5);
        assert!(
            !evicted.may_have_evicted_since(5, |_| true) && evicted.may_have_evicted_since(4, |_| false),
            "evictions from before the history must match any key"
        );
        for number in 0..REMEMBERED_EVICTIONS_MAX as u64 {
            evicted.add_evicted_key(key(number));
        }
        assert!(
            evicted.may_have_evicted_since(5, |it| *it == key(0))
                && !evicted.may_have_evicted_since(6, |it| *it == key(0))
        );
        evicted.add_evicted_key(key(7_000));
        assert!(
            evicted.may_have_evicted_since(5, |_| false) && !evicted.may_have_evicted_since(6, |_| false)
        );
        assert_eq!(evicted.total_evictions(), 5 + REMEMBERED_EVICTIONS_MAX as u64 + 1);
    }
}

//! Tracks recently evicted records, to detect store reads that may have become stale. This module is pure: it
//! uses no clock, randomness or I/O.

use std::collections::VecDeque;

use sojourn_model::session::Key;

/// The number of evicted keys to remember. If more records than this are evicted during a store read, the
/// read's result is treated as stale.
const KEYS_MAX: usize = 1_024;

/// The keys of the most recently evicted records, oldest first.
#[derive(Debug, Default)]
pub(super) struct EvictionHistory {
    keys: VecDeque<Key>,
    /// The total number of evictions, including those whose keys are no longer remembered.
    count: u64,
}

impl EvictionHistory {
    /// Creates an empty history whose eviction count starts at `count`. The keys of those earlier evictions
    /// are unknown.
    pub(super) fn starting_at(count: u64) -> Self {
        Self { keys: VecDeque::new(), count }
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn add(&mut self, key: Key) {
        if self.keys.len() == KEYS_MAX {
            self.keys.pop_front();
        }
        self.keys.push_back(key);
        self.count += 1;
    }

    /// Returns whether a key that matches `is_match` may have been evicted after the first `count` evictions.
    /// Also returns true if the history does not reach back that far.
    pub(super) fn may_have_evicted_since(&self, count: u64, is_match: impl Fn(&Key) -> bool) -> bool {
        let since = usize::try_from(self.count.saturating_sub(count)).unwrap_or(usize::MAX);
        since > self.keys.len() || self.keys.iter().rev().take(since).any(is_match)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_keys_exactly_until_history_overflows() {
        let key = |number: u64| Key((u128::from(number) << 64).to_be_bytes());
        let mut evicted = EvictionHistory::starting_at(5);
        assert!(
            !evicted.may_have_evicted_since(5, |_| true) && evicted.may_have_evicted_since(4, |_| false),
            "nobody knows"
        );
        for number in 0..KEYS_MAX as u64 {
            evicted.add(key(number));
        }
        assert!(
            evicted.may_have_evicted_since(5, |it| *it == key(0))
                && !evicted.may_have_evicted_since(6, |it| *it == key(0))
        );
        evicted.add(key(7_000));
        assert!(
            evicted.may_have_evicted_since(5, |_| false) && !evicted.may_have_evicted_since(6, |_| false)
        );
        assert_eq!(evicted.count(), 5 + KEYS_MAX as u64 + 1);
    }
}

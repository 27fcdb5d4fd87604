//! Remembers recent change feed invalidations, so that a read that overlapped one is not cached.

use std::collections::VecDeque;

use super::FeedKey;

/// The maximum number of invalidations to remember. If more happen during a read, its result is not cached,
/// because the log can no longer show whether its session was affected.
const INVALIDATIONS_MAX: usize = 4_096;

/// The most recently invalidated session keys, and the total number of invalidations.
#[derive(Default)]
pub(super) struct InvalidationLog {
    recent_keys: VecDeque<FeedKey>,
    total_count: u64,
}

impl InvalidationLog {
    pub(super) fn total_count(&self) -> u64 {
        self.total_count
    }

    pub(super) fn push(&mut self, key: FeedKey) {
        if self.recent_keys.len() == INVALIDATIONS_MAX {
            self.recent_keys.pop_front();
        }
        self.recent_keys.push_back(key);
        self.total_count += 1;
    }

    /// Returns true if the session `key` was invalidated since the log's total was `earlier_total`. Also
    /// returns true if the log has dropped some of the invalidations since then.
    pub(super) fn may_contain_since(&self, count: u64, key: &FeedKey) -> bool {
        let newer_count = usize::try_from(self.total_count - count).unwrap_or(usize::MAX);
        newer_count > self.recent_keys.len()
            || self.recent_keys.iter().rev().take(newer_count).any(|recent| recent == key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_invalidations_after_given_count() {
        let mut log = InvalidationLog::default();
        log.push([1; 16]);
        let count_at_start = log.total_count();
        log.push([2; 16]);
        assert!(
            log.may_contain_since(count_at_start, &[2; 16])
                && !log.may_contain_since(count_at_start, &[1; 16])
        );
        assert!(log.may_contain_since(0, &[1; 16]) && !log.may_contain_since(log.total_count(), &[2; 16]));
    }

    #[test]
    fn reports_every_key_as_invalidated_after_overflow() {
        let mut log = InvalidationLog::default();
        for _ in 0..=INVALIDATIONS_MAX {
            log.push([1; 16]);
        }
        assert!(log.may_contain_since(0, &[2; 16]) && !log.may_contain_since(1, &[2; 16]));
        assert_eq!(log.recent_keys.len(), INVALIDATIONS_MAX);
    }
}

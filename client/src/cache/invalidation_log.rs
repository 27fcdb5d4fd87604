//! Remembers recent change feed invalidations, so that a read that overlapped one is not cached.

use std::collections::VecDeque;

use super::ChangeFeedSessionKey;

/// The maximum number of cache invalidations that the log remembers. If more than this happen while a read is
/// in flight, the read's result is not cached, because its session may be among the forgotten ones.
const LOGGED_INVALIDATIONS_MAX: usize = 4_096;

/// The most recently invalidated session keys, and the total number of invalidations.
#[derive(Default)]
pub(super) struct InvalidationLog {
    recently_invalidated_keys: VecDeque<ChangeFeedSessionKey>,
    total_invalidations: u64,
}

impl InvalidationLog {
    pub(super) fn total_invalidations(&self) -> u64 {
        self.total_invalidations
    }

    pub(super) fn push(&mut self, key: ChangeFeedSessionKey) {
        if self.recently_invalidated_keys.len() == LOGGED_INVALIDATIONS_MAX {
            self.recently_invalidated_keys.pop_front();
        }
        self.recently_invalidated_keys.push_back(key);
        self.total_invalidations += 1;
    }

    /// Returns true if the session `key` may have been invalidated since the counter `total_invalidations`
    /// had the value `earlier_total`. If more invalidations have happened since then than the log can store,
    /// assumes that it was.
    pub(super) fn may_have_been_invalidated_since(
        &self,
        earlier_total: u64,
        key: &ChangeFeedSessionKey,
    ) -> bool {
        let newer_count = usize::try_from(self.total_invalidations - earlier_total).unwrap_or(usize::MAX);
        newer_count > self.recently_invalidated_keys.len()
            || self.recently_invalidated_keys.iter().rev().take(newer_count).any(|recent| recent == key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_invalidations_after_given_count() {
        let mut log = InvalidationLog::default();
        log.push([1; 16]);
        let count_at_start = log.total_invalidations();
        log.push([2; 16]);
        assert!(
            log.may_have_been_invalidated_since(count_at_start, &[2; 16])
                && !log.may_have_been_invalidated_since(count_at_start, &[1; 16])
        );
        assert!(
            log.may_have_been_invalidated_since(0, &[1; 16])
                && !log.may_have_been_invalidated_since(log.total_invalidations(), &[2; 16])
        );
    }

    #[test]
    fn reports_every_key_as_invalidated_after_overflow() {
        let mut log = InvalidationLog::default();
        for _ in 0..=LOGGED_INVALIDATIONS_MAX {
            log.push([1; 16]);
        }
        assert!(
            log.may_have_been_invalidated_since(0, &[2; 16])
                && !log.may_have_been_invalidated_since(1, &[2; 16])
        );
        assert_eq!(log.recently_invalidated_keys.len(), LOGGED_INVALIDATIONS_MAX);
    }
}

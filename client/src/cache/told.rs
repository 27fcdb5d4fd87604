//! Remembers recent change feed invalidations, so that a read that overlapped one is not cached.

use std::collections::VecDeque;

use super::FeedKey;

/// The maximum number of invalidations to remember. A read that overlaps more than this is not cached.
const TOLD_MAX: usize = 4_096;

/// The most recently invalidated session keys, and the total number of invalidations.
#[derive(Default)]
pub(super) struct Told {
    newest: VecDeque<FeedKey>,
    count: u64,
}

impl Told {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn push(&mut self, key: FeedKey) {
        if self.newest.len() == TOLD_MAX {
            self.newest.pop_front();
        }
        self.newest.push_back(key);
        self.count += 1;
    }

    /// Returns true if the session was invalidated after the first `count` invalidations, or if the log no
    /// longer reaches back that far.
    pub(super) fn has_since(&self, count: u64, key: &FeedKey) -> bool {
        let since = usize::try_from(self.count - count).unwrap_or(usize::MAX);
        since > self.newest.len() || self.newest.iter().rev().take(since).any(|told| told == key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_came_since_counts() {
        let mut told = Told::default();
        told.push([1; 16]);
        let begun = told.count();
        told.push([2; 16]);
        assert!(told.has_since(begun, &[2; 16]) && !told.has_since(begun, &[1; 16]));
        assert!(told.has_since(0, &[1; 16]) && !told.has_since(told.count(), &[2; 16]));
    }

    #[test]
    fn what_is_forgotten_may_have_been_anything() {
        let mut told = Told::default();
        for _ in 0..=TOLD_MAX {
            told.push([1; 16]);
        }
        assert!(told.has_since(0, &[2; 16]) && !told.has_since(1, &[2; 16]));
        assert_eq!(told.newest.len(), TOLD_MAX);
    }
}

//! The negative cache and the rate limiter that keep lookups of forged session IDs cheap.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::Id;

/// How long an ID that no region knows stays in the negative cache.
const REMEMBERED: Duration = Duration::from_secs(1);

/// The maximum number of IDs in the negative cache, at about 100 bytes each.
const REMEMBERED_MAX: usize = 8_192;

/// A short-lived cache of the session IDs that no region knew at their last lookup.
#[derive(Debug, Default)]
pub(super) struct Remembered {
    ids: BTreeSet<Id>,
    /// The cached IDs with their expiry times, oldest first.
    until: VecDeque<(Duration, Id)>,
}

impl Remembered {
    pub(super) fn add(&mut self, id: Id, now: Duration) {
        self.forget_old(now);
        if self.ids.insert(id) {
            self.until.push_back((now + REMEMBERED, id));
        }
        if self.until.len() > REMEMBERED_MAX {
            self.forget_oldest();
        }
    }

    pub(super) fn has(&mut self, id: &Id, now: Duration) -> bool {
        self.forget_old(now);
        self.ids.contains(id)
    }

    fn forget_old(&mut self, now: Duration) {
        while self.until.front().is_some_and(|(until, _)| *until <= now) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some((_, id)) = self.until.pop_front() {
            self.ids.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::{Key, SecretHash};

    use super::*;

    fn id(number: usize) -> Id {
        let mut key = Key([0; 16]);
        key.0[..8].copy_from_slice(&number.to_be_bytes());
        (key, SecretHash::FIRST)
    }

    #[test]
    fn what_is_unknown_is_remembered_for_a_moment_each_id_by_itself() {
        let (mut remembered, now) = (Remembered::default(), Duration::from_secs(9));
        remembered.add(id(1), now);
        assert!(remembered.has(&id(1), now) && !remembered.has(&id(2), now));
        assert!(!remembered.has(&(id(1).0, SecretHash([1; 16])), now), "a rotation may have come since");
        assert!(!remembered.has(&id(1), now + REMEMBERED));
    }

    #[test]
    fn the_memory_is_bounded() {
        let mut remembered = Remembered::default();
        (0..2 * REMEMBERED_MAX).for_each(|number| remembered.add(id(number), Duration::ZERO));
        assert_eq!((remembered.ids.len(), remembered.until.len()), (REMEMBERED_MAX, REMEMBERED_MAX));
        assert!(!remembered.has(&id(0), Duration::ZERO));
    }
}

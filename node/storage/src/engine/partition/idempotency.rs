//! Remembers the outcomes of recent writes that had an idempotency key. This module is pure: it uses no
//! clock, randomness or I/O.

use std::collections::VecDeque;

use hashbrown::HashTable;
use sojourn_model::command::Reply;
use sojourn_model::session::{Dot, Key, Origin, ReplicaId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The outcome of a write, which is saved so that a retry gets the same response as the original request.
#[derive(Debug, Clone)]
pub(in crate::engine) struct Outcome {
    pub(in crate::engine) reply: Reply,
    pub(in crate::engine) dot: Option<Dot>,
    /// The log block that a `SYNCED` retry waits for.
    pub(in crate::engine) block: Option<u64>,
}

/// A compact form of `WriteOutcome`. The common case, a logged create or update, is stored without a heap
/// allocation.
#[derive(Debug)]
enum Kept {
    Logged { is_created: bool, replica: ReplicaId, incarnation: u32, seq: u64, block: u64 },
    Other(Box<Outcome>),
}

impl Kept {
    fn new(outcome: Outcome) -> Self {
        match outcome {
            Outcome { reply: Reply::Created | Reply::Updated, dot: Some(dot), block: Some(block) } => {
                let Dot { origin: Origin { replica, incarnation }, seq } = dot;
                Self::Logged { is_created: outcome.reply == Reply::Created, replica, incarnation, seq, block }
            }
            other => Self::Other(Box::new(other)),
        }
    }

    fn outcome(&self) -> Outcome {
        match *self {
            Self::Logged { is_created, replica, incarnation, seq, block } => Outcome {
                reply: if is_created { Reply::Created } else { Reply::Updated },
                dot: Some(Dot { origin: Origin { replica, incarnation }, seq }),
                block: Some(block),
            },
            Self::Other(ref other) => (**other).clone(),
        }
    }
}

#[derive(Debug)]
struct Item {
    call: u128,
    since_ms: u64,
    kept: Kept,
}

/// The outcomes of a partition's recent idempotent writes, limited by count and by age.
///
/// Each entry stores a hash instead of the idempotency key, so the count limit also bounds the memory, at
/// about 60 bytes per entry.
#[derive(Debug)]
pub(in crate::engine) struct Window {
    /// The remembered writes, oldest first.
    items: VecDeque<Item>,
    /// The serial number of the oldest entry. Serial numbers wrap around.
    first: u32,
    /// The entries' serial numbers, indexed by request hash.
    ///
    /// The table is never iterated, so its order cannot affect determinism. Deliberate hash collisions cost
    /// at most one comparison per entry.
    numbers: HashTable<u32>,
    items_max: usize,
    age_max_ms: u64,
}

impl Window {
    pub(in crate::engine) fn new(items_max: usize, age_max_ms: u64) -> Self {
        Self { items: VecDeque::new(), first: 0, numbers: HashTable::new(), items_max, age_max_ms }
    }

    /// Returns the hash that identifies a request by its session key and idempotency key.
    pub(in crate::engine) fn call(key: &Key, idempotency_key: &[u8]) -> u128 {
        xxh3_128_with_seed(idempotency_key, xxh3_64(&key.0))
    }

    /// Returns the outcome of the original request with this hash, if it is still remembered.
    pub(in crate::engine) fn find(&mut self, call: u128, now_ms: u64) -> Option<Outcome> {
        self.forget_old(now_ms);
        let item = |number: &u32| self.items.get(number.wrapping_sub(self.first) as usize);
        let found = self.numbers.iter_hash(call as u64).filter_map(item).find(|item| item.call == call);
        found.filter(|_| !sojourn_model::injected_bug!(RetryAppliesTwice)).map(|item| item.kept.outcome())
    }

    /// Saves the outcome of a request that [`Self::find`] did not find. Evicts the oldest entry if the window
    /// is full.
    pub(in crate::engine) fn remember(&mut self, call: u128, outcome: Outcome, now_ms: u64) {
        if self.items_max == 0 {
            return;
        }
        while self.items.len() >= self.items_max {
            self.forget_first();
        }
        let Self { items, first, numbers, .. } = self;
        let number = first.wrapping_add(items.len() as u32);
        items.push_back(Item { call, since_ms: now_ms, kept: Kept::new(outcome) });
        let hash =
            |number: &u32| items.get(number.wrapping_sub(*first) as usize).map_or(0, |it| it.call as u64);
        numbers.insert_unique(call as u64, number, hash);
    }

    fn forget_old(&mut self, now_ms: u64) {
        while self.items.front().is_some_and(|item| item.since_ms.saturating_add(self.age_max_ms) < now_ms) {
            self.forget_first();
        }
    }

    fn forget_first(&mut self) {
        let Some(item) = self.items.pop_front() else { return };
        if let Ok(entry) = self.numbers.find_entry(item.call as u64, |number| *number == self.first) {
            entry.remove();
        }
        self.first = self.first.wrapping_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome() -> Outcome {
        Outcome { reply: Reply::Updated, dot: None, block: None }
    }

    #[test]
    fn forgets_by_age_and_by_number() {
        let mut window = Window { first: u32::MAX - 1, ..Window::new(2, 100) };
        let calls: Vec<u128> = (0u8..3).map(|n| Window::call(&Key([n; 16]), b"retry")).collect();
        window.remember(calls[0], outcome(), 0);
        assert!(window.find(calls[0], 100).is_some());
        assert!(window.find(calls[0], 101).is_none());
        for call in &calls {
            window.remember(*call, outcome(), 200);
        }
        assert!(window.find(calls[0], 200).is_none());
        assert!(window.find(calls[1], 200).is_some());
        assert_eq!((window.items.len(), window.numbers.len()), (2, 2));
    }

    #[test]
    fn an_outcome_is_given_as_it_was() {
        let mut window = Window::new(10, 100);
        let dot = Dot { origin: Origin::default(), seq: 7 };
        let revoked = Reply::Revoked { revoked_at_ms: 5, reason: "logout".into(), dot };
        for (call, reply) in [Reply::Created, Reply::Updated, Reply::Merged, revoked].into_iter().enumerate()
        {
            for (dot, block) in [(Some(dot), Some(3)), (None, None)] {
                window.forget_first();
                window.remember(call as u128, Outcome { reply: reply.clone(), dot, block }, 0);
                let found =
                    window.find(call as u128, 0).map(|outcome| (outcome.reply, outcome.dot, outcome.block));
                assert_eq!(found, Some((reply.clone(), dot, block)));
            }
        }
    }

    #[test]
    fn another_session_is_another_call() {
        assert_ne!(Window::call(&Key([1; 16]), b"a"), Window::call(&Key([2; 16]), b"a"));
    }
}

//! Remembers the outcomes of recent writes that had an idempotency key. This module is pure: it uses no
//! clock, randomness or I/O.

use std::collections::VecDeque;

use hashbrown::HashTable;
use sojourn_model::command::Reply;
use sojourn_model::internal::attempts::strip_attempt_prefix;
use sojourn_model::session::{Dot, Key, Origin, ReplicaId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The outcome of a write, which is saved so that a retry gets the same response as the original request.
#[derive(Debug, Clone)]
pub(in crate::engine) struct WriteOutcome {
    pub(in crate::engine) reply: Reply,
    pub(in crate::engine) dot: Option<Dot>,
    /// The number of the log block that contains the write, or `None` if nothing was logged. A retry with
    /// `SYNCED` durability waits until this block is synced.
    pub(in crate::engine) log_block_number: Option<u64>,
}

/// A compact form of `WriteOutcome`. The common case, a logged create or update, is stored without a heap
/// allocation.
#[derive(Debug)]
enum PackedWriteOutcome {
    InlineCreateOrUpdate {
        is_create: bool,
        accepting_replica: ReplicaId,
        node_incarnation: u32,
        seq: u64,
        log_block_number: u64,
    },
    Boxed(Box<WriteOutcome>),
}

impl PackedWriteOutcome {
    fn new(outcome: WriteOutcome) -> Self {
        match outcome {
            WriteOutcome {
                reply: Reply::Created | Reply::Updated,
                dot: Some(dot),
                log_block_number: Some(log_block_number),
            } => {
                let Dot { origin: Origin { replica: accepting_replica, incarnation: node_incarnation }, seq } =
                    dot;
                Self::InlineCreateOrUpdate {
                    is_create: outcome.reply == Reply::Created,
                    accepting_replica,
                    node_incarnation,
                    seq,
                    log_block_number,
                }
            }
            other => Self::Boxed(Box::new(other)),
        }
    }

    fn to_outcome(&self) -> WriteOutcome {
        match *self {
            Self::InlineCreateOrUpdate {
                is_create,
                accepting_replica,
                node_incarnation,
                seq,
                log_block_number,
            } => WriteOutcome {
                reply: if is_create { Reply::Created } else { Reply::Updated },
                dot: Some(Dot {
                    origin: Origin { replica: accepting_replica, incarnation: node_incarnation },
                    seq,
                }),
                log_block_number: Some(log_block_number),
            },
            Self::Boxed(ref other) => (**other).clone(),
        }
    }
}

#[derive(Debug)]
struct IdempotencyCacheEntry {
    request_hash: u128,
    recorded_at_ms: u64,
    outcome: PackedWriteOutcome,
}

/// The outcomes of a partition's recent idempotent writes, limited by count and by age.
///
/// Each entry stores a hash instead of the idempotency key, so the count limit also bounds the memory, at
/// about 60 bytes per entry.
#[derive(Debug)]
pub(in crate::engine) struct IdempotencyCache {
    /// The saved outcomes of recent writes, oldest first.
    entries: VecDeque<IdempotencyCacheEntry>,
    /// The ID of the oldest cache entry. Entries get consecutive IDs as they are inserted, and the IDs wrap
    /// around.
    oldest_entry_id: u32,
    /// A hash index that maps a request hash to the ID of its cache entry.
    ///
    /// The table is never iterated, so its order cannot affect determinism. A client that provokes hash
    /// collisions can at worst make a lookup compare every entry once.
    entry_ids_by_request_hash: HashTable<u32>,
    entries_max: usize,
    entry_age_max_ms: u64,
}

impl IdempotencyCache {
    pub(in crate::engine) fn new(entries_max: usize, entry_age_max_ms: u64) -> Self {
        Self {
            entries: VecDeque::new(),
            oldest_entry_id: 0,
            entry_ids_by_request_hash: HashTable::new(),
            entries_max,
            entry_age_max_ms,
        }
    }

    /// Returns the hash that identifies a request by its session key and idempotency key.
    pub(in crate::engine) fn hash_request(key: &Key, idempotency_key: &[u8]) -> u128 {
        let idempotency_key = strip_attempt_prefix(idempotency_key);
        xxh3_128_with_seed(idempotency_key, xxh3_64(&key.0))
    }

    /// Returns the saved outcome of the request with this hash, or `None` if that request is unknown or too
    /// old.
    pub(in crate::engine) fn find_outcome(
        &mut self,
        request_hash: u128,
        now_ms: u64,
    ) -> Option<WriteOutcome> {
        self.remove_expired(now_ms);
        let item = |number: &u32| self.entries.get(number.wrapping_sub(self.oldest_entry_id) as usize);
        let found = self
            .entry_ids_by_request_hash
            .iter_hash(request_hash as u64)
            .filter_map(item)
            .find(|item| item.request_hash == request_hash);
        found
            .filter(|_| !sojourn_model::injected_bug!(RetryAppliesTwice))
            .map(|item| item.outcome.to_outcome())
    }

    /// Saves the outcome of a request for which [`Self::find_outcome`] returned `None`. Evicts the oldest
    /// entry if the cache is full.
    pub(in crate::engine) fn save_outcome(&mut self, request_hash: u128, outcome: WriteOutcome, now_ms: u64) {
        if self.entries_max == 0 {
            return;
        }
        while self.entries.len() >= self.entries_max {
            self.remove_oldest();
        }
        let Self { entries, oldest_entry_id, entry_ids_by_request_hash, .. } = self;
        let number = oldest_entry_id.wrapping_add(entries.len() as u32);
        entries.push_back(IdempotencyCacheEntry {
            request_hash,
            recorded_at_ms: now_ms,
            outcome: PackedWriteOutcome::new(outcome),
        });
        let hash = |number: &u32| {
            entries.get(number.wrapping_sub(*oldest_entry_id) as usize).map_or(0, |it| it.request_hash as u64)
        };
        entry_ids_by_request_hash.insert_unique(request_hash as u64, number, hash);
    }

    fn remove_expired(&mut self, now_ms: u64) {
        while self
            .entries
            .front()
            .is_some_and(|item| item.recorded_at_ms.saturating_add(self.entry_age_max_ms) < now_ms)
        {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        let Some(item) = self.entries.pop_front() else { return };
        if let Ok(entry) = self
            .entry_ids_by_request_hash
            .find_entry(item.request_hash as u64, |number| *number == self.oldest_entry_id)
        {
            entry.remove();
        }
        self.oldest_entry_id = self.oldest_entry_id.wrapping_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome() -> WriteOutcome {
        WriteOutcome { reply: Reply::Updated, dot: None, log_block_number: None }
    }

    #[test]
    fn evicts_entries_by_age_and_count() {
        let mut window = IdempotencyCache { oldest_entry_id: u32::MAX - 1, ..IdempotencyCache::new(2, 100) };
        let calls: Vec<u128> =
            (0u8..3).map(|n| IdempotencyCache::hash_request(&Key([n; 16]), b"retry")).collect();
        window.save_outcome(calls[0], outcome(), 0);
        assert!(window.find_outcome(calls[0], 100).is_some());
        assert!(window.find_outcome(calls[0], 101).is_none());
        for call in &calls {
            window.save_outcome(*call, outcome(), 200);
        }
        assert!(window.find_outcome(calls[0], 200).is_none());
        assert!(window.find_outcome(calls[1], 200).is_some());
        assert_eq!((window.entries.len(), window.entry_ids_by_request_hash.len()), (2, 2));
    }

    #[test]
    fn outcome_is_returned_unchanged() {
        let mut window = IdempotencyCache::new(10, 100);
        let dot = Dot { origin: Origin::default(), seq: 7 };
        let revoked = Reply::Revoked { revoked_at_ms: 5, reason: "logout".into(), dot };
        for (call, reply) in [Reply::Created, Reply::Updated, Reply::Merged, revoked].into_iter().enumerate()
        {
            for (dot, log_block_number) in [(Some(dot), Some(3)), (None, None)] {
                window.remove_oldest();
                window.save_outcome(
                    call as u128,
                    WriteOutcome { reply: reply.clone(), dot, log_block_number },
                    0,
                );
                let found = window
                    .find_outcome(call as u128, 0)
                    .map(|outcome| (outcome.reply, outcome.dot, outcome.log_block_number));
                assert_eq!(found, Some((reply.clone(), dot, log_block_number)));
            }
        }
    }

    #[test]
    fn request_hash_depends_on_session_key() {
        assert_ne!(
            IdempotencyCache::hash_request(&Key([1; 16]), b"a"),
            IdempotencyCache::hash_request(&Key([2; 16]), b"a")
        );
    }
}

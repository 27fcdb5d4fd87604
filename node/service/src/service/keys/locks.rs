//! The locks that transactions hold on keys at the keys' owner.
//!
//! Transactions lock their keys in one global order, which prevents deadlocks. A lock ends early if its owner or the
//! node that runs its transaction is evicted, and expires unless its commit is prepared. Only Redis writes respect
//! these locks; replicated entries merge as concurrent writes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::Clock;
use sojourn_model::session::{Key, ReplicaId};
use tokio::sync::watch;

/// How long a lock lasts unless its transaction renews it.
pub(super) const LOCK_TTL: Duration = Duration::from_secs(2);
/// How often the first waiting transaction checks whether the lock has ended without being released.
const LOCK_RECHECK_INTERVAL: Duration = Duration::from_millis(50);
const LOCK_SHARD_COUNT: usize = 64;

pub(super) struct KeyLockTable {
    shards: Vec<LockShard>,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct LockShard {
    locks_by_key: Mutex<BTreeMap<Key, Lock>>,
    /// The waiting transactions, oldest first.
    queues_by_key: Mutex<BTreeMap<Key, VecDeque<QueueEntry>>>,
}

struct QueueEntry {
    transaction_id: u64,
    /// Signals that it is the transaction's turn to try. Dropping it ends the wait.
    turn: watch::Sender<()>,
}

#[derive(Clone, Copy)]
pub(super) struct LockHolder {
    pub(super) transaction_id: u64,
    pub(super) ownership_term: u64,
    pub(super) phase: LockPhase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LockPhase {
    /// The owner waits for the node that runs the transaction. Nodes of other regions or releases are not named.
    Reading { coordinator: Option<ReplicaId> },
    /// The owner is applying the writes, whatever happens to that node.
    Committing,
    /// The region may stage the writes at any time, so only the transaction or a new in-sync set can end the lock.
    Prepared,
}

#[derive(Clone, Copy)]
struct Lock {
    holder: LockHolder,
    expires_at: Duration,
}

impl Lock {
    fn has_expired(&self, now: Duration) -> bool {
        now >= self.expires_at && self.holder.phase != LockPhase::Prepared
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LockOutcome {
    Acquired,
    /// The transaction already held the lock in this ownership term. A lock from an earlier term did not stop the
    /// writes of the node that took over.
    Renewed,
    Taken,
}

impl KeyLockTable {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { shards: (0..LOCK_SHARD_COUNT).map(|_| LockShard::default()).collect(), clock }
    }

    fn shard_for_key(&self, key: Key) -> &LockShard {
        // The first two bytes of a key select its partition, so shard by the third.
        &self.shards[usize::from(key.0[2]) % LOCK_SHARD_COUNT]
    }

    /// Runs `write` while no one else can lock or write the key. Returns `None` if the key is locked.
    pub(super) fn run_if_unlocked<T>(&self, key: Key, write: impl FnOnce() -> T) -> Option<T> {
        let locks = self.shard_for_key(key).locks_by_key.lock();
        (!locks.contains_key(&key)).then(write)
    }

    pub(super) fn try_acquire(&self, key: Key, holder: LockHolder) -> LockOutcome {
        let now = self.clock.monotonic();
        let is_abandoned = |other: LockHolder| {
            matches!(other.phase, LockPhase::Reading { .. }) && other.ownership_term < holder.ownership_term
        };
        let mut locks = self.shard_for_key(key).locks_by_key.lock();
        let outcome = match locks.get(&key).filter(|_| !sojourn_model::injected_bug!(KeyLockIsIgnored)) {
            Some(lock) if lock.holder.transaction_id == holder.transaction_id => {
                match lock.holder.ownership_term == holder.ownership_term {
                    true => LockOutcome::Renewed,
                    false => LockOutcome::Acquired,
                }
            }
            Some(lock) if !lock.has_expired(now) && !is_abandoned(lock.holder) => return LockOutcome::Taken,
            _ => LockOutcome::Acquired,
        };
        locks.insert(key, Lock { holder, expires_at: now + LOCK_TTL });
        outcome
    }

    /// Waits for a lock, behind the transactions that asked earlier. Returns `false` if the transaction is aborted first,
    /// because nobody would release the lock. Calls `renew_set` while a prepared commit keeps the lock for too long.
    pub(super) async fn acquire(&self, key: Key, holder: LockHolder, renew_set: impl Fn()) -> bool {
        let shard = self.shard_for_key(key);
        let transaction_id = holder.transaction_id;
        let is_renewal = shard
            .locks_by_key
            .lock()
            .get(&key)
            .is_some_and(|lock| lock.holder.transaction_id == transaction_id);
        let is_next = is_renewal || !shard.queues_by_key.lock().contains_key(&key);
        if is_next && self.try_acquire(key, holder) != LockOutcome::Taken {
            return true;
        }
        let (turn, mut turns) = watch::channel(());
        shard.queues_by_key.lock().entry(key).or_default().push_back(QueueEntry { transaction_id, turn });
        let _waiter = Waiter { shard, key, transaction_id };
        shard.wake_first(key);
        let _ = turns.changed().await;
        while turns.has_changed().is_ok() {
            if self.try_acquire(key, holder) != LockOutcome::Taken {
                return true;
            }
            let now = self.clock.monotonic();
            let is_overdue = shard
                .locks_by_key
                .lock()
                .get(&key)
                .is_some_and(|lock| now >= lock.expires_at && !lock.has_expired(now));
            if is_overdue {
                renew_set();
            }
            let _ = tokio::time::timeout(LOCK_RECHECK_INTERVAL, turns.changed()).await;
        }
        false
    }

    /// Releases the locks of the transactions that run on evicted nodes. The next holder needs the new set's leases, and
    /// by then, those nodes have lost theirs and start no commit.
    pub(super) fn release_evicted(&self, is_evicted: impl Fn(ReplicaId) -> bool) {
        let is_orphan = |lock: &Lock| match lock.holder.phase {
            LockPhase::Reading { coordinator } => coordinator.is_some_and(&is_evicted),
            LockPhase::Committing | LockPhase::Prepared => false,
        };
        for shard in &self.shards {
            shard.locks_by_key.lock().retain(|_, lock| !is_orphan(lock));
        }
    }

    /// Ends a transaction's locks and waits. A commit in progress keeps its locks, because it relies on its version check.
    pub(super) fn abort(&self, keys: &[Key], transaction_id: u64) {
        for key in keys {
            self.shard_for_key(*key).leave_queue(*key, transaction_id);
        }
        self.release(keys, |holder| {
            holder.transaction_id == transaction_id && holder.phase != LockPhase::Committing
        });
    }

    pub(super) fn release_prepared(&self) {
        for shard in &self.shards {
            let mut locks = shard.locks_by_key.lock();
            locks.retain(|key, lock| {
                let is_prepared = lock.holder.phase == LockPhase::Prepared;
                if is_prepared {
                    shard.wake_first(*key);
                }
                !is_prepared
            });
        }
    }

    pub(super) fn release_committed<'k>(&self, keys: impl IntoIterator<Item = &'k Key>, transaction_id: u64) {
        self.release(keys, |holder| holder.transaction_id == transaction_id);
    }

    fn release<'k>(&self, keys: impl IntoIterator<Item = &'k Key>, is_released: impl Fn(LockHolder) -> bool) {
        for key in keys {
            let shard = self.shard_for_key(*key);
            let mut locks = shard.locks_by_key.lock();
            if locks.get(key).is_some_and(|lock| is_released(lock.holder)) {
                locks.remove(key);
                shard.wake_first(*key);
            }
        }
    }

    /// Removes expired locks, which their transactions never released.
    pub(super) fn remove_expired(&self) {
        let now = self.clock.monotonic();
        for shard in &self.shards {
            shard.locks_by_key.lock().retain(|_, lock| !lock.has_expired(now));
        }
    }
}

impl LockShard {
    fn wake_first(&self, key: Key) {
        if let Some(first) = self.queues_by_key.lock().get(&key).and_then(VecDeque::front) {
            first.turn.send_replace(());
        }
    }

    fn leave_queue(&self, key: Key, transaction_id: u64) {
        let mut queues = self.queues_by_key.lock();
        let Some(queue) = queues.get_mut(&key) else { return };
        queue.retain(|entry| entry.transaction_id != transaction_id);
        match queue.front() {
            Some(first) => first.turn.send_replace(()),
            None => drop(queues.remove(&key)),
        }
    }
}

struct Waiter<'a> {
    shard: &'a LockShard,
    key: Key,
    transaction_id: u64,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.shard.leave_queue(self.key, self.transaction_id);
    }
}

/// Releases locks when dropped, so that an error or a timeout does not leave them held until they expire.
pub(super) struct KeyLockGuard<'a> {
    pub(super) lock_table: &'a KeyLockTable,
    pub(super) keys: &'a [Key],
    pub(super) transaction_id: u64,
}

impl Drop for KeyLockGuard<'_> {
    fn drop(&mut self) {
        self.lock_table.release(self.keys, |holder| holder.transaction_id == self.transaction_id);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::access::tests::FrozenClock;

    const KEY: Key = Key([1; 16]);
    const READING: LockPhase = LockPhase::Reading { coordinator: Some(ReplicaId(7)) };
    const SECOND: LockHolder = LockHolder { transaction_id: 2, ownership_term: 1, phase: READING };

    fn locked_table(phase: LockPhase) -> KeyLockTable {
        let table = KeyLockTable::new(Arc::new(FrozenClock));
        table.try_acquire(KEY, LockHolder { transaction_id: 1, ownership_term: 1, phase });
        table
    }

    #[test]
    fn eviction_or_abort_ends_a_lock_unless_its_commit_has_started() {
        for (phase, outcome) in
            [(READING, LockOutcome::Acquired), (LockPhase::Committing, LockOutcome::Taken)]
        {
            for (evicted, outcome) in [(6, LockOutcome::Taken), (7, outcome)] {
                let table = locked_table(phase);
                table.release_evicted(|node| node == ReplicaId(evicted));
                assert_eq!(table.try_acquire(KEY, SECOND), outcome);
            }
            let after_failover = LockHolder { ownership_term: 2, ..SECOND };
            assert_eq!(locked_table(phase).try_acquire(KEY, after_failover), outcome);
            let table = locked_table(phase);
            table.abort(&[KEY], 1);
            assert_eq!(table.try_acquire(KEY, SECOND), outcome);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn overdue_prepared_lock_ends_only_with_a_new_set() {
        let table = locked_table(LockPhase::Prepared);
        table.shard_for_key(KEY).locks_by_key.lock().get_mut(&KEY).unwrap().expires_at = Duration::ZERO;
        table.release_evicted(|_| true);
        table.remove_expired();
        assert_eq!(table.try_acquire(KEY, LockHolder { ownership_term: 2, ..SECOND }), LockOutcome::Taken);
        assert!(table.acquire(KEY, SECOND, || table.release_prepared()).await);
    }

    #[tokio::test(start_paused = true)]
    async fn transaction_that_is_aborted_while_it_waits_takes_no_lock() {
        let table = locked_table(READING);
        let mut wait = Box::pin(table.acquire(KEY, SECOND, || ()));
        assert_eq!((&mut wait).now_or_never(), None);
        table.abort(&[KEY], 2);
        table.abort(&[KEY], 1);
        assert!(!wait.await);
        assert_eq!(table.run_if_unlocked(KEY, || ()), Some(()));
    }
}

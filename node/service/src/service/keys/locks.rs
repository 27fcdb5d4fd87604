//! The locks that transactions hold on keys at the keys' owner.
//!
//! Transactions lock their keys in one global order, which prevents deadlocks. Locks expire, because the node
//! that runs a transaction may crash. Only Redis writes respect these locks; replicated entries merge as
//! concurrent writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::Clock;
use sojourn_model::session::Key;
use tokio::sync::Notify;

/// How long a lock lasts unless its transaction renews it.
pub(super) const LOCK_TTL: Duration = Duration::from_secs(2);
const LOCK_SHARD_COUNT: usize = 64;

pub(super) struct KeyLockTable {
    shards: Vec<LockShard>,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct LockShard {
    holders_by_key: Mutex<BTreeMap<Key, LockHolder>>,
    release_notifier: Notify,
}

#[derive(Clone, Copy)]
struct LockHolder {
    transaction_id: u64,
    ownership_term: u64,
    expires_at: Duration,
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
        let holders = self.shard_for_key(key).holders_by_key.lock();
        (!holders.contains_key(&key)).then(write)
    }

    /// Acquires or renews the lock on `key`, and returns whether the transaction already held it in this
    /// ownership term. A lock from an earlier term did not stop the writes of the node that took over.
    ///
    /// # Errors
    /// Another transaction holds the lock. The error is the time until that lock expires.
    pub(super) fn try_acquire(
        &self,
        key: Key,
        transaction_id: u64,
        ownership_term: u64,
    ) -> Result<bool, Duration> {
        let now = self.clock.monotonic();
        let mut holders = self.shard_for_key(key).holders_by_key.lock();
        match holders.get(&key).copied().filter(|_| !sojourn_model::injected_bug!(KeyLockIsIgnored)) {
            Some(other) if other.transaction_id != transaction_id && now < other.expires_at => {
                Err(other.expires_at - now)
            }
            previous => {
                holders
                    .insert(key, LockHolder { transaction_id, ownership_term, expires_at: now + LOCK_TTL });
                Ok(previous.is_some_and(|previous| {
                    previous.transaction_id == transaction_id && previous.ownership_term == ownership_term
                }))
            }
        }
    }

    pub(super) async fn acquire(&self, key: Key, transaction_id: u64, ownership_term: u64) {
        loop {
            // Subscribe before trying, so that a release between the attempt and the wait is not missed.
            let released = self.shard_for_key(key).release_notifier.notified();
            let Err(remaining) = self.try_acquire(key, transaction_id, ownership_term) else { return };
            // Retry whether the lock was released or has expired.
            let _ = tokio::time::timeout(remaining, released).await;
        }
    }

    pub(super) fn release(&self, keys: &[Key], transaction_id: u64) {
        for key in keys {
            let shard = self.shard_for_key(*key);
            let mut holders = shard.holders_by_key.lock();
            if holders.get(key).is_some_and(|holder| holder.transaction_id == transaction_id) {
                holders.remove(key);
                shard.release_notifier.notify_waiters();
            }
        }
    }

    /// Removes expired locks, which their transactions never released.
    pub(super) fn remove_expired(&self) {
        let now = self.clock.monotonic();
        for shard in &self.shards {
            shard.holders_by_key.lock().retain(|_, holder| now < holder.expires_at);
        }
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
        self.lock_table.release(self.keys, self.transaction_id);
    }
}

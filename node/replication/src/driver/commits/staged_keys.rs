//! The keys whose commits this node has staged, and may not have applied yet.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use sojourn_model::session::Key;
use tokio::sync::Notify;

use super::watch::{CommitWatch, Watches};
use crate::commit::Intent;

/// A request must check a key before it reads the record. It then either precedes the commit or follows all of it.
#[derive(Default)]
pub struct StagedKeys {
    /// Lets most reads skip the lock.
    has_keys: AtomicBool,
    intent_counts: RwLock<BTreeMap<Key, usize>>,
    unblocked: Notify,
    watches: Mutex<Watches>,
}

impl StagedKeys {
    /// Returns whether requests for `key` must wait.
    #[inline]
    pub fn contains(&self, key: &Key) -> bool {
        self.has_keys.load(Ordering::SeqCst) && self.intent_counts.read().contains_key(key)
    }

    /// Returns at a moment when `key` is not staged.
    pub async fn wait_until_unblocked(&self, key: &Key) {
        loop {
            let unblocked = self.unblocked.notified();
            if !self.contains(key) {
                return;
            }
            unblocked.await;
        }
    }

    /// Starts recording commits. Those that are staged now count as one.
    pub fn watch(&self) -> CommitWatch {
        let counts = self.intent_counts.read();
        self.watches.lock().add(counts.keys().copied().collect())
    }

    pub(super) fn block(&self, intent: &Intent) {
        let mut counts = self.intent_counts.write();
        intent.writes.iter().for_each(|write| *counts.entry(write.key).or_default() += 1);
        self.has_keys.store(true, Ordering::SeqCst);
        // A reader that finds the commit in its watch must also find the keys blocked, so this comes last.
        self.watches.lock().record(intent.writes.iter().map(|write| write.key));
    }

    pub(super) fn unblock(&self, intent: &Intent) {
        let mut counts = self.intent_counts.write();
        for write in &intent.writes {
            match counts.entry(write.key) {
                Entry::Occupied(mut count) if *count.get() > 1 => *count.get_mut() -= 1,
                Entry::Occupied(count) => drop(count.remove()),
                Entry::Vacant(_) => {}
            }
        }
        self.has_keys.store(!counts.is_empty(), Ordering::SeqCst);
        drop(counts);
        self.unblocked.notify_waiters();
    }
}

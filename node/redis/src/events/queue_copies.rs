//! The copies of its neighbors' expiry queues that a node keeps as their standby.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use sojourn_service::internal::{ExpiryChange, ExpiryUpdate};

use super::DatabaseAndKeyName;
use super::expiry_queue::{KEYS_PER_STEP_MAX, KeyBudget};
use crate::keyspace::DATABASE_COUNT;

/// How long a copy may go without an update before the standby takes over. A needless takeover loses nothing, because
/// two nodes may track one key.
pub(super) const TAKEOVER_DELAY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct QueueCopies {
    copies_by_id: BTreeMap<u64, QueueCopy>,
    budget: KeyBudget,
}

struct QueueCopy {
    expiry_ms_by_key: BTreeMap<DatabaseAndKeyName, u64>,
    take_over_at: Duration,
}

impl QueueCopies {
    /// Returns `false`, and changes nothing, if the copy is unknown or its takeover is due.
    pub(super) fn apply(&mut self, update: ExpiryUpdate, now: Duration) -> bool {
        let take_over_at = if update.is_last { now } else { now + TAKEOVER_DELAY };
        let copy = match self.copies_by_id.entry(update.copy_id) {
            Entry::Occupied(copy) if now < copy.get().take_over_at => copy.into_mut(),
            Entry::Vacant(vacant) if update.is_first => {
                vacant.insert(QueueCopy { expiry_ms_by_key: BTreeMap::new(), take_over_at })
            }
            _ => return false,
        };
        copy.take_over_at = take_over_at;
        for ExpiryChange { database, name, at_ms } in update.changes {
            let key = (database, name);
            if copy.expiry_ms_by_key.remove(&key).is_some() {
                self.budget.release(&key);
            }
            if let Some(at_ms) = at_ms
                && database < DATABASE_COUNT
                && self.budget.try_reserve(&key)
            {
                copy.expiry_ms_by_key.insert(key, at_ms);
            }
        }
        true
    }

    /// Removes some keys from the copies whose takeover is due. The result is empty once there are no more.
    pub(super) fn take_abandoned_keys(&mut self, now: Duration) -> Vec<(DatabaseAndKeyName, u64)> {
        let mut keys = Vec::new();
        self.copies_by_id.retain(|_, copy| {
            if now < copy.take_over_at {
                return true;
            }
            let count = KEYS_PER_STEP_MAX - keys.len();
            keys.extend(std::iter::from_fn(|| copy.expiry_ms_by_key.pop_first()).take(count));
            !copy.expiry_ms_by_key.is_empty()
        });
        for (key, _) in &keys {
            self.budget.release(key);
        }
        keys
    }
}

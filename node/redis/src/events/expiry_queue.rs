//! The keys whose `expired` events this node emits, and what its standby does not know about them yet.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_service::internal::ExpiryChange;

use super::DatabaseAndKeyName;

/// The maximum number of keys in a node's queue, and in all of its copies together. Additional keys still expire,
/// but without a notification.
pub(super) const TRACKED_KEYS_MAX: usize = 200_000;
/// The maximum total size of those keys' names, in bytes.
const TRACKED_NAME_BYTES_MAX: usize = 32 << 20;
/// The maximum number of keys that are copied or taken over in one step, which holds the queue's lock.
pub(super) const KEYS_PER_STEP_MAX: usize = 1_024;
/// An update ends with the key at which its names reach this size, in bytes.
const UPDATE_BYTES_TARGET: usize = 256 << 10;

/// Counts keys against the limits.
#[derive(Default)]
pub(super) struct KeyBudget {
    key_count: usize,
    name_bytes: usize,
}

impl KeyBudget {
    pub(super) fn try_reserve(&mut self, (_, name): &DatabaseAndKeyName) -> bool {
        let fits =
            self.key_count < TRACKED_KEYS_MAX && self.name_bytes + name.len() <= TRACKED_NAME_BYTES_MAX;
        if fits {
            self.key_count += 1;
            self.name_bytes += name.len();
        }
        fits
    }

    pub(super) fn release(&mut self, (_, name): &DatabaseAndKeyName) {
        self.key_count -= 1;
        self.name_bytes -= name.len();
    }
}

/// When to check each tracked key, in milliseconds since the Unix epoch.
#[derive(Default)]
pub(super) struct ExpiryQueue {
    expiry_ms_by_key: BTreeMap<DatabaseAndKeyName, u64>,
    keys_by_expiry: BTreeSet<(u64, DatabaseAndKeyName)>,
    budget: KeyBudget,
    /// `None` while there is no standby.
    uncopied: Option<UncopiedKeys>,
}

struct UncopiedKeys {
    changed: BTreeSet<DatabaseAndKeyName>,
    /// Where the first pass over the queue continues, until it is complete.
    next_key: Option<DatabaseAndKeyName>,
}

impl ExpiryQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.expiry_ms_by_key.is_empty()
    }

    pub(super) fn track(&mut self, key: DatabaseAndKeyName, at_ms: u64) {
        let previous_ms = self.expiry_ms_by_key.get(&key).copied();
        match previous_ms {
            Some(previous_ms) => drop(self.keys_by_expiry.remove(&(previous_ms, key.clone()))),
            None if self.budget.try_reserve(&key) => {}
            None => return,
        }
        // A TTL refresh costs no message. A standby that checks a key too early just tracks it again.
        if previous_ms.is_none_or(|previous_ms| at_ms < previous_ms) {
            self.note_change(&key);
        }
        self.keys_by_expiry.insert((at_ms, key.clone()));
        self.expiry_ms_by_key.insert(key, at_ms);
    }

    /// Tracks a key of another node's queue. Either time may be outdated, and checking early is safe.
    pub(super) fn adopt(&mut self, key: DatabaseAndKeyName, at_ms: u64) {
        if self.expiry_ms_by_key.get(&key).is_none_or(|own_ms| at_ms < *own_ms) {
            self.track(key, at_ms);
        }
    }

    pub(super) fn untrack(&mut self, key: &DatabaseAndKeyName) {
        if let Some(at_ms) = self.expiry_ms_by_key.remove(key) {
            self.budget.release(key);
            self.keys_by_expiry.remove(&(at_ms, key.clone()));
            self.note_change(key);
        }
    }

    /// The keys stay in the queue until [`Self::finish_check`], so that a crash before their events loses none.
    pub(super) fn due_keys(&self, now_ms: u64, count_max: usize) -> Vec<(u64, DatabaseAndKeyName)> {
        self.keys_by_expiry
            .iter()
            .take_while(|(at_ms, _)| *at_ms <= now_ms)
            .take(count_max)
            .cloned()
            .collect()
    }

    /// Schedules a due key's next check, if it needs one. A TTL that a client has set during the check wins.
    pub(super) fn finish_check(&mut self, key: DatabaseAndKeyName, due_at_ms: u64, next_at_ms: Option<u64>) {
        if self.expiry_ms_by_key.get(&key) == Some(&due_at_ms) {
            match next_at_ms {
                Some(at_ms) => self.track(key, at_ms),
                None => self.untrack(&key),
            }
        }
    }

    /// Makes [`Self::take_changes`] return every key, and then their changes.
    pub(super) fn start_copy(&mut self) {
        self.uncopied =
            Some(UncopiedKeys { changed: BTreeSet::new(), next_key: Some(DatabaseAndKeyName::default()) });
    }

    pub(super) fn stop_copy(&mut self) {
        self.uncopied = None;
    }

    /// Returns the content of the next update. It is empty once the standby is current.
    pub(super) fn take_changes(&mut self) -> Vec<ExpiryChange> {
        let mut changes = Vec::new();
        let mut bytes = 0;
        while changes.len() < KEYS_PER_STEP_MAX
            && bytes < UPDATE_BYTES_TARGET
            && let Some(key) = self.take_uncopied_key()
        {
            let at_ms = self.expiry_ms_by_key.get(&key).copied();
            let (database, name) = key;
            bytes += name.len();
            changes.push(ExpiryChange { database, name, at_ms });
        }
        changes
    }

    fn take_uncopied_key(&mut self) -> Option<DatabaseAndKeyName> {
        let uncopied = self.uncopied.as_mut()?;
        uncopied.changed.pop_first().or_else(|| {
            let mut keys = self.expiry_ms_by_key.range(uncopied.next_key.take()?..).map(|(key, _)| key);
            let key = keys.next().cloned();
            uncopied.next_key = keys.next().cloned();
            key
        })
    }

    fn note_change(&mut self, key: &DatabaseAndKeyName) {
        if let Some(uncopied) = &mut self.uncopied {
            uncopied.changed.insert(key.clone());
        }
    }
}

//! A principal's recent logins, including those whose sessions have ended.
//!
//! A session list keeps each removed entry as a CRDT tombstone, so the history needs no extra writes.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::SessionListEntry;
use super::principal::USER_SESSIONS_SET_NAME;
use crate::session::{Dot, Session, SetMemberPresence};

/// The number of removed entries that survive when a list is pruned.
const REMOVED_ENTRIES_KEPT: usize = 16;

/// The latest login to one session.
#[derive(Debug)]
pub struct Login {
    /// The login's entry in the session list.
    pub entry: SessionListEntry,
    /// False if the entry was removed from the list.
    pub is_listed: bool,
}

/// Returns the logins in a principal's list records. Those that may be active come first, then newer before older.
#[must_use]
pub fn read_logins(records: &[Session], now_ms: u64) -> Vec<Login> {
    let decode = |(member, presence): (&Bytes, &SetMemberPresence)| {
        Some(Login { entry: SessionListEntry::decode(member)?, is_listed: presence.is_present() })
    };
    let mut logins: Vec<Login> = records.iter().flat_map(members).filter_map(decode).collect();
    logins.sort_by_key(|it| {
        Reverse((it.is_listed && it.entry.deadline_ms > now_ms, it.entry.login_ms, it.entry.key))
    });
    // A step-up, or a new period, lists a session again.
    let mut seen = BTreeSet::new();
    logins.retain(|it| seen.insert(it.entry.key));
    logins
}

/// Returns the writes that pruning must spare, so that it does not erase the whole history.
#[must_use]
pub fn writes_to_keep(record: &Session) -> Vec<Dot> {
    // Encoded entries sort by login time.
    let removed = members(record).rev().filter(|(_, presence)| !presence.is_present());
    removed
        .take(REMOVED_ENTRIES_KEPT)
        .flat_map(|(_, presence)| presence.all_and_unremoved_add_vectors().0.dots)
        .map(|(origin, seq)| Dot { origin, seq })
        .collect()
}

fn members(record: &Session) -> impl DoubleEndedIterator<Item = (&Bytes, &SetMemberPresence)> {
    record.body().and_then(|body| body.sets.get(USER_SESSIONS_SET_NAME)).into_iter().flatten()
}

//! Drops an erased principal's name and devices from session lists and from the global partition.
//!
//! An ordinary removal is not enough, because the tombstone of a list entry contains the entry. A redaction instead
//! raises the record's floor, as pruning does, so that every merge drops the same writes from older copies.

use std::collections::BTreeSet;

use crdts::CvRDT;

use super::{LISTS_ATTRIBUTE, attribute_writes, encode_list_keys};
use crate::directory::SessionListEntry;
use crate::directory::principal::{PRINCIPAL_NAME_ATTRIBUTE, USER_SESSIONS_SET_NAME};
use crate::session::{Dot, Key, RegisterWrite, Session, SessionState, Value, VersionVector};

/// Selects the data to drop from a record.
#[derive(Debug, Default)]
pub struct Redaction {
    /// Names and removed list entries are dropped up to this time, in milliseconds since the Unix epoch.
    pub until_ms: u64,
    /// The entries to drop although they are still listed.
    pub listed_entries: BTreeSet<SessionListEntry>,
}

impl Redaction {
    /// Returns whether `record` has any of the selected data.
    #[must_use]
    pub fn applies_to(&self, record: &Session) -> bool {
        !self.drop_from(&mut record.clone()).is_empty()
    }

    /// Returns the redacted record. Returns `None` if there is nothing to drop, or if an earlier write is still
    /// missing. `has_all_up_to` is as in [`Session::prune`].
    pub fn apply(&self, mut record: Session, has_all_up_to: impl Fn(Dot) -> bool) -> Option<Session> {
        let dropped = self.drop_from(&mut record);
        let has_all = dropped.dots.iter().all(|(&origin, &seq)| has_all_up_to(Dot { origin, seq }));
        let SessionState::Live(body) = &mut record.root else { return None };
        body.raise_floor(&dropped);
        (record.complete && has_all && !dropped.is_empty()).then_some(record)
    }

    /// Returns the version vector of the dropped writes.
    fn drop_from(&self, record: &mut Session) -> VersionVector {
        let mut dropped = VersionVector::new();
        let SessionState::Live(body) = &mut record.root else { return dropped };
        if let Some(names) = body.attributes.get_mut(PRINCIPAL_NAME_ATTRIBUTE) {
            names.retain(|write| {
                let is_dropped = name_in(write).is_some() && write.timestamp().wall_ms() <= self.until_ms;
                if is_dropped {
                    dropped.merge(write.clock());
                }
                !is_dropped
            });
        }
        if let Some(members) = body.sets.get_mut(USER_SESSIONS_SET_NAME) {
            members.retain(|member, presence| {
                let is_dropped = SessionListEntry::decode(member).is_some_and(|entry| {
                    self.listed_entries.contains(&entry)
                        || !presence.is_present() && entry.login_ms <= self.until_ms
                });
                if is_dropped {
                    dropped.merge(presence.all_and_unremoved_add_vectors().0);
                }
                !is_dropped
            });
        }
        body.attributes.retain(|_, register| !register.is_empty());
        body.sets.retain(|_, members| !members.is_empty());
        dropped
    }
}

/// Drops the data from before an erasure from a record that is about to be imported, so that it reaches no log.
pub fn redact_import(record: &mut Session, until_ms: u64, lists: &[Key]) {
    if read_names(record).next().is_some()
        && let SessionState::Live(body) = &mut record.root
        && let Some(mut replacement) = body.attributes.get(PRINCIPAL_NAME_ATTRIBUTE).cloned()
    {
        // The writes of the name also date the record's logouts.
        replacement.writes_mut().iter_mut().for_each(|write| write.value = Some(encode_list_keys(lists)));
        body.attributes.entry(LISTS_ATTRIBUTE.into()).or_insert(replacement);
    }
    let listed_entries = read_listed_entries(record).filter(|entry| entry.login_ms <= until_ms).collect();
    Redaction { until_ms, listed_entries }.drop_from(record);
}

/// Returns the names in a logout record or an end marker, including those that lost to a concurrent write.
pub fn read_names(record: &Session) -> impl Iterator<Item = &str> {
    attribute_writes(record, PRINCIPAL_NAME_ATTRIBUTE).iter().filter_map(name_in)
}

/// Returns all entries of a session list, even if several are for the same session.
pub fn read_listed_entries(list: &Session) -> impl Iterator<Item = SessionListEntry> {
    let members = list.body().and_then(|body| body.sets.get(USER_SESSIONS_SET_NAME)).into_iter().flatten();
    members
        .filter(|(_, presence)| presence.is_present())
        .filter_map(|(member, _)| SessionListEntry::decode(member))
}

fn name_in(write: &RegisterWrite<Value>) -> Option<&str> {
    std::str::from_utf8(&write.value.as_ref()?.bytes).ok().filter(|name| !name.is_empty())
}

//! Stores the entries as the members of one set, in a record of the global partition.

use std::collections::BTreeSet;

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, SetMemberChanges};
use sojourn_model::session::Session;

use super::{ClusterRules, Entry};

const SET_NAME: &str = "access_rules";

impl Entry {
    pub(super) fn encode(&self) -> Bytes {
        // Strings, numbers and lists always serialize.
        serde_json::to_vec(self).unwrap_or_default().into()
    }
}

impl ClusterRules {
    /// Fails on an unreadable entry instead of skipping it, because it may be a revocation.
    pub(crate) fn from_record(record: &Session) -> Result<Self, Failure> {
        let members = record.body().and_then(|body| body.sets.get(SET_NAME)).into_iter().flatten();
        let entries = members
            .filter(|(_, presence)| presence.is_present())
            .map(|(member, _)| serde_json::from_slice::<Entry>(member));
        entries
            .collect::<Result<_, _>>()
            .map_err(|_| Failure::new(Reason::NotReady, "this node cannot read the cluster's access rules"))
    }

    /// Returns the write that turns `before` into these rules. It adds `requested` even if that entry exists, so that a
    /// repeated request has a write to wait for.
    pub(crate) fn changes_since(&self, before: &Self, requested: Option<&Entry>) -> Changes {
        let old: BTreeSet<&Entry> = before.entries().collect();
        let new: BTreeSet<&Entry> = self.entries().collect();
        let added = new.iter().filter(|entry| !old.contains(*entry) || requested == Some(entry));
        let change = SetMemberChanges {
            name: SET_NAME.into(),
            add: added.map(|entry| entry.encode()).collect(),
            remove: old.difference(&new).map(|entry| entry.encode()).collect(),
        };
        Changes { change_sets: vec![change], ..Changes::default() }
    }
}

//! A builder for atomic changes to a session's content.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use sojourn_proto::session::v1;

use super::{Auth, Value};

/// Changes to a session's content, which a node applies atomically.
///
/// If you change the same attribute twice, the last change wins: setting and then removing it removes it.
/// Additions to the same counter are summed.
#[derive(Clone, Default, PartialEq)]
pub struct Changes {
    /// New attribute values by name. `None` removes the attribute.
    pub(super) attribute_changes: BTreeMap<String, Option<Value>>,
    pub(super) counter_deltas: BTreeMap<String, i64>,
    /// The members to add to or remove from each set, by set name. True adds the member, and false removes
    /// it.
    pub(super) set_member_changes: BTreeMap<String, BTreeMap<Bytes, bool>>,
    pub(super) auth: Option<Auth>,
    pub(super) device_name: String,
}

impl Changes {
    /// Creates an empty set of changes.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets an attribute.
    #[must_use]
    pub fn set(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.attribute_changes.insert(name.into(), Some(value.into()));
        self
    }

    /// Removes an attribute. It is not an error if the attribute does not exist.
    #[must_use]
    pub fn remove(mut self, name: impl Into<String>) -> Self {
        self.attribute_changes.insert(name.into(), None);
        self
    }

    /// Adds to a counter. A negative amount subtracts.
    #[must_use]
    pub fn add(mut self, counter: impl Into<String>, amount: i64) -> Self {
        let total = self.counter_deltas.entry(counter.into()).or_default();
        *total = total.saturating_add(amount);
        self
    }

    /// Adds a member to a set.
    #[must_use]
    pub fn add_member(self, set: impl Into<String>, member: impl Into<Bytes>) -> Self {
        self.change_set_member(set.into(), member.into(), true)
    }

    /// Removes a member from a set. The removal affects only additions that the replica has seen, so a
    /// concurrent addition wins.
    #[must_use]
    pub fn remove_member(self, set: impl Into<String>, member: impl Into<Bytes>) -> Self {
        self.change_set_member(set.into(), member.into(), false)
    }

    /// Replaces the session's login: its principal, roles and other authentication state.
    #[must_use]
    pub fn auth(mut self, auth: Auth) -> Self {
        self.auth = Some(auth);
        self
    }

    /// Sets the device name to show in the principal's session list, at most 128 bytes. It takes effect only
    /// together with [`Self::auth`]. If you do not set it, the session keeps the device name from an earlier
    /// login by the same principal.
    #[must_use]
    pub fn device(mut self, device: impl Into<String>) -> Self {
        self.device_name = device.into();
        self
    }

    /// Returns true if there are no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.attribute_changes.is_empty()
            && self.counter_deltas.is_empty()
            && self.set_member_changes.is_empty()
            && self.auth.is_none()
    }

    fn change_set_member(mut self, set: String, member: Bytes, added: bool) -> Self {
        self.set_member_changes.entry(set).or_default().insert(member, added);
        self
    }

    pub(crate) fn into_wire(self) -> v1::Changes {
        let mut wire = v1::Changes {
            add_counters: self.counter_deltas,
            change_sets: self.set_member_changes.into_iter().map(set_member_changes_to_wire).collect(),
            set_auth: self.auth.map(Auth::into_wire),
            device: self.device_name,
            ..v1::Changes::default()
        };
        for (name, value) in self.attribute_changes {
            match value {
                Some(value) => drop(wire.set_attributes.insert(name, value.into_wire())),
                None => wire.remove_attributes.push(name),
            }
        }
        wire
    }
}

fn set_member_changes_to_wire((name, members): (String, BTreeMap<Bytes, bool>)) -> v1::SetChange {
    let (add, remove): (BTreeSet<_>, BTreeSet<_>) = members.into_iter().partition(|(_, added)| *added);
    let names = |members: BTreeSet<(Bytes, bool)>| members.into_iter().map(|(member, _)| member).collect();
    v1::SetChange { name, add: names(add), remove: names(remove) }
}

/// Shows only counts, because names and values may be sensitive.
impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes")
            .field("attributes", &self.attribute_changes.len())
            .field("counters", &self.counter_deltas.len())
            .field("sets", &self.set_member_changes.len())
            .field("auth", &self.auth.is_some())
            .finish()
    }
}

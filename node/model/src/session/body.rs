//! The content of a live session.

use std::collections::BTreeMap;
use std::fmt;

use super::auth::AuthState;
use super::counter::Counter;
use super::presence::Members;
use super::register::Register;
use super::replays::InvalidatedIdUses;
use super::rotation::Rotation;
use super::stamp::Stamp;
use super::value::{SessionFieldName, Value};

#[doc(hidden)]
pub use crate::compat::session_body::*;

/// The content of a live session. In a fragment (the replicated form of one write), it contains only what
/// changed.
///
/// Each field merges independently. An absent entry means "unknown to this copy", never "removed",
/// unless the copy was pruned.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct LiveSessionBody {
    /// The time of the session's last use, in milliseconds since the Unix epoch. A merge keeps the later
    /// time. It is 0 in a change that does not extend the idle deadline.
    pub last_seen_ms: u64,
    /// The idle timeout in milliseconds, if it was changed after the session's creation.
    pub idle_timeout_ms: Register<u64>,
    /// The timestamp of the write that dropped the session's content after its idle timeout, if any. If it is
    /// set, all other fields except `last_seen_ms` are empty. A merge keeps the earliest timestamp.
    pub lapsed: Option<Stamp>,
    /// The rotations of the session ID. If several were concurrent, [`Register::winning_rotation`] picks one.
    pub ids: Register<Rotation>,
    /// The most recent attempts to use one of this session's old IDs after it had been replaced and was no
    /// longer valid.
    pub replays: InvalidatedIdUses,
    /// The session's login. If several logins were concurrent, [`Register::winning_login`] picks one.
    pub auth: Register<AuthState>,
    /// The attributes by name. A removed attribute leaves a tombstone until the session ends.
    pub attributes: BTreeMap<SessionFieldName, Register<Value>>,
    /// The counters by name.
    pub counters: BTreeMap<SessionFieldName, Counter>,
    /// The session's sets, as a map from each set's name to its members.
    pub sets: BTreeMap<SessionFieldName, Members>,
}

impl fmt::Debug for LiveSessionBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Names and members are user data, so they must not be logged.
        f.debug_struct("Body")
            .field("last_seen_ms", &self.last_seen_ms)
            .field("idle_timeout_ms", &self.idle_timeout_ms)
            .field("lapsed", &self.lapsed)
            .field("ids", &self.ids)
            .field("replays", &self.replays)
            .field("auth", &self.auth)
            .field("attributes", &self.attributes.values())
            .field("counters", &self.counters.values())
            .field("sets", &self.sets.values().map(Members::len).collect::<Vec<_>>())
            .finish()
    }
}

impl LiveSessionBody {
    /// Returns the empty body that replaces a session's content after its idle timeout. The body keeps only
    /// two times: when the session was last used (`last_seen_ms`), and when its content was dropped
    /// (`lapsed`).
    #[must_use]
    pub fn emptied_by_idle_timeout(last_seen_ms: u64, lapsed: Stamp) -> Self {
        Self { last_seen_ms, lapsed: Some(lapsed), ..Self::default() }
    }

    /// Merges another copy into this one, field by field.
    pub fn merge(&mut self, mut other: Self) {
        if crate::injected_bug!(LastSeenGoesBack) && other.last_seen_ms > 0 {
            self.last_seen_ms = other.last_seen_ms;
        }
        if crate::injected_bug!(UseUndoesRotation) && other.last_seen_ms > self.last_seen_ms {
            self.ids = Register::default();
        }
        self.last_seen_ms = self.last_seen_ms.max(other.last_seen_ms);
        // A lapse wins over all content, including writes that arrive after it. Keeping the earliest lapse
        // makes the result independent of the merge order.
        if let Some(lapsed) = self.lapsed.into_iter().chain(other.lapsed).min() {
            *self = Self::emptied_by_idle_timeout(self.last_seen_ms, lapsed);
            return;
        }
        self.reconcile_owners(&mut other);
        other.drop_writes_pruned_by(self);
        self.drop_writes_pruned_by(&other);
        self.idle_timeout_ms.merge(other.idle_timeout_ms);
        self.ids.merge(other.ids);
        self.replays.merge(other.replays);
        self.auth.merge(other.auth);
        merge_maps(&mut self.attributes, other.attributes, Register::merge);
        merge_maps(&mut self.counters, other.counters, Counter::merge);
        if crate::injected_bug!(MergeForgetsSets) && self.client_sets().next().is_some() {
            return;
        }
        merge_maps(&mut self.sets, other.sets, |local, remote| {
            merge_maps(local, remote, super::SetMemberPresence::merge)
        });
    }
}

fn merge_maps<K: Ord, V>(local: &mut BTreeMap<K, V>, remote: BTreeMap<K, V>, merge: impl Fn(&mut V, V)) {
    use std::collections::btree_map::Entry;
    for (name, value) in remote {
        match local.entry(name) {
            Entry::Occupied(mut existing) => merge(existing.get_mut(), value),
            Entry::Vacant(slot) => {
                slot.insert(value);
            }
        }
    }
}

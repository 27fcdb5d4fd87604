//! Set membership, tracked with one observed-remove set per member.
//!
//! With one list of seen additions per set, a fragment that omitted an unchanged member would look like its
//! removal.

use std::collections::BTreeMap;

use bytes::Bytes;
use crdts::{CmRDT, CvRDT, Orswot, orswot};

use super::{Dot, Origin, VersionVector};

#[doc(hidden)]
pub use crate::compat::session_presence::*;

/// Every member that was ever added to a set, and whether it is still present.
pub type Members = BTreeMap<Bytes, SetMemberPresence>;

/// The CRDT that tracks whether one member is in a set.
///
/// Each member has its own [`crdts::Orswot`], so that a write can replicate only the members that it changed.
/// If the whole set shared one, a merge would treat the omitted members as removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetMemberPresence {
    crdt: Orswot<(), Origin>,
}

impl SetMemberPresence {
    /// Returns the member's state after an addition. The result is also the change to replicate. `dot` is the
    /// ID of the adding write, and must be new.
    #[must_use]
    pub fn add(&self, dot: Dot) -> Self {
        let mut added = self.clone();
        added.record_member_addition(dot, true);
        added
    }

    /// Returns the CRDT state that results from removing this member from its set. The removal cancels only
    /// the additions that this replica has seen. The returned state is also the change to replicate.
    #[must_use]
    pub fn remove(&self) -> Self {
        let mut removed = self.clone();
        let clock = self.crdt.contains(&()).rm_clock;
        removed.crdt.apply(orswot::Op::Rm { clock, members: vec![()] });
        removed
    }

    /// Returns whether the member is in the set, which means that at least one addition has not been removed.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.crdt.contains(&()).val
    }

    /// Returns whether the write `dot`, which changed the session's owner, added or removed this member.
    pub(crate) fn was_changed_by(&self, dot: Dot) -> bool {
        self.crdt.clock().get(&dot.origin) == dot.seq
    }

    /// Merges another replica's state of this set member. If the member was added and removed concurrently,
    /// it stays in the set.
    pub fn merge(&mut self, other: Self) {
        if crate::injected_bug!(RemovalBeatsUnseenAdd) && !other.is_present() {
            *self = self.remove();
        }
        self.crdt.merge(other.crdt);
    }

    /// Returns two version vectors: all writes that added this member to the set, and the additions that no
    /// removal has undone.
    pub(crate) fn all_and_unremoved_add_vectors(&self) -> (VersionVector, VersionVector) {
        let read = self.crdt.contains(&());
        (read.add_clock, read.rm_clock)
    }

    /// Records that the write with the ID `dot` added this member to its set. `is_active` is false if a later
    /// write has already undone that addition.
    pub(crate) fn record_member_addition(&mut self, dot: Dot, is_active: bool) {
        // An `Add` without members advances only the clock, which is how an ORSWOT represents a removed
        // addition.
        let members = if is_active { vec![()] } else { Vec::new() };
        self.crdt.apply(orswot::Op::Add { dot: dot.into(), members });
    }
}

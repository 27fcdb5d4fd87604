//! Replaces the set by one with the same members, which ends all unfinished commits and their locks (`crate::commit`).

use sojourn_model::session::ReplicaId;

use super::{InSyncMachine, InSyncSet, Nodes};

/// What this node's set may do, as far as its size is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Standing {
    Majority,
    /// The set may serve although it is no majority.
    Minority,
    /// This node is no member, or the set may not serve.
    Inactive,
}

/// The placement and the claims, which together determine the owner of each partition.
pub(super) type Owners = (u64, Vec<ReplicaId>);

/// The reasons to renew the current set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Renewal {
    /// The owners when this node first prepared a commit.
    pub(super) pinned_owners: Option<Owners>,
    /// The number that a requested set must exceed.
    pub(super) requested_above: Option<u64>,
}

impl InSyncMachine {
    pub(crate) fn set(&self) -> &InSyncSet {
        &self.set
    }

    pub(crate) fn standing(&self) -> Standing {
        match self.is_member(self.me) {
            true if self.has_majority() => Standing::Majority,
            true if self.may_minority_serve() => Standing::Minority,
            _ => Standing::Inactive,
        }
    }

    /// Returns whether this node's partitions can move to another owner only under a new set.
    pub(crate) fn are_owners_pinned(&self) -> bool {
        self.renewal.pinned_owners.is_some()
    }

    pub(super) fn pin_owners(&mut self) {
        if self.is_member(self.me) && !self.are_owners_pinned() {
            self.renewal.pinned_owners = Some(self.owners());
        }
    }

    /// Call this before reporting the set. A successor needs a later grant from this node, which the report precedes.
    pub(super) fn renew_set_if_needed(&mut self) {
        if self.renewal.pinned_owners.as_ref().is_some_and(|pinned| *pinned != self.owners()) {
            // The region may have evicted a node that has lost contact, and this must not undo that.
            let is_in_contact = self.now < self.in_sync_until;
            let evicted = if is_in_contact { Nodes::new() } else { Nodes::from([self.me]) };
            self.propose(&self.set.members - &evicted);
        } else if let Some(above) = self.renewal.requested_above.filter(|_| self.has_leases()) {
            self.propose_above(above, self.set.members.clone());
        }
    }

    fn owners(&self) -> Owners {
        (self.roster.placement_hash, self.claiming_members())
    }
}

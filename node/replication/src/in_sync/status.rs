//! Describes the in-sync set for operators, and for the nodes that it excludes.

use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::{ExcludedNode, InSyncState, InSyncStatus};

use super::selection::Complaints;
use super::{InSyncMachine, NodeFault, Nodes};

impl InSyncMachine {
    pub(crate) fn status(&self) -> InSyncStatus {
        let complaints = self.complaints();
        let describe = |id: &ReplicaId| ExcludedNode {
            replica_id: id.0.into(),
            fault: self.fault_of(*id, &complaints).into(),
        };
        InSyncStatus {
            number: self.set.number,
            member_replica_ids: self.set.members.iter().map(|id| id.0.into()).collect(),
            excluded: self.roster.nodes.difference(&self.set.members).map(describe).collect(),
            state: self.state().into(),
            evictions_total: self.evictions,
            lacks_current_replicas: !self.unavailable_groups().is_empty(),
        }
    }

    /// Returns the nodes that this node's majority is serving without.
    pub(crate) fn nodes_excluded_by_majority(&self) -> Nodes {
        match self.has_majority() && self.now < self.leased_until() {
            true => &self.roster.nodes - &self.set.members,
            false => Nodes::new(),
        }
    }

    /// Compares only the sets that have served, because concurrent proposals replace each other without a fault.
    pub(super) fn count_evictions(&mut self) {
        if !self.is_member(self.me) {
            let has_served = !std::mem::take(&mut self.served_with).is_empty();
            self.evictions += u64::from(has_served && self.local_fault != Some(NodeFault::Stopped));
        } else if self.served_with != self.set.members && self.now < self.leased_until() {
            let absent =
                self.served_with.difference(&self.set.members).filter_map(|id| self.neighbors.get(id));
            self.evictions +=
                absent.filter(|node| node.admitted_fault != Some(NodeFault::Stopped)).count() as u64;
            self.served_with.clone_from(&self.set.members);
        }
    }

    fn state(&self) -> InSyncState {
        let is_member = self.is_member(self.me);
        if is_member && self.now < self.in_sync_until {
            if self.has_majority() { InSyncState::Member } else { InSyncState::ServingAsMinority }
        } else if self.roster.awaits_first_partitions
            || self.now < self.majority_elsewhere_until
            || !is_member && (self.knows_of_majority() || self.may_minority_serve())
        {
            InSyncState::Excluded
        } else {
            InSyncState::NoMajority
        }
    }

    /// Prefers the fault that a node reports about itself, because the others see only its effects.
    fn fault_of(&self, id: ReplicaId, complaints: &Complaints) -> NodeFault {
        let admitted =
            self.neighbors.get(&id).map_or(self.fault_to_admit(), |neighbor| neighbor.admitted_fault);
        let admitted =
            admitted.filter(|fault| !matches!(fault, NodeFault::Unspecified | NodeFault::OutOfSync));
        let is_party = |other: ReplicaId| {
            other == id || other == self.me && self.set.members.is_empty() || self.is_member(other)
        };
        let observed = complaints.0.iter().filter(|complaint| {
            complaint.about == id && is_party(complaint.by)
                || complaint.by == id && self.is_member(complaint.about)
        });
        let observed =
            observed.map(|complaint| complaint.fault).filter(|fault| *fault != NodeFault::Unspecified);
        admitted.or(observed.min()).unwrap_or_default()
    }
}

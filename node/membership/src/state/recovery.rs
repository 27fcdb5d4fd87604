//! Computes the cluster state that follows a recovery from a lost majority.
//!
//! One surviving node makes itself the only voter, and continues from the state that it knows (see
//! `membership/recovery`). The lost nodes may have committed changes that no survivor received. Replica IDs,
//! layout versions and epochs must never repeat or decrease, so each skips past any value that the lost nodes
//! could have used.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use sojourn_model::session::ReplicaId;

use super::ClusterState;
use crate::{Change, ChangeOutcome, NodeState, REPLICA_ID_MAX, Refusal};

/// The number of low bits in an epoch that count log entries. The higher bits contain the recovery
/// generation.
const START_OF_LINEAGE_BITS: u32 = 28;

/// The number of low bits in a recovery generation that contain the ID of the node that ran the recovery.
const REPLICA_BITS: u32 = 15;

/// The number of replica IDs that a recovery skips, because the lost nodes may have assigned them.
const IDS_SKIPPED: u16 = 256;

/// The number of layout versions that a recovery skips, because the lost nodes may have used them.
const LAYOUTS_SKIPPED: u64 = 1 << 20;

/// Identifies the latest majority recovery of a membership: the number of recoveries so far, and the node
/// that ran the last one.
///
/// When two memberships of the same cluster meet, the higher generation wins and the nodes of the other
/// membership stop. One cluster therefore remains even if a majority that was declared lost returns, or if
/// both sides of a network partition run a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lineage(u64);

impl Lineage {
    /// Returns the recovery generation that `epoch` belongs to.
    #[must_use]
    pub fn of_epoch(epoch: u64) -> Self {
        Self(epoch >> START_OF_LINEAGE_BITS)
    }

    /// Returns the generation that results when `replica` runs a recovery.
    fn next(self, replica: ReplicaId) -> Self {
        Self((((self.0 >> REPLICA_BITS) + 1) << REPLICA_BITS) | u64::from(replica.0))
    }

    /// Returns the first epoch of this generation, which is higher than every epoch of an earlier generation.
    fn first_epoch(self) -> u64 {
        self.0 << START_OF_LINEAGE_BITS
    }
}

impl ClusterState {
    /// Returns the state after `survivor` has run a majority recovery that permanently removes the `lost`
    /// nodes.
    ///
    /// # Errors
    /// Fails if one of the nodes is not a member.
    pub fn recovered(mut self, own: ReplicaId, lost: &BTreeSet<ReplicaId>) -> Result<Self, Refusal> {
        let is_left = |replica: &ReplicaId| !lost.contains(replica);
        let mut active = self.nodes.values().filter(|node| node.state == NodeState::Active);
        // The last active node cannot be removed, so activate the survivor first. `Activate` handles a
        // joining survivor, and `SetState` a draining one.
        if !active.any(|node| is_left(&node.replica)) {
            self = self.made(&Change::Activate { replica: own })?;
            self = self.made(&Change::SetState { replica: own, state: NodeState::Active })?;
        }
        for replica in lost {
            self = self.made(&Change::SetState { replica: *replica, state: NodeState::Removed })?;
        }
        self.last_replica_id.0 = self.last_replica_id.0.saturating_add(IDS_SKIPPED).min(REPLICA_ID_MAX);
        self.layout_version += LAYOUTS_SKIPPED;
        if let Some(serving) = &mut self.serving {
            serving.version += LAYOUTS_SKIPPED;
        }
        self.epoch = Lineage::of_epoch(self.epoch).next(own).first_epoch();
        Ok(self)
    }

    fn made(self, change: &Change) -> Result<Self, Refusal> {
        match self.apply(change) {
            (_, ChangeOutcome::Refused(refusal)) => Err(refusal),
            (state, _) => Ok(state),
        }
    }
}

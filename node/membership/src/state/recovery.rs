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
const EPOCH_COUNTER_BITS: u32 = 28;

/// The number of low bits in a recovery generation that contain the ID of the node that ran the recovery.
const REPLICA_ID_BITS: u32 = 15;

/// The number of replica IDs that a recovery skips, because the lost nodes may have assigned them.
const SKIPPED_REPLICA_IDS: u16 = 256;

/// The number of layout versions that a recovery skips, because the lost nodes may have used them.
const SKIPPED_LAYOUT_VERSIONS: u64 = 1 << 20;

/// Identifies the latest majority recovery of a membership: the number of recoveries so far, and the node
/// that ran the last one.
///
/// When two memberships of the same cluster meet, the higher generation wins and the nodes of the other
/// membership stop. One cluster therefore remains even if a majority that was declared lost returns, or if
/// both sides of a network partition run a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecoveryGeneration(u64);

impl RecoveryGeneration {
    /// Returns the recovery generation that `epoch` belongs to.
    #[must_use]
    pub fn of_epoch(epoch: u64) -> Self {
        Self(epoch >> EPOCH_COUNTER_BITS)
    }

    /// Returns the generation that results when `replica` runs a recovery.
    fn after_recovery_by(self, replica: ReplicaId) -> Self {
        Self((((self.0 >> REPLICA_ID_BITS) + 1) << REPLICA_ID_BITS) | u64::from(replica.0))
    }

    /// Returns the first epoch of this generation, which is higher than every epoch of an earlier generation.
    fn first_epoch(self) -> u64 {
        self.0 << EPOCH_COUNTER_BITS
    }
}

impl ClusterState {
    /// Returns the state after `survivor` has run a majority recovery that permanently removes the `lost`
    /// nodes.
    ///
    /// # Errors
    /// Fails if one of the nodes is not a member.
    pub fn recover_majority(
        mut self,
        survivor: ReplicaId,
        lost: &BTreeSet<ReplicaId>,
    ) -> Result<Self, Refusal> {
        let has_survived = |replica: &ReplicaId| !lost.contains(replica);
        let mut active = self.nodes.values().filter(|node| node.state == NodeState::Active);
        // The last active node cannot be removed, so activate the survivor first. `Activate` handles a
        // joining survivor, and `SetState` a draining one.
        if !active.any(|node| has_survived(&node.replica)) {
            self = self.apply_or_fail(&Change::Activate { replica: survivor })?;
            self = self.apply_or_fail(&Change::SetState { replica: survivor, state: NodeState::Active })?;
        }
        for replica in lost {
            self = self.apply_or_fail(&Change::SetState { replica: *replica, state: NodeState::Removed })?;
        }
        self.last_replica_id.0 =
            self.last_replica_id.0.saturating_add(SKIPPED_REPLICA_IDS).min(REPLICA_ID_MAX);
        self.layout_version += SKIPPED_LAYOUT_VERSIONS;
        if let Some(serving) = &mut self.serving {
            serving.version += SKIPPED_LAYOUT_VERSIONS;
        }
        self.epoch = RecoveryGeneration::of_epoch(self.epoch).after_recovery_by(survivor).first_epoch();
        Ok(self)
    }

    fn apply_or_fail(self, change: &Change) -> Result<Self, Refusal> {
        match self.apply(change) {
            (_, ChangeOutcome::Refused(refusal)) => Err(refusal),
            (state, _) => Ok(state),
        }
    }
}

// Deprecated. A type alias cannot stand in for a trait or a constructor.
#[doc(hidden)]
pub use self::RecoveryGeneration as Lineage;

impl ClusterState {
    #[deprecated(note = "renamed to `recover_majority`")]
    #[doc(hidden)]
    pub fn recovered(self, survivor: ReplicaId, lost: &BTreeSet<ReplicaId>) -> Result<Self, Refusal> {
        self.recover_majority(survivor, lost)
    }
}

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
use crate::{ChangeOutcome, ChangeRejection, MembershipChange, NodeState, REPLICA_ID_MAX};

/// How many low bits of the 64-bit membership version (the epoch) count Raft log entries. The high bits store
/// the `RecoveryGeneration`, which increases each time the cluster is recovered from the loss of its Raft
/// majority.
const RAFT_LOG_INDEX_BITS_IN_EPOCH: u32 = 28;

/// The number of low bits in a `RecoveryGeneration` that contain the replica ID of the node that ran the
/// recovery. The remaining high bits count the recoveries.
const REPLICA_ID_BIT_COUNT: u32 = 15;

/// The number of replica IDs that are skipped after a recovery from a lost Raft majority. The lost voters may
/// have assigned these IDs without this node's knowledge, and an ID must never be reused.
const REPLICA_IDS_SKIPPED_BY_RECOVERY: u16 = 256;

/// The amount by which the version of the partition assignment (layout) jumps after a recovery from a lost
/// Raft majority. The lost voters may have used the skipped versions without this node's knowledge.
const LAYOUT_VERSIONS_SKIPPED_BY_RECOVERY: u64 = 1 << 20;

/// A counter that increases whenever an operator recovers the cluster after it has lost its Raft majority. It
/// combines the number of recoveries so far with the replica ID of the node that ran the last one, as a
/// tiebreaker.
///
/// A recovery can split the cluster into two groups with different memberships. This happens if the voters
/// that were declared lost return, or if both sides of a network partition run a recovery. When the groups
/// reconnect, the group with the higher value continues, and the nodes of the other group stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecoveryGeneration(u64);

impl RecoveryGeneration {
    /// Extracts the recovery generation from the high bits of `epoch`, the membership's version number. The
    /// generation increases each time the cluster recovers from losing its Raft majority.
    #[must_use]
    pub fn from_epoch(epoch: u64) -> Self {
        Self(epoch >> RAFT_LOG_INDEX_BITS_IN_EPOCH)
    }

    /// Returns the generation number for the next recovery from a lost Raft majority. The number includes
    /// `replica`, the ID of the node that performs the recovery.
    fn next_generation(self, replica: ReplicaId) -> Self {
        Self((((self.0 >> REPLICA_ID_BIT_COUNT) + 1) << REPLICA_ID_BIT_COUNT) | u64::from(replica.0))
    }

    /// Returns the first membership version (epoch) to use after this recovery from a lost Raft majority. It
    /// is higher than every version from before the recovery.
    fn first_membership_epoch(self) -> u64 {
        self.0 << RAFT_LOG_INDEX_BITS_IN_EPOCH
    }
}

impl ClusterState {
    /// Returns the cluster state after the node `survivor` has recovered the cluster from the loss of its
    /// Raft majority. The `lost` nodes are permanently removed.
    ///
    /// # Errors
    /// Fails if one of the nodes is not a member.
    pub fn recover_from_lost_majority(
        mut self,
        survivor: ReplicaId,
        lost: &BTreeSet<ReplicaId>,
    ) -> Result<Self, ChangeRejection> {
        let has_survived = |replica: &ReplicaId| !lost.contains(replica);
        let mut active = self.nodes.values().filter(|node| node.state == NodeState::Active);
        // The last active node cannot be removed, so activate the survivor first. `Activate` handles a
        // joining survivor, and `SetState` a draining one.
        if !active.any(|node| has_survived(&node.replica)) {
            self = self.try_apply_change(&MembershipChange::Activate { replica: survivor })?;
            self = self.try_apply_change(&MembershipChange::SetState {
                replica: survivor,
                state: NodeState::Active,
            })?;
        }
        for replica in lost {
            self = self.try_apply_change(&MembershipChange::SetState {
                replica: *replica,
                state: NodeState::Removed,
            })?;
        }
        self.last_replica_id.0 =
            self.last_replica_id.0.saturating_add(REPLICA_IDS_SKIPPED_BY_RECOVERY).min(REPLICA_ID_MAX);
        self.layout_version += LAYOUT_VERSIONS_SKIPPED_BY_RECOVERY;
        if let Some(serving) = &mut self.serving {
            serving.version += LAYOUT_VERSIONS_SKIPPED_BY_RECOVERY;
        }
        self.epoch =
            RecoveryGeneration::from_epoch(self.epoch).next_generation(survivor).first_membership_epoch();
        Ok(self)
    }

    fn try_apply_change(self, change: &MembershipChange) -> Result<Self, ChangeRejection> {
        match self.apply(change) {
            (_, ChangeOutcome::Refused(refusal)) => Err(refusal),
            (state, _) => Ok(state),
        }
    }
}

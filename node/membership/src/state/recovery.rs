//! PURE. Going on where most voters are lost for good.
//!
//! One of the nodes that are left makes itself the only voter and goes on from what it knows
//! (`membership/recovery`). What lost nodes had agreed on and no node that is left has heard of is unknown, so
//! whatever must never come twice or go back continues beyond all that they can have given out.

use std::collections::BTreeSet;

use sojourn_model::session::ReplicaId;

use super::ClusterState;
use crate::{Change, ChangeOutcome, NodeState, REPLICA_ID_MAX, Refusal};

/// How many bits of an epoch count changes; those above tell which recovery they came after.
const START_OF_LINEAGE_BITS: u32 = 28;

/// How many bits of a lineage name the node that recovered.
const REPLICA_BITS: u32 = 15;

/// Replica ids that lost nodes may have allotted last.
const IDS_SKIPPED: u16 = 256;

/// Versions of layouts that lost nodes may have reached.
const LAYOUTS_SKIPPED: u64 = 1 << 20;

/// After which recovery of a lost majority a membership was agreed on, and by whom that was made.
///
/// Of two that come from one cluster the greater holds and the other one's nodes give way. So even if
/// a majority that was taken for lost comes back, or both sides of a cut recover, one cluster is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lineage(u64);

impl Lineage {
    /// The one that an epoch belongs to.
    #[must_use]
    pub fn of_epoch(epoch: u64) -> Self {
        Self(epoch >> START_OF_LINEAGE_BITS)
    }

    /// What follows once `replica` has recovered.
    fn next(self, replica: ReplicaId) -> Self {
        Self((((self.0 >> REPLICA_BITS) + 1) << REPLICA_BITS) | u64::from(replica.0))
    }

    /// Its first epoch; greater than each of an earlier lineage.
    fn first_epoch(self) -> u64 {
        self.0 << START_OF_LINEAGE_BITS
    }
}

impl ClusterState {
    /// The state from which `own` goes on without `lost` nodes, which are removed for ever.
    ///
    /// # Errors
    /// One of the nodes is not a member.
    pub fn recovered(mut self, own: ReplicaId, lost: &BTreeSet<ReplicaId>) -> Result<Self, Refusal> {
        let is_left = |replica: &ReplicaId| !lost.contains(replica);
        let mut active = self.nodes.values().filter(|node| node.state == NodeState::Active);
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

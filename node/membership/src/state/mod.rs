//! The replicated cluster state, and the rules for applying changes to it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sojourn_model::placement::{Layout, LayoutNode};
use sojourn_model::session::ReplicaId;

use super::{
    ChangeOutcome, ChangeRejection, JoinCandidate, Membership, MembershipChange, NODE_WEIGHT_MAX, Node,
    NodeState, REPLICA_ID_MAX,
};

mod recovery;
mod transition;

pub use recovery::RecoveryGeneration;
pub use transition::PreRebalanceLayout;

/// The maximum length in bytes of a node name, region, zone, address or cluster ID.
const NAME_OR_ADDRESS_BYTES_MAX: usize = 255;

/// The cluster state that Raft replicates: the list of nodes, and the settings from which each node computes
/// the assignment of partitions to nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// The ID of the cluster. It is empty until the cluster is bootstrapped.
    pub cluster_id: String,
    /// The version of this state, which is the Raft log index of the last entry that was applied to it.
    pub epoch: u64,
    /// The most recently assigned replica ID. It only increases, so IDs are never reused.
    pub last_replica_id: ReplicaId,
    /// All nodes that have ever joined, including removed nodes.
    pub nodes: BTreeMap<ReplicaId, Node>,
    /// The version of the newest assignment of partitions to nodes (the layout). It increases when the active
    /// nodes or their weights or zones change, and when a node that still serves partitions is removed.
    pub layout_version: u64,
    /// The old assignment of partitions to nodes, which is used for requests until rebalancing completes.
    /// `None` if no rebalancing is in progress.
    #[serde(default)]
    pub serving: Option<PreRebalanceLayout>,
    /// The number of partitions (shards), which is fixed when the cluster is bootstrapped.
    pub partition_count: u32,
    /// The number of replicas of each partition in each region.
    pub replicas_per_region: u32,
}

impl ClusterState {
    /// Reconstructs the cluster state from the membership snapshot `view`. If a rebalancing is in progress,
    /// the result treats it as finished, because `view` lacks the data needed to rebuild the old partition
    /// assignment.
    #[must_use]
    pub fn from_view(view: &Membership) -> Self {
        Self {
            cluster_id: view.cluster_id.clone(),
            epoch: view.epoch,
            last_replica_id: view.nodes.keys().next_back().copied().unwrap_or_default(),
            nodes: view.nodes.clone(),
            layout_version: view.layout.newest_version(),
            serving: None,
            partition_count: view.layout.partition_count,
            replicas_per_region: view.layout.replicas_per_region,
        }
    }

    /// Returns whether the cluster has been bootstrapped.
    #[must_use]
    pub fn is_bootstrapped(&self) -> bool {
        !self.cluster_id.is_empty()
    }

    /// Computes the assignment of partitions to nodes that currently serves requests. During rebalancing, the
    /// result also contains the assignment that will replace it.
    #[must_use]
    pub fn layout(&self) -> Layout {
        let newest = self.newest_layout();
        let Some(serving) = &self.serving else { return newest };
        let mut layout = self.compute_layout(serving.version, &serving.nodes);
        layout.remove_nodes_from_replica_lists(|replica| self.is_removed_or_unknown(replica));
        let mut layout = layout.with_next_layout(newest);
        if let Some(next) = &mut layout.next {
            next.unsynced.retain(|replica| !serving.synced.contains(replica));
        }
        layout
    }

    /// Computes the assignment of partitions to the currently active nodes. During rebalancing, this is the
    /// target assignment, which does not serve requests yet.
    #[must_use]
    pub fn newest_layout(&self) -> Layout {
        self.compute_layout(self.layout_version, &active_nodes_for_placement(&self.nodes))
    }

    /// Applies a membership change, and returns the new state and the outcome. A rejected change leaves the
    /// state unchanged.
    #[must_use]
    pub fn apply(mut self, change: &MembershipChange) -> (Self, ChangeOutcome) {
        let active_before = active_nodes_for_placement(&self.nodes);
        let removed_before = self.removed_nodes_in_old_layout();
        let outcome = self.try_apply(change).unwrap_or_else(ChangeOutcome::Refused);
        let is_placement_changed = active_nodes_for_placement(&self.nodes) != active_before;
        // Removing a draining node does not change the active nodes, but the serving layout must still stop
        // using that node.
        if is_placement_changed || self.removed_nodes_in_old_layout() != removed_before {
            self.begin_rebalancing(active_before);
        }
        // Check after every change, because a rebalancing in which no node has to sync completes immediately.
        self.finish_rebalancing_if_synced();
        (self, outcome)
    }

    fn try_apply(&mut self, change: &MembershipChange) -> Result<ChangeOutcome, ChangeRejection> {
        if let MembershipChange::Found { cluster_id, partition_count, replicas_per_region, node } = change {
            return self.bootstrap(cluster_id, *partition_count, *replicas_per_region, node);
        }
        if !self.is_bootstrapped() {
            return Err(ChangeRejection::NotFounded);
        }
        match change {
            MembershipChange::Found { .. } => {
                Err(ChangeRejection::AlreadyFounded { cluster_id: self.cluster_id.clone() })
            }
            MembershipChange::Join(candidate) => self.admit_node(candidate, NodeState::Joining),
            MembershipChange::Activate { replica } => self.activate_node(*replica),
            MembershipChange::SetAddress { replica, address, weight } => {
                self.set_address_and_weight(*replica, address, *weight)
            }
            MembershipChange::SetState { replica, state } => self.set_node_state(*replica, *state),
            MembershipChange::Synced { replica, layout_version } => {
                self.record_partition_sync_complete(*replica, *layout_version)
            }
        }
    }

    fn bootstrap(
        &mut self,
        cluster_id: &str,
        partition_count: u32,
        replicas_per_region: u32,
        node: &JoinCandidate,
    ) -> Result<ChangeOutcome, ChangeRejection> {
        if self.is_bootstrapped() {
            // The same bootstrap request succeeds again, so that retries are safe.
            let is_repeat = self.cluster_id == cluster_id
                && self.nodes.get(&ReplicaId(1)).is_some_and(|first| first.store_id == node.store_id);
            return match is_repeat {
                true => Ok(ChangeOutcome::Joined { replica: ReplicaId(1) }),
                false => Err(ChangeRejection::AlreadyFounded { cluster_id: self.cluster_id.clone() }),
            };
        }
        check_text_length("cluster_id", cluster_id)?;
        // The join can still be rejected, so it must come before any other field is changed.
        let outcome = self.admit_node(node, NodeState::Active)?;
        cluster_id.clone_into(&mut self.cluster_id);
        self.partition_count = partition_count;
        self.replicas_per_region = replicas_per_region;
        Ok(outcome)
    }

    fn admit_node(
        &mut self,
        candidate: &JoinCandidate,
        state: NodeState,
    ) -> Result<ChangeOutcome, ChangeRejection> {
        validate_join_candidate(candidate)?;
        // A known store ID means that a member is retrying its join or has restarted.
        if let Some(known) = self.nodes.values_mut().find(|node| node.store_id == candidate.store_id) {
            return update_rejoining_node(known, candidate);
        }
        if let Some(holder) = self.find_member_by_name(&candidate.name)
            && !sojourn_model::injected_bug!(WipedNodeIsLetIn)
        {
            return Err(ChangeRejection::NameTaken { name: candidate.name.clone(), replica: holder });
        }
        if sojourn_model::injected_bug!(IdsByCount) {
            let living = self.nodes.values().filter(|node| node.state != NodeState::Removed).count();
            self.last_replica_id.0 = u16::try_from(living).unwrap_or(u16::MAX);
        }
        let id = self.last_replica_id.0.checked_add(1);
        let id = id.filter(|id| *id <= REPLICA_ID_MAX).ok_or(ChangeRejection::IdsExhausted)?;
        let replica = ReplicaId(id);
        self.last_replica_id = replica;
        self.nodes.insert(replica, node_from_candidate(replica, candidate, state));
        Ok(ChangeOutcome::Joined { replica })
    }

    /// Returns the current member that has this name. A removed node's name can be reused, so removed nodes
    /// are ignored.
    fn find_member_by_name(&self, name: &str) -> Option<ReplicaId> {
        let mut holders = self.nodes.values().filter(|node| node.state != NodeState::Removed);
        holders.find(|node| node.name == name).map(|node| node.replica)
    }

    fn activate_node(&mut self, replica: ReplicaId) -> Result<ChangeOutcome, ChangeRejection> {
        let node = self.member_mut(replica)?;
        if node.state == NodeState::Joining {
            node.state = NodeState::Active;
        }
        Ok(ChangeOutcome::Done)
    }

    fn set_address_and_weight(
        &mut self,
        replica: ReplicaId,
        address: &str,
        weight: u32,
    ) -> Result<ChangeOutcome, ChangeRejection> {
        check_text_length("address", address)?;
        check_weight(weight)?;
        let node = self.member_mut(replica)?;
        address.clone_into(&mut node.address);
        node.weight = weight;
        Ok(ChangeOutcome::Done)
    }

    fn set_node_state(
        &mut self,
        replica: ReplicaId,
        to: NodeState,
    ) -> Result<ChangeOutcome, ChangeRejection> {
        let active = self.nodes.values().filter(|node| node.state == NodeState::Active).count();
        let from = self.nodes.get(&replica).ok_or(ChangeRejection::UnknownReplica { replica })?.state;
        let allowed = match (from, to) {
            _ if from == to => return Ok(ChangeOutcome::Done),
            (NodeState::Removed, _) => return Err(ChangeRejection::Removed { replica }),
            (_, NodeState::Removed) | (NodeState::Active, NodeState::Draining) => true,
            (NodeState::Draining, NodeState::Active) => true,
            _ => false,
        };
        if !allowed {
            return Err(ChangeRejection::NotAllowed { replica, from, to });
        }
        if from == NodeState::Active && active == 1 {
            return Err(ChangeRejection::LastActive { replica });
        }
        self.member_mut(replica)?.state = to;
        Ok(ChangeOutcome::Done)
    }

    /// Returns the node with this replica ID. Fails if the node is unknown or was removed.
    fn member_mut(&mut self, replica: ReplicaId) -> Result<&mut Node, ChangeRejection> {
        let node = self.nodes.get_mut(&replica).ok_or(ChangeRejection::UnknownReplica { replica })?;
        if node.state == NodeState::Removed { Err(ChangeRejection::Removed { replica }) } else { Ok(node) }
    }
}

/// Handles a join request from a node that is already a member, such as after a restart. Updates the node's
/// address, weight and availability zone. Fails if the node was removed, or if its name or region has
/// changed.
fn update_rejoining_node(
    known: &mut Node,
    candidate: &JoinCandidate,
) -> Result<ChangeOutcome, ChangeRejection> {
    let replica = known.replica;
    if sojourn_model::injected_bug!(RemovedNodeIsLetIn) && known.state == NodeState::Removed {
        known.state = NodeState::Joining;
    }
    if known.state == NodeState::Removed {
        return Err(ChangeRejection::Removed { replica });
    }
    if known.name != candidate.name || known.region != candidate.region {
        let name = known.name.clone();
        let region = known.region.clone();
        return Err(ChangeRejection::DiskTaken { replica, name, region });
    }
    known.address.clone_from(&candidate.address);
    known.weight = candidate.weight;
    known.zone.clone_from(&candidate.zone);
    Ok(ChangeOutcome::Joined { replica })
}

fn node_from_candidate(replica: ReplicaId, candidate: &JoinCandidate, state: NodeState) -> Node {
    Node {
        replica,
        name: candidate.name.clone(),
        region: candidate.region.clone(),
        address: candidate.address.clone(),
        weight: candidate.weight,
        zone: candidate.zone.clone(),
        state,
        store_id: candidate.store_id.clone(),
    }
}

fn active_nodes_for_placement(nodes: &BTreeMap<ReplicaId, Node>) -> Vec<LayoutNode> {
    let active = nodes.values().filter(|node| node.state == NodeState::Active);
    let to_layout_node = |node: &Node| LayoutNode {
        replica: node.replica,
        region: node.region.clone(),
        weight: node.weight,
        zone: node.zone.clone(),
    };
    active.map(to_layout_node).collect()
}

fn validate_join_candidate(candidate: &JoinCandidate) -> Result<(), ChangeRejection> {
    check_text_length("name", &candidate.name)?;
    check_text_length("region", &candidate.region)?;
    check_text_length("address", &candidate.address)?;
    check_text_length("store_id", &candidate.store_id)?;
    if !candidate.zone.is_empty() {
        check_text_length("zone", &candidate.zone)?;
    }
    check_weight(candidate.weight)
}

fn check_text_length(field_name: &str, text: &str) -> Result<(), ChangeRejection> {
    let rule = || ChangeRejection::Invalid {
        what: field_name.to_owned(),
        rule: "must be 1 to 255 bytes long".to_owned(),
    };
    if (1..=NAME_OR_ADDRESS_BYTES_MAX).contains(&text.len()) { Ok(()) } else { Err(rule()) }
}

fn check_weight(weight: u32) -> Result<(), ChangeRejection> {
    let rule =
        || ChangeRejection::Invalid { what: "weight".to_owned(), rule: "must be 1 to 1000".to_owned() };
    if (1..=NODE_WEIGHT_MAX).contains(&weight) { Ok(()) } else { Err(rule()) }
}

#[cfg(test)]
mod tests;

//! Membership faults: adding, removing and replacing nodes, and losing a whole region.

use std::sync::Arc;

use sojourn_node::membership::{MembershipChange, NodeState as MemberState};
use sojourn_node::session::ReplicaId;
use sojourn_node::store::{Crash, SimDisk};

use super::super::node::SimNode;
use super::super::world::{ClusterKeyChoice, SimulatedWorld};
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use crate::internal::plan::{Fault, NodeId};
use crate::internal::record::{DiskLoss, NodeState, RunEvent};
use crate::run_error::SimulationAborted;

/// How long a draining node has to move its partitions to other nodes before it is removed from the cluster.
const DRAIN_DURATION_US: u64 = 4_000_000;
/// How long a removed node may take to exit.
const REMOVED_NODE_EXIT_TIMEOUT_US: u64 = 10_000_000;

pub(super) fn inject_membership_fault(
    world: &mut SimulatedWorld,
    _fault_index: usize,
    fault: &Fault,
) -> Result<MaybeActiveFault, SimulationAborted> {
    Ok(match fault {
        Fault::AddNode { region } => {
            let region = usize::from(*region);
            if region >= world.plan.shape.regions.len() {
                return Ok(None);
            }
            let added = add_empty_node(world, region)?;
            Some(Box::new(AddNodesFault { added_nodes: vec![added] }))
        }
        Fault::RemoveNode { node } => {
            NodeRemoval::start(world, *node).map(|removal| -> Box<dyn ActiveFault> {
                Box::new(RemoveNodeFault { removal, is_node_removed: false })
            })
        }
        Fault::ReplaceNode { node } => inject_node_replacement(world, *node),
        Fault::RegionLost { region } => inject_region_loss(world, usize::from(*region)),
        _ => None,
    })
}

/// Adds a node with an empty disk and a new name.
fn add_empty_node(world: &mut SimulatedWorld, region: usize) -> Result<NodeId, SimulationAborted> {
    let name = format!("{}-{}", world.region_name(region), world.nodes_in_region(region).len() + 1);
    let node = world.add_node(name, region, SimDisk::new(), ClusterKeyChoice::Correct)?;
    world.recorder.record(RunEvent::NodeAdded { node, region_index: region });
    Ok(node)
}

struct AddNodesFault {
    added_nodes: Vec<NodeId>,
}

impl ActiveFault for AddNodesFault {
    fn has_had_effect(&self, world: &SimulatedWorld) -> bool {
        self.added_nodes.iter().all(|id| world.node(*id).is_some_and(|node| node.state() == NodeState::Up))
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        Ok(if ending && self.has_had_effect(world) { FaultProgress::Finished } else { FaultProgress::Active })
    }
}

/// A node removal in progress. The node drains, is removed from the membership, and then exits.
pub(super) struct NodeRemoval {
    pub(super) node: Arc<SimNode>,
    replica: ReplicaId,
    step: RemovalStep,
}

enum RemovalStep {
    /// Waiting for the membership change that starts the drain. The value is the change's sequence number.
    AwaitingDrainCommit(u64),
    /// Waiting for the node to move its partitions to other nodes. The value is the time at which the wait
    /// ends, in microseconds.
    HandingOver(u64),
    /// Waiting for the membership change that removes the node. The value is the change's sequence number.
    AwaitingRemovalCommit(u64),
    /// Waiting for the removed node to exit. The value is the deadline, in microseconds.
    AwaitingExit(u64),
}

impl NodeRemoval {
    /// Starts removing a node from the cluster. Returns `None` if the node is not running, another fault has
    /// reserved it, or its region has no other ready node.
    pub(super) fn start(world: &mut SimulatedWorld, node: NodeId) -> Option<Self> {
        let (node, replica) = reserve_node_for_removal(world, node)?;
        let change = MembershipChange::SetState { replica, state: MemberState::Draining };
        let step = RemovalStep::AwaitingDrainCommit(world.shared_state.request_membership_change(change));
        Some(Self { node, replica, step })
    }

    /// Moves the removal to its next step if the current step is complete. Returns `true` once the node has
    /// been removed, and has either exited or missed its exit deadline.
    pub(super) fn advance(&mut self, world: &mut SimulatedWorld) -> bool {
        let now_us = world.now_us();
        let changes_completed = world.shared_state.progress.lock().completed_membership_change_count;
        match self.step {
            RemovalStep::AwaitingDrainCommit(change) if changes_completed >= change => {
                self.step = RemovalStep::HandingOver(now_us + DRAIN_DURATION_US)
            }
            RemovalStep::HandingOver(until_us) if now_us >= until_us => {
                let change =
                    MembershipChange::SetState { replica: self.replica, state: MemberState::Removed };
                self.step =
                    RemovalStep::AwaitingRemovalCommit(world.shared_state.request_membership_change(change));
            }
            RemovalStep::AwaitingRemovalCommit(change) if changes_completed >= change => {
                self.step = RemovalStep::AwaitingExit(now_us + REMOVED_NODE_EXIT_TIMEOUT_US)
            }
            RemovalStep::AwaitingExit(until_us) if now_us >= until_us || !self.node.is_running() => {
                return true;
            }
            _ => {}
        }
        false
    }
}

/// Reserves a running node for a fault that will remove it from the cluster, and returns the node and its
/// replica ID. Returns `None` unless the region has another node that is ready and is not reserved by a
/// fault.
pub(super) fn reserve_node_for_removal(
    world: &mut SimulatedWorld,
    node: NodeId,
) -> Option<(Arc<SimNode>, ReplicaId)> {
    let region = world.node(node)?.region_index;
    let others = world.nodes_in_region(region).into_iter().filter(|other| {
        other.id != node
            && other.state() == NodeState::Up
            && !world.nodes_in_use_by_active_faults.contains(&other.id)
    });
    if others.count() == 0 {
        return None;
    }
    let replica = replica_id_of_node(world, node)?;
    Some((world.reserve_node_for_fault(node)?, replica))
}

/// Returns the replica ID in a node's latest status report.
pub(super) fn replica_id_of_node(world: &SimulatedWorld, node: NodeId) -> Option<ReplicaId> {
    let replica = world.shared_state.progress.lock().status_reports_by_node.get(&node)?.replica_id;
    u16::try_from(replica).ok().filter(|replica| *replica > 0).map(ReplicaId)
}

struct RemoveNodeFault {
    removal: NodeRemoval,
    is_node_removed: bool,
}

impl ActiveFault for RemoveNodeFault {
    fn has_had_effect(&self, _: &SimulatedWorld) -> bool {
        self.is_node_removed
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        if !self.is_node_removed && self.removal.advance(world) {
            self.is_node_removed = true;
            let node = self.removal.node.clone();
            world.cut_power(&node, Crash::Clean);
            world.recorder.record(RunEvent::DiskDataLost { node: node.id, loss: DiskLoss::WholeDisk });
            node.set_state(NodeState::Removed);
            world.nodes_in_use_by_active_faults.remove(&node.id);
        }
        Ok(if ending && self.is_node_removed { FaultProgress::Finished } else { FaultProgress::Active })
    }
}

/// Wipes a node's disk and requests its removal. When the fault ends, the node rejoins under the same name.
fn inject_node_replacement(world: &mut SimulatedWorld, node: NodeId) -> MaybeActiveFault {
    let (node, replica) = reserve_node_for_removal(world, node)?;
    world.cut_power(&node, Crash::Clean);
    *node.disk.lock() = SimDisk::new();
    world.recorder.record(RunEvent::DiskDataLost { node: node.id, loss: DiskLoss::WholeDisk });
    let removal_sequence_number = world
        .shared_state
        .request_membership_change(MembershipChange::SetState { replica, state: MemberState::Removed });
    Some(Box::new(ReplaceNodeFault { node, removal_sequence_number, is_replacement_started: false }))
}

struct ReplaceNodeFault {
    node: Arc<SimNode>,
    /// The sequence number of the queued membership change that removes the wiped node's old replica ID from
    /// the cluster.
    removal_sequence_number: u64,
    is_replacement_started: bool,
}

impl ActiveFault for ReplaceNodeFault {
    fn has_had_effect(&self, _: &SimulatedWorld) -> bool {
        true
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        if self.is_replacement_started && self.node.state() == NodeState::Up {
            world.nodes_in_use_by_active_faults.remove(&self.node.id);
            return Ok(FaultProgress::Finished);
        }
        if ending
            && !self.is_replacement_started
            && world.shared_state.progress.lock().completed_membership_change_count
                >= self.removal_sequence_number
        {
            self.is_replacement_started = true;
            world.start_node(&self.node);
        }
        Ok(FaultProgress::Active)
    }
}

/// Destroys all nodes and disks of a region. This requires at least three regions and a healthy cluster, so
/// that a majority of the voters survives.
fn inject_region_loss(world: &mut SimulatedWorld, region_index: usize) -> MaybeActiveFault {
    let lost_nodes: Vec<_> = world.nodes_in_region(region_index);
    let lost_nodes: Vec<_> =
        lost_nodes.into_iter().filter(|node| node.state() != NodeState::Removed).collect();
    let regions = world.plan.shape.regions.len();
    let others_up =
        world.member_nodes().iter().filter(|node| node.region_index != region_index).all(|node| {
            node.state() == NodeState::Up && !world.nodes_in_use_by_active_faults.contains(&node.id)
        });
    let is_region_intact = lost_nodes
        .iter()
        .all(|node| node.is_running() && !world.nodes_in_use_by_active_faults.contains(&node.id));
    if regions < 3 || lost_nodes.is_empty() || !is_region_intact || !others_up {
        return None;
    }
    let lost_replicas: Option<Vec<_>> =
        lost_nodes.iter().map(|node| replica_id_of_node(world, node.id)).collect();
    let lost_replicas = lost_replicas?;
    for node in &lost_nodes {
        world.nodes_in_use_by_active_faults.insert(node.id);
        world.cut_power(node, Crash::Clean);
        world.recorder.record(RunEvent::DiskDataLost { node: node.id, loss: DiskLoss::WholeDisk });
    }
    Some(Box::new(RegionLostFault {
        lost_nodes,
        lost_replicas,
        region_index,
        last_node_removal_request_id: None,
        joining_replacement_nodes: None,
    }))
}

/// A fault that destroys all nodes of a region. When the fault ends, the nodes are removed from the cluster
/// and replaced with empty nodes.
struct RegionLostFault {
    lost_nodes: Vec<Arc<SimNode>>,
    lost_replicas: Vec<ReplicaId>,
    region_index: usize,
    /// The sequence number of the last membership change that removes a lost node. It is `None` until the
    /// removals have been requested.
    last_node_removal_request_id: Option<u64>,
    joining_replacement_nodes: Option<AddNodesFault>,
}

impl ActiveFault for RegionLostFault {
    fn has_had_effect(&self, _: &SimulatedWorld) -> bool {
        true
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        if let Some(joining) = &mut self.joining_replacement_nodes {
            return joining.advance(world, ending);
        }
        if !ending {
            return Ok(FaultProgress::Active);
        }
        let Some(removal_sequence) = self.last_node_removal_request_id else {
            for replica in &self.lost_replicas {
                let change = MembershipChange::SetState { replica: *replica, state: MemberState::Removed };
                self.last_node_removal_request_id =
                    Some(world.shared_state.request_membership_change(change));
            }
            return Ok(FaultProgress::Active);
        };
        if world.shared_state.progress.lock().completed_membership_change_count >= removal_sequence {
            for node in &self.lost_nodes {
                node.set_state(NodeState::Removed);
                world.nodes_in_use_by_active_faults.remove(&node.id);
            }
            let added: Result<_, _> =
                self.lost_nodes.iter().map(|_| add_empty_node(world, self.region_index)).collect();
            self.joining_replacement_nodes = Some(AddNodesFault { added_nodes: added? });
        }
        Ok(FaultProgress::Active)
    }
}

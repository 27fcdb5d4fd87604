//! Membership faults: adding, removing and replacing nodes, and losing a whole region.

use std::sync::Arc;

use sojourn_node::membership::{Change, NodeState as MemberState};
use sojourn_node::session::ReplicaId;
use sojourn_node::store::{Crash, SimDisk};

use super::super::node::SimNode;
use super::super::world::{ClusterKeyChoice, World};
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use crate::plan::{Fault, NodeId};
use crate::record::{DiskLoss, NodeState, RunEvent};
use crate::run::RunError;

/// How long a node may hand over its partitions before it is removed from the cluster.
const DRAIN_US: u64 = 4_000_000;
/// How long a removed node may take to exit.
const EXIT_TIMEOUT_US: u64 = 10_000_000;

pub(super) fn inject(
    world: &mut World,
    _fault_index: usize,
    fault: &Fault,
) -> Result<MaybeActiveFault, RunError> {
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
                Box::new(RemoveNodeFault { removal, is_removed: false })
            })
        }
        Fault::ReplaceNode { node } => inject_node_replacement(world, *node),
        Fault::RegionLost { region } => inject_region_loss(world, usize::from(*region)),
        _ => None,
    })
}

/// Adds a node with an empty disk and a new name.
fn add_empty_node(world: &mut World, region: usize) -> Result<NodeId, RunError> {
    let name = format!("{}-{}", world.region_name(region), world.nodes_in_region(region).len() + 1);
    world.add_node(name, region, SimDisk::new(), ClusterKeyChoice::Correct)
}

struct AddNodesFault {
    added_nodes: Vec<NodeId>,
}

impl ActiveFault for AddNodesFault {
    fn has_had_effect(&self, world: &World) -> bool {
        self.added_nodes.iter().all(|id| world.node(*id).is_some_and(|node| node.state() == NodeState::Up))
    }

    fn tick(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError> {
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
    Drain(u64),
    /// Giving the node time to hand over its partitions. The value is the end of that period, in
    /// microseconds.
    Handover(u64),
    /// Waiting for the membership change that removes the node. The value is the change's sequence number.
    Removal(u64),
    /// Waiting for the removed node to exit. The value is the deadline, in microseconds.
    Exit(u64),
}

impl NodeRemoval {
    /// Starts removing a node from the cluster. Returns `None` if the node is not running, another fault has
    /// reserved it, or its region has no other ready node.
    pub(super) fn start(world: &mut World, node: NodeId) -> Option<Self> {
        let (node, replica) = claim_removable_node(world, node)?;
        let change = Change::SetState { replica, state: MemberState::Draining };
        let step = RemovalStep::Drain(world.blackboard.request_change(change));
        Some(Self { node, replica, step })
    }

    /// Moves the removal to its next step if the current step is complete. Returns `true` once the node has
    /// been removed, and has either exited or missed its exit deadline.
    pub(super) fn tick(&mut self, world: &mut World) -> bool {
        let now_us = world.now_us();
        let changes_completed = world.blackboard.state.lock().changes_completed;
        match self.step {
            RemovalStep::Drain(change) if changes_completed >= change => {
                self.step = RemovalStep::Handover(now_us + DRAIN_US)
            }
            RemovalStep::Handover(until_us) if now_us >= until_us => {
                let change = Change::SetState { replica: self.replica, state: MemberState::Removed };
                self.step = RemovalStep::Removal(world.blackboard.request_change(change));
            }
            RemovalStep::Removal(change) if changes_completed >= change => {
                self.step = RemovalStep::Exit(now_us + EXIT_TIMEOUT_US)
            }
            RemovalStep::Exit(until_us) if now_us >= until_us || !self.node.is_running() => {
                return true;
            }
            _ => {}
        }
        false
    }
}

/// Reserves a running node for a fault that will remove it, and returns the node and its replica ID. Returns
/// `None` unless the region has another ready node that no fault has reserved.
pub(super) fn claim_removable_node(world: &mut World, node: NodeId) -> Option<(Arc<SimNode>, ReplicaId)> {
    let region = world.node(node)?.region;
    let others = world.nodes_in_region(region).into_iter().filter(|other| {
        other.id != node && other.state() == NodeState::Up && !world.claimed_nodes.contains(&other.id)
    });
    if others.count() == 0 {
        return None;
    }
    let replica = replica_of(world, node)?;
    Some((world.claim_node(node)?, replica))
}

/// Returns the replica ID in a node's latest status report.
pub(super) fn replica_of(world: &World, node: NodeId) -> Option<ReplicaId> {
    let replica = world.blackboard.state.lock().reports.get(&node)?.replica_id;
    u16::try_from(replica).ok().filter(|replica| *replica > 0).map(ReplicaId)
}

struct RemoveNodeFault {
    removal: NodeRemoval,
    is_removed: bool,
}

impl ActiveFault for RemoveNodeFault {
    fn has_had_effect(&self, _: &World) -> bool {
        self.is_removed
    }

    fn tick(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError> {
        if !self.is_removed && self.removal.tick(world) {
            self.is_removed = true;
            let node = self.removal.node.clone();
            world.cut_power(&node, Crash::Clean);
            world.recorder.record(RunEvent::DiskDataLost { node: node.id, loss: DiskLoss::All });
            node.set_state(NodeState::Removed);
            world.claimed_nodes.remove(&node.id);
        }
        Ok(if ending && self.is_removed { FaultProgress::Finished } else { FaultProgress::Active })
    }
}

/// Wipes a node's disk and requests its removal. When the fault ends, the node rejoins under the same name.
fn inject_node_replacement(world: &mut World, node: NodeId) -> MaybeActiveFault {
    let (node, replica) = claim_removable_node(world, node)?;
    world.cut_power(&node, Crash::Clean);
    *node.disk.lock() = SimDisk::new();
    world.recorder.record(RunEvent::DiskDataLost { node: node.id, loss: DiskLoss::All });
    let removal_sequence =
        world.blackboard.request_change(Change::SetState { replica, state: MemberState::Removed });
    Some(Box::new(ReplaceNodeFault { node, removal_sequence, is_started: false }))
}

struct ReplaceNodeFault {
    node: Arc<SimNode>,
    /// The sequence number of the membership change that removes the node's old replica.
    removal_sequence: u64,
    is_started: bool,
}

impl ActiveFault for ReplaceNodeFault {
    fn has_had_effect(&self, _: &World) -> bool {
        true
    }

    fn tick(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError> {
        if self.is_started && self.node.state() == NodeState::Up {
            world.claimed_nodes.remove(&self.node.id);
            return Ok(FaultProgress::Finished);
        }
        if ending
            && !self.is_started
            && world.blackboard.state.lock().changes_completed >= self.removal_sequence
        {
            self.is_started = true;
            world.start_node(&self.node);
        }
        Ok(FaultProgress::Active)
    }
}

/// Destroys all nodes and disks of a region. This requires at least three regions and a healthy cluster, so
/// that a majority of the voters survives.
fn inject_region_loss(world: &mut World, region: usize) -> MaybeActiveFault {
    let lost_nodes: Vec<_> = world.nodes_in_region(region);
    let lost_nodes: Vec<_> =
        lost_nodes.into_iter().filter(|node| node.state() != NodeState::Removed).collect();
    let regions = world.plan.shape.regions.len();
    let others_up = world
        .members()
        .iter()
        .filter(|node| node.region != region)
        .all(|node| node.state() == NodeState::Up && !world.claimed_nodes.contains(&node.id));
    let is_region_intact =
        lost_nodes.iter().all(|node| node.is_running() && !world.claimed_nodes.contains(&node.id));
    if regions < 3 || lost_nodes.is_empty() || !is_region_intact || !others_up {
        return None;
    }
    let replicas: Option<Vec<_>> = lost_nodes.iter().map(|node| replica_of(world, node.id)).collect();
    let replicas = replicas?;
    for node in &lost_nodes {
        world.claimed_nodes.insert(node.id);
        world.cut_power(node, Crash::Clean);
        world.recorder.record(RunEvent::DiskDataLost { node: node.id, loss: DiskLoss::All });
    }
    Some(Box::new(RegionLostFault {
        lost_nodes,
        replicas,
        region,
        removal_sequence: None,
        replacements: None,
    }))
}

/// A destroyed region. When the fault ends, its nodes are removed and replaced with empty ones.
struct RegionLostFault {
    lost_nodes: Vec<Arc<SimNode>>,
    replicas: Vec<ReplicaId>,
    region: usize,
    /// The sequence number of the last membership change that removes a lost node. It is `None` until the
    /// removals have been requested.
    removal_sequence: Option<u64>,
    replacements: Option<AddNodesFault>,
}

impl ActiveFault for RegionLostFault {
    fn has_had_effect(&self, _: &World) -> bool {
        true
    }

    fn tick(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError> {
        if let Some(joining) = &mut self.replacements {
            return joining.tick(world, ending);
        }
        if !ending {
            return Ok(FaultProgress::Active);
        }
        let Some(removal_sequence) = self.removal_sequence else {
            for replica in &self.replicas {
                let change = Change::SetState { replica: *replica, state: MemberState::Removed };
                self.removal_sequence = Some(world.blackboard.request_change(change));
            }
            return Ok(FaultProgress::Active);
        };
        if world.blackboard.state.lock().changes_completed >= removal_sequence {
            for node in &self.lost_nodes {
                node.set_state(NodeState::Removed);
                world.claimed_nodes.remove(&node.id);
            }
            let added: Result<_, _> =
                self.lost_nodes.iter().map(|_| add_empty_node(world, self.region)).collect();
            self.replacements = Some(AddNodesFault { added_nodes: added? });
        }
        Ok(FaultProgress::Active)
    }
}

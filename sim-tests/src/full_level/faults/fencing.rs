//! Faults that start a node that the cluster must reject: a removed node, a wiped or cloned disk, or a wrong
//! cluster key.

use std::sync::Arc;

use sojourn_node::membership::{MembershipChange, NodeState as MemberState};
use sojourn_node::store::{Crash, SimDisk};

use super::super::node::{ProcessState, SimNode};
use super::super::world::{ClusterKeyChoice, SimulatedWorld};
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use super::membership::{NodeRemoval, replica_id_of_node};
use crate::internal::plan::{Fault, NodeId};
use crate::internal::record::{DiskLoss, NodeState, RunEvent};
use crate::run_error::SimulationAborted;

/// How long the cluster may take to reject an illegitimate node, such as a removed node or one with a cloned
/// disk. The timeout restarts while a network fault affects the node.
const NON_MEMBER_FENCING_TIMEOUT_US: u64 = 20_000_000;

pub(super) fn inject_illegitimate_node_fault(
    world: &mut SimulatedWorld,
    _fault_index: usize,
    fault: &Fault,
) -> Result<MaybeActiveFault, SimulationAborted> {
    Ok(match fault {
        Fault::RemovedNodeReturns { node } => {
            NodeRemoval::start(world, *node).map(|removal| -> Box<dyn ActiveFault> {
                let node = removal.node.clone();
                Box::new(IllegitimateNodeFault {
                    pending_removal: Some(removal),
                    ..IllegitimateNodeFault::new(node, FencedNodeFinalState::StayRemoved)
                })
            })
        }
        Fault::WipedNode { node } => {
            let Some(replica) = replica_id_of_node(world, *node) else { return Ok(None) };
            let Some(node) = world.reserve_node_for_fault(*node) else { return Ok(None) };
            world.cut_power(&node, Crash::Clean);
            *node.disk.lock() = SimDisk::new();
            world.recorder.record(RunEvent::DiskDataLost { node: node.id, loss: DiskLoss::WholeDisk });
            world.start_node(&node);
            let change = MembershipChange::SetState { replica, state: MemberState::Removed };
            let mut fencing_fault = IllegitimateNodeFault::new(
                node,
                FencedNodeFinalState::RejoinAsNewReplica {
                    removal_change: change,
                    removal_request_number: None,
                },
            );
            fencing_fault.awaiting_node_rejection_since_us = Some(world.now_us());
            Some(Box::new(fencing_fault))
        }
        Fault::ClonedDisk { node } => {
            let Some(original) = world.node(*node).filter(|node| node.is_running()) else { return Ok(None) };
            let disk = original.disk.lock().copy();
            let name = format!("{}-clone-{}", original.name, world.nodes().len());
            let clone = world.add_node(name, original.region_index, disk, ClusterKeyChoice::Correct)?;
            expect_node_rejection(world, clone)
        }
        Fault::WrongKey { region } => {
            let region = usize::from(*region);
            if region >= world.plan.shape.regions.len() {
                return Ok(None);
            }
            let name = format!("{}-stranger-{}", world.region_name(region), world.nodes().len());
            let foreign_node =
                world.add_node(name, region, SimDisk::new(), ClusterKeyChoice::FromOtherCluster)?;
            expect_node_rejection(world, foreign_node)
        }
        _ => None,
    })
}

/// Starts checking that the cluster permanently rejects `node`, which has a cloned disk or the wrong cluster
/// key. Returns the active fault that performs the check.
fn expect_node_rejection(world: &mut SimulatedWorld, node: NodeId) -> MaybeActiveFault {
    world.nodes_in_use_by_active_faults.insert(node);
    world.shared_state.progress.lock().non_member_nodes.insert(node);
    let mut fencing_fault = IllegitimateNodeFault::new(world.node(node)?, FencedNodeFinalState::StayRemoved);
    fencing_fault.awaiting_node_rejection_since_us = Some(world.now_us());
    Some(Box::new(fencing_fault))
}

/// Whether a node that the cluster rejected stays out permanently, or rejoins as a new member when the fault
/// ends.
enum FencedNodeFinalState {
    StayRemoved,
    /// An operator removes the node's old replica ID from the cluster, and the node then joins with a new
    /// replica ID.
    RejoinAsNewReplica {
        removal_change: MembershipChange,
        removal_request_number: Option<u64>,
    },
}

/// A fault that starts a node that must not be a member, such as one with a cloned disk. Records a violation
/// if the cluster lets the node serve requests.
struct IllegitimateNodeFault {
    node: Arc<SimNode>,
    /// The node's removal from the cluster, or `None` if no removal is in progress. Once removed, the node is
    /// restarted to check that the cluster rejects it.
    pending_removal: Option<NodeRemoval>,
    /// When the wait for the cluster to reject the node began, in microseconds. The wait begins when the node
    /// starts, and restarts while a network fault affects the node.
    awaiting_node_rejection_since_us: Option<u64>,
    was_node_rejected: bool,
    was_node_wrongly_admitted: bool,
    final_node_state: FencedNodeFinalState,
    is_rejoining: bool,
}

impl IllegitimateNodeFault {
    fn new(node: Arc<SimNode>, final_node_state: FencedNodeFinalState) -> Self {
        let pending_removal = None;
        let awaiting_node_rejection_since_us = None;
        Self {
            node,
            pending_removal,
            awaiting_node_rejection_since_us,
            was_node_rejected: false,
            was_node_wrongly_admitted: false,
            final_node_state,
            is_rejoining: false,
        }
    }

    fn restart_node_after_removal(&mut self, world: &mut SimulatedWorld) {
        if let Some(removal) = &mut self.pending_removal
            && removal.advance(world)
        {
            self.pending_removal = None;
            world.shared_state.progress.lock().non_member_nodes.insert(self.node.id);
            self.node.set_state(NodeState::Removed);
            world.recorder.record(RunEvent::DiskDataLost { node: self.node.id, loss: DiskLoss::WholeDisk });
            world.start_node(&self.node);
            self.awaiting_node_rejection_since_us = Some(world.now_us());
        }
    }

    /// Performs the next step of readmitting a wiped node: first removes its old replica ID from the cluster,
    /// and then restarts it as a new member. Returns `true` once the node is ready.
    fn advance_rejoin_of_wiped_node(&mut self, world: &mut SimulatedWorld) -> bool {
        let FencedNodeFinalState::RejoinAsNewReplica { removal_change, removal_request_number } =
            &mut self.final_node_state
        else {
            return true;
        };
        let removal_change = removal_change.clone();
        let removal_request_number = *removal_request_number
            .get_or_insert_with(|| world.shared_state.request_membership_change(removal_change));
        if world.shared_state.progress.lock().completed_membership_change_count < removal_request_number {
            return false;
        }
        if !self.is_rejoining {
            self.is_rejoining = true;
            world.start_node(&self.node);
        }
        // Like any new node, it becomes ready only after it has joined the layout.
        self.node.state() == NodeState::Up
    }
}

impl ActiveFault for IllegitimateNodeFault {
    fn has_had_effect(&self, _: &SimulatedWorld) -> bool {
        self.was_node_rejected
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        self.restart_node_after_removal(world);
        let Some(timeout_start_us) = self.awaiting_node_rejection_since_us else {
            return Ok(FaultProgress::Active);
        };
        if !self.was_node_rejected && !self.is_rejoining {
            self.was_node_rejected = matches!(self.node.process_state(), ProcessState::Failed(_));
        }
        // Once the removal of its old replica has been requested, the node may legitimately join at any time.
        let may_join = matches!(
            self.final_node_state,
            FencedNodeFinalState::RejoinAsNewReplica { removal_request_number: Some(_), .. }
        );
        let must_be_rejected = !self.was_node_rejected && !may_join;
        let has_timed_out = world.now_us() > timeout_start_us + NON_MEMBER_FENCING_TIMEOUT_US;
        // A node with an old identity may serve until a peer rejects it. A wiped node has no replica ID, so
        // it must never serve.
        let is_wiped = matches!(self.final_node_state, FencedNodeFinalState::RejoinAsNewReplica { .. })
            && !self.is_rejoining
            && !may_join;
        if is_wiped && !self.was_node_wrongly_admitted && self.node.state() == NodeState::Up {
            self.was_node_wrongly_admitted = true;
            world.recorder.record(RunEvent::IllegitimateNodeAccepted { node: self.node.id });
        }
        if must_be_rejected && world.fault_layer.is_host_affected_by_fault(self.node.host) {
            // A network fault may be keeping the rejection from arriving, so restart the timeout.
            self.awaiting_node_rejection_since_us = Some(world.now_us());
        } else if must_be_rejected
            && has_timed_out
            && self.node.state() == NodeState::Up
            && !self.was_node_wrongly_admitted
        {
            self.was_node_wrongly_admitted = true;
            world.recorder.record(RunEvent::IllegitimateNodeAccepted { node: self.node.id });
        }
        let is_decided = !must_be_rejected || has_timed_out;
        if !ending || !is_decided {
            return Ok(FaultProgress::Active);
        }
        if matches!(self.final_node_state, FencedNodeFinalState::StayRemoved) {
            world.cut_power(&self.node, Crash::Clean);
            // Any writes that the node accepted before its rejection are lost.
            world.recorder.record(RunEvent::DiskDataLost { node: self.node.id, loss: DiskLoss::WholeDisk });
            self.node.set_state(NodeState::Removed);
        } else if !self.advance_rejoin_of_wiped_node(world) {
            return Ok(FaultProgress::Active);
        }
        world.nodes_in_use_by_active_faults.remove(&self.node.id);
        Ok(FaultProgress::Finished)
    }
}

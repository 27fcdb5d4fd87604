//! Faults that drain a node, and then either remove or reactivate it.

use std::sync::Arc;

use sojourn_node::membership::{MembershipChange, NodeState as MemberState};
use sojourn_node::session::ReplicaId;
use sojourn_node::store::Crash;

use super::super::node::SimNode;
use super::super::world::SimulatedWorld;
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use super::membership::reserve_node_for_removal;
use crate::internal::plan::Fault;
use crate::internal::record::{DiskLoss, NodeState, RunEvent};
use crate::run_error::SimulationAborted;

/// How long a removed node may take to exit.
const REMOVED_NODE_EXIT_TIMEOUT_US: u64 = 10_000_000;

pub(super) fn inject_drain_fault(world: &mut SimulatedWorld, fault: &Fault) -> MaybeActiveFault {
    let (Fault::DrainNode { node } | Fault::RetireNode { node }) = fault else { return None };
    let should_remove_after_handover = matches!(fault, Fault::RetireNode { .. });
    let (node, replica) = reserve_node_for_removal(world, *node)?;
    let drain_change = request_member_state_change(world, replica, MemberState::Draining);
    Some(Box::new(DrainFault {
        node,
        replica,
        should_remove_after_handover,
        is_handover_complete: false,
        step: DrainStep::AwaitingDrainCommit(drain_change),
    }))
}

/// Queues a change of a member's state, and returns the change's sequence number.
fn request_member_state_change(world: &SimulatedWorld, replica: ReplicaId, state: MemberState) -> u64 {
    world.shared_state.request_membership_change(MembershipChange::SetState { replica, state })
}

struct DrainFault {
    node: Arc<SimNode>,
    replica: ReplicaId,
    /// Whether to remove the node from the cluster once it has handed over its partitions. Otherwise it is
    /// reactivated when the fault ends.
    should_remove_after_handover: bool,
    is_handover_complete: bool,
    step: DrainStep,
}

enum DrainStep {
    /// Waiting for the membership change that starts the drain. The value is the change's sequence number.
    AwaitingDrainCommit(u64),
    /// Waiting for the node to hand over its partitions. The value is the time at which the wait began, in
    /// microseconds.
    HandingOver(u64),
    /// Waiting for the membership change that reactivates the node, and for the node to be ready. The value
    /// is the change's sequence number.
    AwaitingReactivation(u64),
    /// Waiting for the membership change that removes the node. The value is the change's sequence number.
    AwaitingRemovalCommit(u64),
    /// Waiting for the removed node to exit. The value is the deadline, in microseconds.
    AwaitingExit(u64),
}

impl DrainFault {
    /// Returns whether the draining node's latest status shows that it serves no partitions, and that other
    /// replicas have all of its data. A status counts only if it was received after `since_us`.
    fn has_node_reported_handover_complete(&self, world: &SimulatedWorld, since_us: u64) -> bool {
        let state = world.shared_state.progress.lock();
        state.status_reports_by_node.get(&self.node.id).is_some_and(|report| {
            let serves_nothing = !report.is_ready && report.digests_by_partition.is_empty();
            report.received_at_us > since_us && serves_nothing && report.partitions_awaiting_handover_ack == 0
        })
    }
}

impl ActiveFault for DrainFault {
    fn has_had_effect(&self, _: &SimulatedWorld) -> bool {
        self.is_handover_complete
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        let now_us = world.now_us();
        let changes_completed = world.shared_state.progress.lock().completed_membership_change_count;
        match self.step {
            DrainStep::AwaitingDrainCommit(change) if changes_completed >= change => {
                self.step = DrainStep::HandingOver(now_us)
            }
            DrainStep::HandingOver(since_us) => {
                if !self.is_handover_complete && self.has_node_reported_handover_complete(world, since_us) {
                    self.is_handover_complete = true;
                    world.recorder.record(RunEvent::HandoverCompleted { node: self.node.id });
                }
                if self.should_remove_after_handover && self.is_handover_complete {
                    self.step = DrainStep::AwaitingRemovalCommit(request_member_state_change(
                        world,
                        self.replica,
                        MemberState::Removed,
                    ));
                } else if ending {
                    self.step = DrainStep::AwaitingReactivation(request_member_state_change(
                        world,
                        self.replica,
                        MemberState::Active,
                    ));
                }
            }
            DrainStep::AwaitingReactivation(change)
                if changes_completed >= change && self.node.state() == NodeState::Up =>
            {
                world.nodes_in_use_by_active_faults.remove(&self.node.id);
                return Ok(FaultProgress::Finished);
            }
            DrainStep::AwaitingRemovalCommit(change) if changes_completed >= change => {
                self.step = DrainStep::AwaitingExit(now_us + REMOVED_NODE_EXIT_TIMEOUT_US)
            }
            DrainStep::AwaitingExit(until_us) if now_us >= until_us || !self.node.is_running() => {
                world.cut_power(&self.node, Crash::Clean);
                world
                    .recorder
                    .record(RunEvent::DiskDataLost { node: self.node.id, loss: DiskLoss::WholeDisk });
                self.node.set_state(NodeState::Removed);
                world.nodes_in_use_by_active_faults.remove(&self.node.id);
                return Ok(FaultProgress::Finished);
            }
            _ => {}
        }
        Ok(FaultProgress::Active)
    }
}

//! Faults that drain a node, and then either remove or reactivate it.

use std::sync::Arc;

use sojourn_node::membership::{Change, NodeState as MemberState};
use sojourn_node::session::ReplicaId;
use sojourn_node::store::Crash;

use super::super::node::SimNode;
use super::super::world::World;
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use super::membership::claim_removable_node;
use crate::plan::Fault;
use crate::record::{DiskLoss, NodeState, RunEvent};
use crate::run::RunError;

/// How long a removed node may take to exit.
const EXIT_TIMEOUT_US: u64 = 10_000_000;

pub(super) fn inject(world: &mut World, fault: &Fault) -> MaybeActiveFault {
    let (Fault::DrainNode { node } | Fault::RetireNode { node }) = fault else { return None };
    let remove_after = matches!(fault, Fault::RetireNode { .. });
    let (node, replica) = claim_removable_node(world, *node)?;
    let drain_change = request_state_change(world, replica, MemberState::Draining);
    Some(Box::new(DrainFault {
        node,
        replica,
        remove_after,
        has_handed_over: false,
        step: DrainStep::Drain(drain_change),
    }))
}

/// Queues a change of a member's state, and returns the change's sequence number.
fn request_state_change(world: &World, replica: ReplicaId, state: MemberState) -> u64 {
    world.blackboard.request_change(Change::SetState { replica, state })
}

struct DrainFault {
    node: Arc<SimNode>,
    replica: ReplicaId,
    /// Whether to remove the node from the cluster once it has handed over its partitions. Otherwise it is
    /// reactivated when the fault ends.
    remove_after: bool,
    has_handed_over: bool,
    step: DrainStep,
}

enum DrainStep {
    /// Waiting for the membership change that starts the drain. The value is the change's sequence number.
    Drain(u64),
    /// Waiting for the node to hand over its partitions. The value is the time at which the wait began, in
    /// microseconds.
    Handover(u64),
    /// Waiting for the membership change that reactivates the node, and for the node to be ready. The value
    /// is the change's sequence number.
    Reactivation(u64),
    /// Waiting for the membership change that removes the node. The value is the change's sequence number.
    Removal(u64),
    /// Waiting for the removed node to exit. The value is the deadline, in microseconds.
    Exit(u64),
}

impl DrainFault {
    /// Returns whether the node has reported, after `since_us`, that it serves nothing and that other
    /// replicas have all of its data.
    fn has_reported_handover(&self, world: &World, since_us: u64) -> bool {
        let state = world.blackboard.state.lock();
        state.reports.get(&self.node.id).is_some_and(|report| {
            let serves_nothing = !report.is_ready && report.digests.is_empty();
            report.received_us > since_us && serves_nothing && report.unconfirmed_partitions == 0
        })
    }
}

impl ActiveFault for DrainFault {
    fn has_had_effect(&self, _: &World) -> bool {
        self.has_handed_over
    }

    fn tick(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError> {
        let now_us = world.now_us();
        let changes_completed = world.blackboard.state.lock().changes_completed;
        match self.step {
            DrainStep::Drain(change) if changes_completed >= change => {
                self.step = DrainStep::Handover(now_us)
            }
            DrainStep::Handover(since_us) => {
                if !self.has_handed_over && self.has_reported_handover(world, since_us) {
                    self.has_handed_over = true;
                    world.recorder.record(RunEvent::HandoverCompleted { node: self.node.id });
                }
                if self.remove_after && self.has_handed_over {
                    self.step =
                        DrainStep::Removal(request_state_change(world, self.replica, MemberState::Removed));
                } else if ending {
                    self.step = DrainStep::Reactivation(request_state_change(
                        world,
                        self.replica,
                        MemberState::Active,
                    ));
                }
            }
            DrainStep::Reactivation(change)
                if changes_completed >= change && self.node.state() == NodeState::Up =>
            {
                world.claimed_nodes.remove(&self.node.id);
                return Ok(FaultProgress::Finished);
            }
            DrainStep::Removal(change) if changes_completed >= change => {
                self.step = DrainStep::Exit(now_us + EXIT_TIMEOUT_US)
            }
            DrainStep::Exit(until_us) if now_us >= until_us || !self.node.is_running() => {
                world.cut_power(&self.node, Crash::Clean);
                world.recorder.record(RunEvent::DiskDataLost { node: self.node.id, loss: DiskLoss::All });
                self.node.set_state(NodeState::Removed);
                world.claimed_nodes.remove(&self.node.id);
                return Ok(FaultProgress::Finished);
            }
            _ => {}
        }
        Ok(FaultProgress::Active)
    }
}

//! Drains and removes nodes, as an operator does with `sojourn node drain` and `sojourn node remove`.

use sojourn_node::membership::{MembershipChange, NodeState as Member};
use sojourn_node::session::ReplicaId;

use super::SimulatedWorld;
use super::cluster::{MEMBERSHIP_CHANGE_POLL_INTERVAL_US, OPERATOR_RETRY_INTERVAL_US};
use crate::internal::plan::NodeId;
use crate::internal::record::RunEvent;

impl SimulatedWorld {
    /// Returns whether `node` is active and its region has another active node.
    pub(super) fn can_drain_node(&self, node: NodeId) -> bool {
        let state = self.raft.committed_state();
        let Some(member) = self.replica_id_of_node(node).and_then(|replica| state.nodes.get(&replica)) else {
            return false;
        };
        let mut others = state.nodes.values().filter(|other| other.replica != member.replica);
        member.state == Member::Active
            && others.any(|other| other.region == member.region && other.state == Member::Active)
    }

    /// Starts moving all partitions off `node`. If `remove_after` is true, the node is removed from the
    /// cluster once other replicas have all of its data.
    pub(super) fn drain_node(&mut self, fault_index: usize, node: NodeId, remove_after: bool) {
        let Some(replica) = self.replica_id_of_node(node) else { return };
        self.fault_tracker.drained_replicas_by_fault.insert(fault_index, replica);
        drop(self.propose_membership_change(
            None,
            MembershipChange::SetState { replica, state: Member::Draining },
        ));
        self.poll_drain_progress(fault_index, node, remove_after);
    }

    fn poll_drain_progress(&mut self, fault_index: usize, node: NodeId, remove_after: bool) {
        let Some(replica) = self.fault_tracker.drained_replicas_by_fault.get(&fault_index).copied() else {
            return;
        };
        if !self.has_completed_handover(node, replica) {
            return self.schedule_after_us(MEMBERSHIP_CHANGE_POLL_INTERVAL_US, move |world| {
                world.poll_drain_progress(fault_index, node, remove_after)
            });
        }
        self.record_event(RunEvent::HandoverCompleted { node });
        self.record_fault_had_effect(fault_index);
        if remove_after {
            self.fault_tracker.drained_replicas_by_fault.remove(&fault_index);
            self.remove_replica(replica);
        }
    }

    /// Returns whether a draining node has finished its handover: it no longer serves requests, and other
    /// replicas have confirmed that they have all of its data.
    fn has_completed_handover(&mut self, node: NodeId, replica: ReplicaId) -> bool {
        let epoch = self.raft.committed_state().epoch;
        let Some(machine) = self.machine_mut(node).filter(|machine| machine.is_running_and_unpaused()) else {
            return false;
        };
        let Some(running) = machine
            .running_process
            .as_ref()
            .filter(|running| running.context.replica_identity.replica == replica)
        else {
            return false;
        };
        let membership = running.context.membership();
        membership.epoch == epoch
            && !membership.serves_traffic(replica)
            && running.replication_core.handover_progress(&*running.context.engine).unconfirmed == 0
    }

    /// Reactivates a drained replica, and retries until the change is committed.
    pub(super) fn reactivate_replica(&mut self, replica: ReplicaId) {
        drop(
            self.propose_membership_change(
                None,
                MembershipChange::SetState { replica, state: Member::Active },
            ),
        );
        self.schedule_after_us(OPERATOR_RETRY_INTERVAL_US, move |world| {
            let state = world.raft.committed_state();
            if state.nodes.get(&replica).is_some_and(|node| node.state == Member::Draining) {
                world.reactivate_replica(replica);
            }
        });
    }
}

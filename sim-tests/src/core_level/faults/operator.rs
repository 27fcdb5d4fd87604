//! Drains and removes nodes, as an operator does with `sojourn node drain` and `sojourn node remove`.

use sojourn_node::membership::{Change, NodeState as Member};
use sojourn_node::session::ReplicaId;

use super::World;
use super::cluster::{ASK_AGAIN_US, LOOK_AGAIN_US};
use crate::plan::NodeId;
use crate::record::Happening;

impl World {
    /// Returns whether `node` is active and its region has another active node.
    pub(super) fn can_drain(&self, node: NodeId) -> bool {
        let state = self.raft.committed();
        let Some(own) = self.replica_of(node).and_then(|replica| state.nodes.get(&replica)) else {
            return false;
        };
        let mut others = state.nodes.values().filter(|other| other.replica != own.replica);
        own.state == Member::Active
            && others.any(|other| other.region == own.region && other.state == Member::Active)
    }

    /// Starts draining a node. With `remove_after`, the node is removed once its handover is complete.
    pub(super) fn drain_node(&mut self, number: usize, node: NodeId, for_good: bool) {
        let Some(replica) = self.replica_of(node) else { return };
        self.faults.drained.insert(number, replica);
        drop(self.propose(None, Change::SetState { replica, state: Member::Draining }));
        self.follow_drain(number, node, for_good);
    }

    fn follow_drain(&mut self, number: usize, node: NodeId, for_good: bool) {
        let Some(replica) = self.faults.drained.get(&number).copied() else { return };
        if !self.has_handed_over(node, replica) {
            return self.after_us(LOOK_AGAIN_US, move |world| world.follow_drain(number, node, for_good));
        }
        self.record(Happening::HandedOver { node });
        self.observed(number);
        if for_good {
            self.faults.drained.remove(&number);
            self.remove_replica(replica);
        }
    }

    /// Returns whether a draining node has stopped serving, and reports that other replicas have confirmed
    /// all of its data.
    fn has_handed_over(&mut self, node: NodeId, replica: ReplicaId) -> bool {
        let epoch = self.raft.committed().epoch;
        let Some(machine) = self.machine(node).filter(|machine| machine.is_up()) else { return false };
        let Some(run) = machine.run.as_ref().filter(|run| run.shared.me.replica == replica) else {
            return false;
        };
        let membership = run.shared.membership();
        membership.epoch == epoch
            && !membership.takes_calls(replica)
            && run.core.handover(&*run.shared.engine).unconfirmed == 0
    }

    /// Reactivates a drained replica, and retries until the change is committed.
    pub(super) fn bring_back(&mut self, replica: ReplicaId) {
        drop(self.propose(None, Change::SetState { replica, state: Member::Active }));
        self.after_us(ASK_AGAIN_US, move |world| {
            let state = world.raft.committed();
            if state.nodes.get(&replica).is_some_and(|node| node.state == Member::Draining) {
                world.bring_back(replica);
            }
        });
    }
}

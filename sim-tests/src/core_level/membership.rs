//! Replaces Raft with a single committed log of cluster states.
//!
//! A change is committed only while some voter can reach a majority of the voters. It then arrives at each
//! reachable node after the network latency. The production `ClusterState::apply` applies each change.

use std::collections::BTreeSet;
use std::sync::Arc;

use sojourn_node::membership::{
    ChangeOutcome, ClusterState, JoinCandidate, Membership, MembershipChange, NodeState as Member,
    desired_voters,
};
use sojourn_node::replication::core::{Event, Topology};
use sojourn_node::session::ReplicaId;
use tokio::sync::oneshot;

use super::node::{CLUSTER_ID, parse_node_address};
use super::{SimulatedWorld, layout};
use crate::internal::plan::{NodeId, SimClusterConfig};
use crate::internal::record::NodeState;

const RAFT_ROUND_INTERVAL_US: u64 = 250_000;
const RAFT_VOTERS_MAX: u32 = 5;
const PROPOSE_TIMEOUT_US: u64 = 10_000_000;

/// A membership change that is waiting to be committed.
struct MembershipProposal {
    /// The node that proposed the change, or `None` if the simulated operator did. Network partitions do not
    /// affect the operator.
    proposer: Option<NodeId>,
    change: MembershipChange,
    outcome_sender: oneshot::Sender<ChangeOutcome>,
    deadline_us: u64,
}

/// A simplified replacement for Raft. It stores the committed cluster state and the membership changes that
/// wait to be committed.
#[derive(Default)]
pub(super) struct SimRaft {
    committed_state: Arc<ClusterState>,
    /// The `Membership` that is derived from `committed_state`. It is computed on first use, and cleared when
    /// the state changes.
    cached_membership: Option<Arc<Membership>>,
    pending_proposals: Vec<MembershipProposal>,
    /// Every replica that was ever removed. A replica stays in this set even if a later cluster state lists
    /// it as a member.
    removed_replicas: BTreeSet<ReplicaId>,
}

impl SimRaft {
    pub(super) fn committed_state(&self) -> Arc<ClusterState> {
        self.committed_state.clone()
    }

    /// Returns the membership as a fully up-to-date node sees it.
    pub(super) fn committed_membership(&mut self) -> Arc<Membership> {
        let committed = &self.committed_state;
        self.cached_membership.get_or_insert_with(|| Arc::new(Membership::from(&**committed))).clone()
    }

    /// Adds one of the plan's initial nodes as an active member. The first node bootstraps the cluster.
    pub(super) fn add_initial_node(&mut self, shape: &SimClusterConfig, node: JoinCandidate) {
        let change = if self.committed_state.is_bootstrapped() {
            MembershipChange::Join(node)
        } else {
            let partition_count = shape.partition_count;
            let replicas_per_region = shape.replicas_per_region;
            MembershipChange::Found {
                cluster_id: CLUSTER_ID.into(),
                partition_count,
                replicas_per_region,
                node,
            }
        };
        if let ChangeOutcome::Joined { replica } = self.commit_change(&change) {
            self.commit_change(&MembershipChange::Activate { replica });
        }
    }

    /// Completes the initial assignment of partitions to nodes, so that no rebalancing is in progress when
    /// the run starts. Reports on behalf of each replica that it has its data, by committing
    /// `Change::Synced`.
    pub(super) fn finish_initial_rebalancing(&mut self) {
        while let Some(next) = self.committed_state.layout().next {
            let Some(replica) = next.unsynced.first().copied() else { return };
            self.commit_change(&MembershipChange::Synced { replica, layout_version: next.version });
        }
    }

    /// Applies a membership change to the committed cluster state. The state's version number (`epoch`)
    /// increases only if the change had an effect.
    fn commit_change(&mut self, change: &MembershipChange) -> ChangeOutcome {
        let change = change.with_joining_node_weight_resolved(&self.committed_state.nodes);
        let (mut state, outcome) = (*self.committed_state).clone().apply(&change);
        let is_unchanged =
            ClusterState { epoch: self.committed_state.epoch, ..state.clone() } == *self.committed_state;
        if !is_unchanged {
            state.epoch = self.committed_state.epoch + 1;
            let removed = state.nodes.values().filter(|node| node.state == Member::Removed);
            self.removed_replicas.extend(removed.map(|node| node.replica));
            self.committed_state = Arc::new(state);
            self.cached_membership = None;
        }
        outcome
    }

    /// Returns whether `replica` was ever removed from the cluster.
    pub(super) fn was_removed(&self, replica: ReplicaId) -> bool {
        self.removed_replicas.contains(&replica)
    }

    /// Returns the simulated node whose address the committed membership lists for `replica`.
    pub(super) fn node_of_replica(&self, replica: ReplicaId) -> Option<NodeId> {
        parse_node_address(&self.committed_state.nodes.get(&replica)?.address)
    }
}

impl SimulatedWorld {
    /// Proposes a membership change. The returned channel closes without an outcome if the change is not
    /// committed within `PROPOSE_TIMEOUT_US`.
    pub(super) fn propose_membership_change(
        &mut self,
        proposer: Option<NodeId>,
        change: MembershipChange,
    ) -> oneshot::Receiver<ChangeOutcome> {
        let (outcome_sender, outcome) = oneshot::channel();
        let deadline_us = self.now_us() + PROPOSE_TIMEOUT_US;
        self.raft.pending_proposals.push(MembershipProposal {
            proposer,
            change,
            outcome_sender,
            deadline_us,
        });
        outcome
    }

    /// Simulates one round of Raft, and schedules the next round. Commits the proposals whose proposer can
    /// reach the leader, and sends the committed state to the nodes.
    pub(super) fn run_raft_round(&mut self) {
        self.schedule_after_us(RAFT_ROUND_INTERVAL_US, SimulatedWorld::run_raft_round);
        let now_us = self.now_us();
        self.raft.pending_proposals.retain(|proposal| proposal.deadline_us > now_us);
        let Some(leader) = self.find_raft_leader() else { return };
        let proposals = std::mem::take(&mut self.raft.pending_proposals);
        for proposal in proposals {
            if proposal
                .proposer
                .is_some_and(|from| from != leader && !self.network.are_connected(from, leader))
            {
                self.raft.pending_proposals.push(proposal);
                continue;
            }
            let outcome = self.raft.commit_change(&proposal.change);
            self.add_to_trace_hash(&("commit", self.raft.committed_state.epoch, format!("{outcome:?}")));
            let delay_us = proposal.proposer.map_or(0, |from| self.sample_latency_us(leader, from));
            self.schedule_after_us(delay_us, move |_| drop(proposal.outcome_sender.send(outcome)));
        }
        self.activate_joining_node(leader);
        self.broadcast_committed_state(leader);
    }

    /// Returns the node that acts as Raft leader: the first running voter that can reach a majority of the
    /// voters, counting itself.
    fn find_raft_leader(&mut self) -> Option<NodeId> {
        let voters = desired_voters(&self.raft.committed_state.nodes, RAFT_VOTERS_MAX);
        let machines: Vec<NodeId> =
            voters.iter().filter_map(|voter| self.raft.node_of_replica(*voter)).collect();
        let up: Vec<NodeId> = machines
            .iter()
            .copied()
            .filter(|node| {
                self.machines
                    .get(usize::from(node.0))
                    .is_some_and(super::node::SimMachine::is_running_and_unpaused)
            })
            .collect();
        let reaches_majority = |node: &NodeId| {
            let reachable_count = up
                .iter()
                .filter(|other| *other == node || self.network.are_connected(*node, **other))
                .count();
            reachable_count > voters.len() / 2
        };
        up.iter().copied().find(reaches_majority)
    }

    /// Promotes one joining node to an active member, if any is eligible. An eligible node has the latest
    /// cluster state, and can reach `leader`.
    fn activate_joining_node(&mut self, leader: NodeId) {
        let state = self.raft.committed_state();
        let joining = state.nodes.values().filter(|node| node.state == Member::Joining);
        let ready = joining.filter_map(|node| {
            let machine = self.machines.get(usize::from(parse_node_address(&node.address)?.0))?;
            let is_caught_up = machine.cluster_state.as_ref().is_some_and(|known| known.epoch == state.epoch);
            (is_caught_up
                && machine.is_running_and_unpaused()
                && self.network.are_connected(leader, machine.id))
            .then_some(node.replica)
        });
        if let Some(replica) = ready.into_iter().next() {
            self.raft.commit_change(&MembershipChange::Activate { replica });
        }
    }

    /// Sends the committed cluster state to every running node that has an older state and can reach
    /// `leader`.
    fn broadcast_committed_state(&mut self, leader: NodeId) {
        let state = self.raft.committed_state();
        let view = self.raft.committed_membership();
        let behind: Vec<(NodeId, u64)> = self
            .machines
            .iter()
            .filter(|machine| {
                machine.is_running_and_unpaused()
                    && (machine.id == leader || self.network.are_connected(leader, machine.id))
            })
            .filter(|machine| machine.cluster_state.as_ref().is_none_or(|known| known.epoch < state.epoch))
            .map(super::node::SimMachine::process_id)
            .collect();
        for process in behind {
            let delay_us = if process.0 == leader { 0 } else { self.sample_latency_us(leader, process.0) };
            let state = state.clone();
            let view = view.clone();
            self.schedule_on_node(process, delay_us, move |world| {
                world.receive_cluster_state(process, state, view)
            });
        }
    }

    /// Applies a committed cluster state on a node, unless the node already has the same or a newer state.
    fn receive_cluster_state(
        &mut self,
        process: (NodeId, u64),
        state: Arc<ClusterState>,
        membership: Arc<Membership>,
    ) {
        let Some(machine) = self.machine_mut(process.0) else { return };
        if machine.cluster_state.as_ref().is_some_and(|known| known.epoch >= state.epoch) {
            return;
        }
        machine.cluster_state = Some(state.clone());
        let Some(running) = &machine.running_process else { return };
        let me = running.context.replica_identity;
        if layout::is_removed(&state, me.replica) {
            return self.exit_process(process.0, NodeState::Removed);
        }
        running.membership_sender.send_replace(membership.clone());
        self.handle_replication_event(process, Event::Topology(Topology::new(me, &membership)));
        self.update_readiness(process.0);
        self.dial_new_members(process);
    }

    /// Sets a node's state to `Up` if it is a serving member with a healthy disk and a trusted clock, and to
    /// `Unready` otherwise. A paused node keeps its state.
    pub(super) fn update_readiness(&mut self, node: NodeId) {
        let Some(running) = self.machine_mut(node).and_then(|machine| machine.running_process.as_ref())
        else {
            return;
        };
        let ready = running.context.membership().serves_traffic(running.context.replica_identity.replica);
        let engine = &running.context.engine;
        let healthy = engine.monitor().check_writable().is_ok() && engine.trusted_wall_ms().is_ok();
        let paused = self.machine_mut(node).is_some_and(|machine| machine.is_paused);
        if !paused {
            self.set_node_state(node, if ready && healthy { NodeState::Up } else { NodeState::Unready });
        }
    }
}

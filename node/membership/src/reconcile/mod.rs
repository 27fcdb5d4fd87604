//! Keeps Raft's voters and learners consistent with the cluster state. Only the leader acts.
//!
//! The pure function [`next_reconcile_step`] chooses one small, idempotent step at a time from the current state. A new
//! leader can therefore continue where the previous leader stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use sojourn_model::session::ReplicaId;

use super::core::MembershipCore;
use super::publish::{is_caught_up_with_leader, voter_status_by_member};
use super::raft_types::{RaftPeer, to_raft_id};
use super::{JoinCandidate, Membership, MembershipChange, Node, NodeState, desired_voters};

/// One action that the Raft leader takes to make Raft's voters and learners match the cluster's list of
/// nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ReconcileStep {
    /// Commit the initial cluster state, because the cluster has not been bootstrapped yet.
    Bootstrap,
    /// Add a node that has joined the cluster to Raft as a learner (non-voting member), so that it receives
    /// the Raft log.
    AddLearner(ReplicaId),
    /// Make a joining node active, because it has received the entire Raft log.
    ActivateNode(ReplicaId),
    /// Replace the set of Raft voters.
    SetVoters(BTreeSet<ReplicaId>),
    /// Stop replicating the Raft log to a node that was removed from the cluster. This happens once the node
    /// has received the log entry for its removal, or has been unresponsive for too long.
    RemoveLearner(ReplicaId),
}

/// The state from which the Raft leader chooses its next change to Raft's voters and learners.
struct ReconcileInput<'a> {
    is_bootstrapped: bool,
    nodes: &'a BTreeMap<ReplicaId, Node>,
    /// All Raft members, mapped to `true` for voters and `false` for learners.
    is_voter_by_member: &'a BTreeMap<ReplicaId, bool>,
    caught_up_replicas: &'a BTreeSet<ReplicaId>,
    voters_max: u32,
}

/// Returns the next action that brings Raft's voters and learners in line with the cluster's list of nodes.
/// Returns `None` if they already match, or if the leader must wait for a node to catch up.
fn next_reconcile_step(input: &ReconcileInput<'_>) -> Option<ReconcileStep> {
    let ReconcileInput { nodes, is_voter_by_member, caught_up_replicas, .. } = input;
    if !input.is_bootstrapped {
        return Some(ReconcileStep::Bootstrap);
    }
    let current_nodes = || nodes.values().filter(|node| node.state != NodeState::Removed);
    if let Some(unknown) = current_nodes().find(|node| !is_voter_by_member.contains_key(&node.replica)) {
        return Some(ReconcileStep::AddLearner(unknown.replica));
    }
    let mut joining = current_nodes().filter(|node| node.state == NodeState::Joining);
    if let Some(ready) = joining.find(|node| caught_up_replicas.contains(&node.replica)) {
        return Some(ReconcileStep::ActivateNode(ready.replica));
    }
    let voters: BTreeSet<ReplicaId> =
        is_voter_by_member.iter().filter(|(_, votes)| **votes).map(|(id, _)| *id).collect();
    let desired = desired_voters(nodes, input.voters_max);
    // Promote only nodes that have caught up, because an unresponsive voter could cost the cluster its
    // majority.
    let safe = desired.difference(&voters).all(|new| caught_up_replicas.contains(new));
    if !desired.is_empty() && desired != voters && safe {
        return Some(ReconcileStep::SetVoters(desired));
    }
    let is_removed = |id: &ReplicaId| nodes.get(id).is_some_and(|node| node.state == NodeState::Removed);
    let mut learners = is_voter_by_member.iter().filter(|(_, votes)| !**votes).map(|(id, _)| *id);
    // Keep replicating to a removed node until it has the whole log, which is how it learns of its removal.
    learners.find(|id| is_removed(id) && caught_up_replicas.contains(id)).map(ReconcileStep::RemoveLearner)
}

/// How long the Raft leader keeps trying to tell an unresponsive node that it was removed from the cluster.
/// After that, the node finds out only when it asks a member itself (see the `removal_check` module).
const REMOVED_NODE_NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(60);

/// The nodes that were removed from the cluster, but have not received the Raft log entry that says so. Maps
/// each node to the monotonic time at which this leader started waiting for it to receive that entry.
#[derive(Default)]
struct RemovedNodesAwaitingNotification(BTreeMap<ReplicaId, Duration>);

impl RemovedNodesAwaitingNotification {
    /// Recomputes which removed nodes have not yet received the Raft log entry for their removal. Returns the
    /// nodes that the leader has been trying to notify for at least `REMOVED_NODE_NOTIFICATION_TIMEOUT`.
    fn update_and_list_timed_out_nodes(
        &mut self,
        nodes: &BTreeMap<ReplicaId, Node>,
        caught_up: &BTreeSet<ReplicaId>,
        now: Duration,
    ) -> Vec<ReplicaId> {
        let removed = nodes.values().filter(|node| node.state == NodeState::Removed).map(|node| node.replica);
        let pending: BTreeMap<_, _> = removed
            .filter(|replica| !caught_up.contains(replica))
            .map(|replica| (replica, self.0.get(&replica).copied().unwrap_or(now)))
            .collect();
        self.0 = pending;
        let has_expired = |since: &Duration| now.saturating_sub(*since) >= REMOVED_NODE_NOTIFICATION_TIMEOUT;
        self.0.iter().filter(|(_, since)| has_expired(since)).map(|(replica, _)| *replica).collect()
    }
}

/// Keeps Raft's voters and learners in line with the cluster's list of nodes, whenever this node is the Raft
/// leader. Runs until the node shuts down.
pub(super) async fn run_reconciler(core: Arc<MembershipCore>, bootstrap_node: JoinCandidate) {
    let mut metrics = core.raft.metrics();
    let mut view = core.membership_watch.clone();
    let interval = Duration::from_millis(core.config.reconcile_interval_ms);
    let mut removal_notices = RemovedNodesAwaitingNotification::default();
    loop {
        while let Some(step) = next_reconcile_step_if_leader(&core, &mut removal_notices) {
            sojourn_base::info!(?step, "reconciling the membership as Raft leader");
            if let Err(detail) = execute_step_with_timeout(&core, &step, &bootstrap_node).await {
                sojourn_base::info!(?step, detail, "membership reconciliation step failed; will retry");
                tokio::time::sleep(Duration::from_millis(core.config.heartbeat_ms)).await;
            }
        }
        let alive = tokio::select! {
            changed = metrics.changed() => changed.is_ok(),
            changed = view.changed() => changed.is_ok(),
            () = tokio::time::sleep(interval) => true,
        };
        if !alive {
            return;
        }
    }
}

/// Chooses the next change to Raft's voters and learners, from the current Raft status and membership.
/// Returns `None` if nothing needs to change, if this node is not the leader, or if it has not applied its
/// entire log yet.
fn next_reconcile_step_if_leader(
    core: &MembershipCore,
    removal_notices: &mut RemovedNodesAwaitingNotification,
) -> Option<ReconcileStep> {
    let metrics = core.raft.metrics().borrow().clone();
    let view: Arc<Membership> = core.membership_watch.borrow().clone();
    let is_leader = metrics.state.is_leader() && metrics.running_state.is_ok();
    let applied = metrics.last_applied.map_or(0, |last| last.index);
    // Act only on an up-to-date view. Right after an election, entries that earlier leaders committed may not
    // be applied yet.
    if !is_leader || metrics.last_log_index != Some(applied) || view.epoch < applied {
        if !is_leader {
            removal_notices.0.clear();
        }
        return None;
    }
    let members = voter_status_by_member(&metrics);
    let is_ready =
        |id: &ReplicaId| is_caught_up_with_leader(&metrics, *id) && core.passes_cluster_key_check(&view, *id);
    let mut caught_up: BTreeSet<ReplicaId> = members.keys().copied().filter(is_ready).collect();
    // Treat unresponsive removed nodes as caught up, so that they are dropped from Raft. No other step
    // depends on removed nodes.
    let expired =
        removal_notices.update_and_list_timed_out_nodes(&view.nodes, &caught_up, core.env.clock.monotonic());
    caught_up.extend(expired);
    next_reconcile_step(&ReconcileInput {
        is_bootstrapped: !view.nodes.is_empty(),
        nodes: &view.nodes,
        is_voter_by_member: &members,
        caught_up_replicas: &caught_up,
        voters_max: core.config.voters_max,
    })
}

async fn execute_step_with_timeout(
    core: &MembershipCore,
    step: &ReconcileStep,
    bootstrap_node: &JoinCandidate,
) -> Result<(), String> {
    let timeout = Duration::from_millis(core.config.propose_timeout_ms);
    let execution = tokio::time::timeout(timeout, execute_step(core, step, bootstrap_node));
    execution.await.unwrap_or_else(|_| Err("a majority of the Raft voters is unreachable".to_owned()))
}

async fn execute_step(
    core: &MembershipCore,
    step: &ReconcileStep,
    bootstrap_node: &JoinCandidate,
) -> Result<(), String> {
    let raft_ids = |replicas: &[ReplicaId]| replicas.iter().copied().map(to_raft_id).collect::<BTreeSet<_>>();
    match step {
        ReconcileStep::Bootstrap => {
            let change = MembershipChange::Found {
                cluster_id: core.local_node.cluster_id.clone(),
                partition_count: core.config.partition_count,
                replicas_per_region: core.config.replicas_per_region,
                node: bootstrap_node.clone(),
            };
            core.propose_as_leader(&change).await.map(drop).map_err(|error| error.to_string())
        }
        ReconcileStep::ActivateNode(replica) => {
            let change = MembershipChange::Activate { replica: *replica };
            core.propose_as_leader(&change).await.map(drop).map_err(|error| error.to_string())
        }
        ReconcileStep::AddLearner(replica) => {
            let peer = core
                .membership_watch
                .borrow()
                .nodes
                .get(replica)
                .map(RaftPeer::from_node)
                .unwrap_or_default();
            let added = core.raft.add_learner(to_raft_id(*replica), peer, false).await;
            added.map(drop).map_err(|error| error.to_string())
        }
        ReconcileStep::SetVoters(voters) => {
            let voters: Vec<ReplicaId> = voters.iter().copied().collect();
            let set = ChangeMembers::ReplaceAllVoters(raft_ids(&voters));
            // `true` keeps demoted voters as learners, so that they continue to receive the log.
            core.raft.change_membership(set, true).await.map(drop).map_err(|error| error.to_string())
        }
        ReconcileStep::RemoveLearner(replica) => {
            let removal = ChangeMembers::RemoveNodes(raft_ids(&[*replica]));
            core.raft.change_membership(removal, true).await.map(drop).map_err(|error| error.to_string())
        }
    }
}

#[cfg(test)]
mod tests;

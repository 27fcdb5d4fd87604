use super::*;

fn node(id: u16, state: NodeState) -> (ReplicaId, Node) {
    let node = Node {
        replica: ReplicaId(id),
        name: format!("n-{id}"),
        region: format!("r-{id}"),
        address: format!("n-{id}:7000"),
        weight: 1,
        state,
        zone: String::new(),
        store_id: format!("{id:032x}"),
    };
    (node.replica, node)
}

fn replica_ids(ids: &[u16]) -> BTreeSet<ReplicaId> {
    ids.iter().copied().map(ReplicaId).collect()
}

fn next_step_for(
    nodes: &[(u16, NodeState)],
    voters: &[u16],
    learners: &[u16],
    caught_up: &[u16],
) -> Option<ReconcileStep> {
    let nodes = nodes.iter().map(|(id, state)| node(*id, *state)).collect();
    let voters = voters.iter().map(|id| (ReplicaId(*id), true));
    let members = voters.chain(learners.iter().map(|id| (ReplicaId(*id), false))).collect();
    next_reconcile_step(&ReconcileInput {
        is_bootstrapped: true,
        nodes: &nodes,
        is_voter_by_member: &members,
        caught_up_replicas: &replica_ids(caught_up),
        voters_max: 3,
    })
}

use NodeState::{Active, Joining, Removed};

#[test]
fn joining_node_becomes_learner_then_active() {
    let nodes = [(1, Active), (2, Joining)];
    assert_eq!(next_step_for(&nodes, &[1], &[], &[1]), Some(ReconcileStep::AddLearner(ReplicaId(2))));
    assert_eq!(next_step_for(&nodes, &[1], &[2], &[1]), None);
    assert_eq!(next_step_for(&nodes, &[1], &[2], &[1, 2]), Some(ReconcileStep::ActivateNode(ReplicaId(2))));
}

#[test]
fn only_caught_up_nodes_become_voters() {
    let nodes = [(1, Active), (2, Active), (3, Active)];
    assert_eq!(next_step_for(&nodes, &[1], &[2, 3], &[1, 2]), None);
    assert_eq!(
        next_step_for(&nodes, &[1], &[2, 3], &[1, 2, 3]),
        Some(ReconcileStep::SetVoters(replica_ids(&[1, 2, 3])))
    );
    assert_eq!(next_step_for(&nodes, &[1, 2, 3], &[], &[1, 2, 3]), None);
}

#[test]
fn removed_node_is_demoted_then_dropped_once_caught_up() {
    let nodes = [(1, Active), (2, Active), (3, Active), (4, Removed)];
    assert_eq!(
        next_step_for(&nodes, &[1, 2, 4], &[3], &[1, 2, 3]),
        Some(ReconcileStep::SetVoters(replica_ids(&[1, 2, 3])))
    );
    assert_eq!(next_step_for(&nodes, &[1, 2, 3], &[4], &[1, 2, 3]), None);
    assert_eq!(
        next_step_for(&nodes, &[1, 2, 3], &[4], &[1, 2, 3, 4]),
        Some(ReconcileStep::RemoveLearner(ReplicaId(4)))
    );
}

use super::super::harness::*;
use super::*;
use crate::config::ReplicationConfig;

const PARTITION: Partition = Partition(0);
const TIME_FOR_TWO_ROUNDS: Duration = Duration::from_secs(12);

fn vector_entries(net: &TestCluster, node_id: u16) -> Vec<(u16, u32, u64)> {
    let vector = net.nodes[&node_id].engine.vector(PARTITION);
    vector.dots.into_iter().map(|(origin, seq)| (origin.replica.0, origin.incarnation, seq)).collect()
}

/// Builds a cluster in which node 2 has written one entry in each of three incarnations.
fn cluster_after_two_restarts() -> TestCluster {
    let mut net = TestCluster::new(1, &[2, 1], &ReplicationConfig::default());
    net.write(2, 0, 10);
    for _ in 0..2 {
        net.restart(2);
        net.write(2, 0, 10);
    }
    net
}

#[test]
fn retires_old_incarnations_once_fully_replicated() {
    let mut net = cluster_after_two_restarts();
    net.connect_all();
    net.run_for(TIME_FOR_TWO_ROUNDS);
    for at in 1..=3 {
        assert_eq!(vector_entries(&net, at), [(0, 0, 2), (2, 3, 1)]);
        assert_eq!(net.nodes[&at].received_transfers, []);
    }
}

#[test]
fn nothing_is_retired_while_a_member_is_unreachable() {
    let mut net = cluster_after_two_restarts();
    net.connect(1, 2);
    net.run_for(TIME_FOR_TWO_ROUNDS);
    assert_eq!(vector_entries(&net, 1), [(2, 1, 1), (2, 2, 1), (2, 3, 1)]);
}

#[test]
fn nothing_is_retired_while_a_replica_lacks_entries() {
    let mut net = cluster_after_two_restarts();
    net.connect(1, 2);
    net.deliver_all();
    net.drops_entries = true;
    net.connect_all();
    net.run_for(TIME_FOR_TWO_ROUNDS);
    assert_eq!(vector_entries(&net, 1).len(), 3);
}

#[test]
fn a_replica_that_has_lost_retired_entries_gets_a_transfer() {
    let mut net = cluster_after_two_restarts();
    net.connect_all();
    net.run_for(TIME_FOR_TWO_ROUNDS);
    net.nodes.get_mut(&3).unwrap().engine = FakeEngine::default();
    net.restart(3);
    net.connect_all();
    while net.deliver_one() {
        let is_current = net.now < net.nodes[&3].core.may_serve_local_data_until();
        assert!(!is_current || vector_entries(&net, 3) == vector_entries(&net, 1));
    }
    assert_eq!(vector_entries(&net, 3), [(0, 0, 2), (2, 3, 1)]);
}

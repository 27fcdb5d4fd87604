//! Tests leases in a region of three nodes, with random message delays and paused nodes.

use super::*;
use crate::ReplicationConfig;

use crate::core::harness::{TestCluster, layout};

const NODES: [u16; 3] = [1, 2, 3];
const PARTITION: Partition = Partition(0);

fn single_region_cluster(seed: u64) -> TestCluster {
    cluster_with_leases(seed, &[3])
}

fn cluster_with_leases(seed: u64, regions: &[u16]) -> TestCluster {
    start_leases(TestCluster::new(seed, regions, &ReplicationConfig::default()))
}

fn start_leases(mut net: TestCluster) -> TestCluster {
    net.connect_all();
    for node in NODES {
        net.handle_event(node, Event::ServingStatusChanged(true));
    }
    run_with_leases_for(&mut net, Duration::from_millis(1_500));
    net
}

fn signal_leases_needed(net: &mut TestCluster) {
    for node in NODES {
        if !net.paused_nodes.contains(&node) {
            net.handle_event(node, Event::ReadLeasesNeeded);
        }
    }
}

fn run_with_leases_for(net: &mut TestCluster, time: Duration) {
    signal_leases_needed(net);
    net.run_for(time);
    net.deliver_all();
}

/// Returns the nodes that may currently write to the partition, including paused nodes that could resume at
/// any moment.
fn eligible_writers(net: &TestCluster) -> Vec<u16> {
    let may_write = |node: &u16| {
        let state = net.nodes[node].core.redis_lease_state();
        net.now < state.may_commit_writes_until
            && state.nodes_claiming_partition_ownership.first() == Some(&ReplicaId(*node))
    };
    NODES.into_iter().filter(may_write).collect()
}

fn eligible_readers(net: &TestCluster) -> Vec<u16> {
    NODES
        .into_iter()
        .filter(|node| net.now < net.nodes[node].core.redis_lease_state().may_serve_local_reads_until)
        .collect()
}

#[test]
fn ownership_fails_over_from_paused_owner_and_returns() {
    let mut net = single_region_cluster(1);
    assert_eq!((eligible_writers(&net), eligible_readers(&net)), (vec![1], vec![1, 2, 3]));
    net.paused_nodes = vec![1];
    run_with_leases_for(&mut net, Duration::from_millis(1_500));
    assert_eq!((eligible_writers(&net), eligible_readers(&net)), (vec![2], vec![2, 3]));
    net.paused_nodes.clear();
    run_with_leases_for(&mut net, Duration::from_millis(1_500));
    assert_eq!((eligible_writers(&net), eligible_readers(&net)), (vec![1], vec![1, 2, 3]));
}

fn lease_state(net: &TestCluster, node: u16) -> RedisLeaseState {
    net.nodes[&node].core.redis_lease_state()
}

#[test]
fn paused_owner_learns_whether_it_was_replaced() {
    // The neighbors' timeout has not passed in the first case, although the owner cannot know that by itself.
    for (pause_ms, is_replaced) in [(450, false), (1_400, true)] {
        let mut net = single_region_cluster(1);
        let before = lease_state(&net, 1);
        net.paused_nodes = vec![1];
        run_with_leases_for(&mut net, Duration::from_millis(pause_ms));
        assert_eq!(eligible_writers(&net) == [2], is_replaced, "{pause_ms} ms");
        let resumed_at = net.now;
        assert_eq!(before.failover.has_failed_over(resumed_at, lease_state(&net, 1).failover), None);
        net.paused_nodes.clear();
        net.deliver_all();
        run_with_leases_for(&mut net, Duration::from_millis(1_500));
        let after = lease_state(&net, 1);
        assert_eq!(
            before.failover.has_failed_over(resumed_at, after.failover),
            Some(is_replaced),
            "{pause_ms} ms"
        );
        assert_eq!(after.ownership_term > before.ownership_term, is_replaced, "{pause_ms} ms");
    }
}

#[test]
fn paused_replica_is_not_a_failover_of_the_owner() {
    let mut net = single_region_cluster(1);
    let before = lease_state(&net, 1);
    net.paused_nodes = vec![3];
    run_with_leases_for(&mut net, Duration::from_millis(1_500));
    assert_eq!(before.failover.has_failed_over(net.now, lease_state(&net, 1).failover), Some(false));
    net.paused_nodes.clear();
    run_with_leases_for(&mut net, Duration::from_millis(1_500));
    let after = lease_state(&net, 1);
    assert_eq!(before.failover.has_failed_over(net.now, after.failover), Some(false));
    assert_eq!(after.ownership_term, before.ownership_term);
}

#[test]
fn layout_change_in_other_region_keeps_leases() {
    let mut net = cluster_with_leases(1, &[3, 2]);
    net.apply_layout(1, &layout(9, &[&[1, 2, 3], &[5]]));
    assert_eq!((eligible_writers(&net), eligible_readers(&net)), (vec![1], vec![1, 2, 3]));
    // The other two nodes still have the old layout.
    run_with_leases_for(&mut net, Duration::from_millis(1_500));
    assert_eq!((eligible_writers(&net), eligible_readers(&net)), (vec![1], vec![1, 2, 3]));
}

#[test]
fn reordering_replicas_invalidates_leases() {
    let mut net = single_region_cluster(1);
    net.apply_layout(2, &layout(9, &[&[2, 1, 3]]));
    assert_eq!(eligible_readers(&net), [1, 3]);
    for _ in 0..100 {
        run_with_leases_for(&mut net, Duration::from_millis(10));
        let may_write =
            |node: u16| net.now < net.nodes[&node].core.redis_lease_state().may_commit_writes_until;
        assert!(!(may_write(1) && may_write(2)), "the two nodes must not both be allowed to write");
    }
}

#[test]
fn isolated_node_learns_of_its_eviction_through_another_region() {
    let mut net = cluster_with_leases(1, &[3, 1]);
    net.disconnect(1, 2);
    net.disconnect(1, 3);
    run_with_leases_for(&mut net, Duration::from_millis(1_500));
    assert_eq!(eligible_readers(&net), [2, 3]);
    assert!(net.nodes[&1].core.may_serve_local_data_until() < net.now);
    net.disconnect(1, 4);
    run_with_leases_for(&mut net, Duration::from_secs(3));
    assert_eq!(eligible_readers(&net), NODES, "by default, a fully isolated node keeps serving");
}

#[test]
fn write_waits_for_a_replica_until_its_eviction() {
    let mut net = single_region_cluster(1);
    net.paused_nodes = vec![3];
    net.write(1, PARTITION.0, 10);
    let written_at = net.now;
    for (ms, is_waiting) in [(450, true), (1_000, false)] {
        run_with_leases_for(&mut net, Duration::from_millis(ms));
        let status = net.nodes[&1].core.write_ack_status(PARTITION, 1, written_at, net.now);
        assert_eq!((net.now < status.replication_wait_deadline, status.is_replicated), (is_waiting, true));
    }
}

#[test]
fn returning_neighbor_that_is_ahead_on_remote_writes_stops_no_member() {
    let mut net = cluster_with_leases(1, &[3, 1]);
    net.restart(3);
    for node in [1, 2] {
        net.disconnect(node, 4);
    }
    net.write(4, 0, 10);
    net.connect(3, 4);
    net.handle_event(3, Event::ServingStatusChanged(true));
    run_with_leases_for(&mut net, Duration::from_millis(1_500));
    assert!(net.have_all_writes(&[3]) && !net.have_all_writes(&[1]));
    net.drops_entries = true;
    net.connect(1, 3);
    net.connect(2, 3);
    for _ in 0..30 {
        run_with_leases_for(&mut net, Duration::from_millis(100));
        assert!([1, 2].iter().all(|node| net.now < net.nodes[node].core.may_serve_local_data_until()));
    }
    assert_eq!(eligible_readers(&net), NODES);
}

#[test]
fn excluded_node_replaces_a_paused_member_without_waiting_for_gossip() {
    let config = ReplicationConfig { gossip_stall_ms: 60_000, ..ReplicationConfig::default() };
    let mut net = start_leases(TestCluster::new(1, &[3], &config));
    net.disconnect(1, 2);
    run_with_leases_for(&mut net, Duration::from_secs(2));
    assert_eq!(eligible_readers(&net), [1, 3]);
    net.write(1, 0, 10);
    run_with_leases_for(&mut net, Duration::from_millis(100));
    assert!(net.have_all_writes(&[3]) && !net.have_all_writes(&[2]));
    net.paused_nodes = vec![1];
    run_with_leases_for(&mut net, Duration::from_millis(1_500));
    assert_eq!(eligible_readers(&net), [2, 3]);
}

#[test]
fn busy_node_waits_longer_before_it_blames_the_last_replica() {
    let mut net = single_region_cluster(1);
    net.paused_nodes = vec![3];
    net.write(1, 0, 100);
    net.deliver_all();
    for (is_busy, waited_ms, is_blamed) in
        [(false, 299, false), (false, 300, true), (true, 599, false), (true, 600, true)]
    {
        let write = Some((PARTITION, 1, Duration::from_millis(waited_ms)));
        net.handle_input(1, CoreInput::Tick(DriverWaits { write, is_busy, ..DriverWaits::default() }));
        assert_eq!(net.nodes[&1].core.region_sync.lagging_member, is_blamed.then_some(ReplicaId(3)));
    }
}

use super::super::harness::*;
use super::peer_wait::{AwaitedPeers, PeerWait, PeerWaitReason, PeerWaitStatus};
use super::*;

const TIME_STEP: Duration = Duration::from_millis(100);

fn can_serve(net: &TestCluster, node_id: u16) -> bool {
    net.now < net.nodes[&node_id].core.may_serve_local_data_until()
}

fn lag(net: &TestCluster, node_id: u16) -> Duration {
    net.nodes[&node_id].core.replication_lag(net.now)
}

fn connected_cluster(regions: &[u16]) -> TestCluster {
    let mut net = TestCluster::new(1, regions, &ReplicationConfig::default());
    net.connect_all();
    net.run_for(Duration::from_secs(1));
    assert!(net.nodes.keys().all(|at| can_serve(&net, *at)));
    net
}

/// Connects all nodes and delivers all messages. After each message, asserts that the node serves only if it
/// has all writes.
fn assert_serves_only_when_caught_up(net: &mut TestCluster, node_id: u16) {
    net.connect_all();
    while net.deliver_one() {
        assert!(!can_serve(net, node_id) || net.have_all_writes(&[node_id]));
    }
    assert!(can_serve(net, node_id));
}

#[test]
fn starting_node_serves_after_catching_up_with_reachable_peers() {
    let mut net = TestCluster::new(1, &[2, 1], &ReplicationConfig::default());
    (0..50).for_each(|number| net.write(2 + number % 2, number % 4, 10));
    assert!(!can_serve(&net, 1));
    assert_serves_only_when_caught_up(&mut net, 1);
}

#[test]
fn a_partitioned_node_serves_after_a_bounded_wait() {
    let mut net = TestCluster::new(1, &[1, 1], &ReplicationConfig::default());
    net.run_for(Duration::from_millis(3_900));
    assert!(!can_serve(&net, 1));
    net.run_for(Duration::from_millis(700));
    assert!(can_serve(&net, 1));
}

#[test]
fn a_paused_node_serves_nothing_until_it_has_caught_up() {
    let mut net = connected_cluster(&[3]);
    net.paused_nodes = vec![1];
    net.run_for(Duration::from_secs(30));
    net.write(2, 0, 10);
    assert!(!can_serve(&net, 1), "a paused node must not serve, even before its timers fire");
    net.paused_nodes.clear();
    net.advance_clock(TIME_STEP);
    assert_serves_only_when_caught_up(&mut net, 1);
    assert!(can_serve(&net, 2) && can_serve(&net, 3));
}

#[test]
fn stops_serving_when_behind_neighbor_but_not_remote_region() {
    for (regions, keeps_serving) in [(&[2][..], false), (&[1, 1], true)] {
        let mut net = connected_cluster(regions);
        net.drops_entries = true;
        net.write(2, 0, 10);
        net.run_for(Duration::from_secs(2));
        assert_eq!(can_serve(&net, 1), keeps_serving);
        assert!(lag(&net, 1) >= REPLICATION_LAG_WHILE_SERVING_MAX);
        net.drops_entries = false;
        net.converge(Duration::from_secs(3));
        assert!(can_serve(&net, 1));
        assert_eq!(lag(&net, 1), Duration::ZERO);
    }
}

#[test]
fn keeps_serving_after_abandoning_stalled_entries() {
    let mut net = connected_cluster(&[2]);
    net.drops_entries = true;
    net.write(2, 0, 10);
    net.run_for(CATCH_UP_STALL_TIMEOUT + 2 * REPLICATION_LAG_WHILE_SERVING_MAX);
    for _ in 0..100 {
        net.write(2, 0, 10);
        net.run_for(TIME_STEP);
        assert!(can_serve(&net, 1));
    }
}

#[test]
fn deferred_entries_do_not_stop_serving() {
    let mut net = connected_cluster(&[2]);
    net.drops_entries = true;
    net.nodes.get_mut(&1).unwrap().engine.deferred_origins.insert(origin(2));
    for number in 0..50 {
        net.write(2, number % 4, 10);
        net.run_for(TIME_STEP);
        assert!(can_serve(&net, 1));
    }
}

#[test]
fn only_minority_region_reports_lag_until_caught_up() {
    let mut net = connected_cluster(&[1, 1, 1]);
    net.disconnect(1, 3);
    net.disconnect(2, 3);
    net.write(1, 0, 10);
    net.run_for(Duration::from_secs(20));
    assert_eq!((lag(&net, 1), lag(&net, 2)), (Duration::ZERO, Duration::ZERO));
    net.connect(1, 3);
    while !net.have_all_writes(&[3]) {
        assert!(lag(&net, 3) >= Duration::from_secs(20));
        assert!(net.deliver_one());
    }
    assert_eq!(lag(&net, 3), Duration::ZERO);
}

#[test]
fn surviving_region_of_two_reports_no_lag() {
    let mut net = connected_cluster(&[1, 1]);
    net.disconnect(1, 2);
    net.run_for(Duration::from_secs(20));
    assert_eq!(lag(&net, 1), Duration::ZERO);
}

fn awaited(peers: &[u16], reason: PeerWaitReason) -> AwaitedPeers {
    peers.iter().map(|peer| (ReplicaId(*peer), reason)).collect()
}

#[test]
fn peer_wait_lasts_until_every_connected_peer_has_dialed_or_five_minutes() {
    let net = connected_cluster(&[2, 1]);
    let core = &net.nodes[&1].core;
    let mut wait = PeerWait::new(net.now);
    wait.record_dial(ReplicaId(2));
    let remote_peer = || awaited(&[3], PeerWaitReason::HasNotDialed);
    assert_eq!(wait.check(core, net.now + Duration::from_secs(299)), PeerWaitStatus::Waiting(remote_peer()));
    assert_eq!(wait.check(core, net.now + Duration::from_secs(300)), PeerWaitStatus::TimedOut(remote_peer()));
    wait.record_dial(ReplicaId(3));
    assert_eq!(wait.check(core, net.now), PeerWaitStatus::Complete);
}

#[test]
fn peer_wait_ignores_peers_that_do_not_connect() {
    let mut net = TestCluster::new(1, &[2, 1], &ReplicationConfig::default());
    let wait = PeerWait::new(net.now);
    let unconnected = awaited(&[2, 3], PeerWaitReason::NotConnected);
    assert_eq!(wait.check(&net.nodes[&1].core, net.now), PeerWaitStatus::Waiting(unconnected));
    net.run_for(Duration::from_secs(5));
    assert_eq!(wait.check(&net.nodes[&1].core, net.now), PeerWaitStatus::Complete);
}

#[test]
fn peer_wait_includes_catching_up_with_a_peer_that_connects_late() {
    let mut net = TestCluster::new(1, &[1, 1], &ReplicationConfig::default());
    let mut wait = PeerWait::new(net.now);
    wait.record_dial(ReplicaId(2));
    (0..50).for_each(|number| net.write(2, number % 4, 10));
    net.run_for(Duration::from_secs(5));
    assert!(can_serve(&net, 1));
    net.connect_all();
    let is_complete =
        |net: &TestCluster| wait.check(&net.nodes[&1].core, net.now) == PeerWaitStatus::Complete;
    while net.deliver_one() {
        assert!(!is_complete(&net) || net.have_all_writes(&[1]));
    }
    assert!(is_complete(&net));
}

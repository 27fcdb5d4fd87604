use super::super::harness::*;
use super::*;

const STEP: Duration = Duration::from_millis(100);

fn is_current(net: &Net, at: u16) -> bool {
    net.now < net.nodes[&at].core.current_until()
}

fn lag(net: &Net, at: u16) -> Duration {
    net.nodes[&at].core.lag(net.now)
}

fn connected(regions: &[u16]) -> Net {
    let mut net = Net::new(1, regions, &ReplicationConfig::default());
    net.connect_all();
    net.run_for(Duration::from_secs(1));
    assert!(net.nodes.keys().all(|at| is_current(&net, *at)));
    net
}

/// Connects all nodes and delivers all messages. After each message, asserts that the node serves only if it
/// has all writes.
fn serves_only_when_complete(net: &mut Net, at: u16) {
    net.connect_all();
    while net.deliver_one() {
        assert!(!is_current(net, at) || net.have_all(&[at]));
    }
    assert!(is_current(net, at));
}

#[test]
fn a_starting_node_serves_once_it_has_what_every_reachable_peer_had() {
    let mut net = Net::new(1, &[2, 1], &ReplicationConfig::default());
    (0..50).for_each(|number| net.write(2 + number % 2, number % 4, 10));
    assert!(!is_current(&net, 1));
    serves_only_when_complete(&mut net, 1);
}

#[test]
fn a_partitioned_node_serves_after_a_bounded_wait() {
    let mut net = Net::new(1, &[1, 1], &ReplicationConfig::default());
    net.run_for(Duration::from_millis(3_900));
    assert!(!is_current(&net, 1));
    net.run_for(Duration::from_millis(700));
    assert!(is_current(&net, 1));
}

#[test]
fn a_paused_node_serves_nothing_until_it_has_caught_up() {
    let mut net = connected(&[3]);
    net.stuck = vec![1];
    net.run_for(Duration::from_secs(30));
    net.write(2, 0, 10);
    assert!(!is_current(&net, 1), "before any of its timers has run");
    net.stuck.clear();
    net.advance(STEP);
    serves_only_when_complete(&mut net, 1);
    assert!(is_current(&net, 2) && is_current(&net, 3));
}

#[test]
fn a_node_stops_serving_for_a_neighbors_writes_but_not_for_another_regions() {
    for (regions, keeps_serving) in [(&[2][..], false), (&[1, 1], true)] {
        let mut net = connected(regions);
        net.drops_entries = true;
        net.write(2, 0, 10);
        net.run_for(Duration::from_secs(2));
        assert_eq!(is_current(&net, 1), keeps_serving);
        assert!(lag(&net, 1) >= LAG_MAX);
        net.drops_entries = false;
        net.converge(Duration::from_secs(3));
        assert!(is_current(&net, 1));
        assert_eq!(lag(&net, 1), Duration::ZERO);
    }
}

#[test]
fn entries_that_never_arrive_are_abandoned_once() {
    let mut net = connected(&[2]);
    net.drops_entries = true;
    net.write(2, 0, 10);
    net.run_for(STALL_MAX + 2 * LAG_MAX);
    for _ in 0..100 {
        net.write(2, 0, 10);
        net.run_for(STEP);
        assert!(is_current(&net, 1));
    }
}

#[test]
fn entries_that_wait_for_their_timestamp_never_stop_a_node() {
    let mut net = connected(&[2]);
    net.drops_entries = true;
    net.nodes.get_mut(&1).unwrap().log.deferred.insert(origin(2));
    for number in 0..50 {
        net.write(2, number % 4, 10);
        net.run_for(STEP);
        assert!(is_current(&net, 1));
    }
}

#[test]
fn only_the_minority_side_of_a_partition_lags_and_until_it_has_caught_up() {
    let mut net = connected(&[1, 1, 1]);
    net.cut(1, 3);
    net.cut(2, 3);
    net.write(1, 0, 10);
    net.run_for(Duration::from_secs(20));
    assert_eq!((lag(&net, 1), lag(&net, 2)), (Duration::ZERO, Duration::ZERO));
    net.connect(1, 3);
    while !net.have_all(&[3]) {
        assert!(lag(&net, 3) >= Duration::from_secs(20));
        assert!(net.deliver_one());
    }
    assert_eq!(lag(&net, 3), Duration::ZERO);
}

#[test]
fn the_survivor_of_two_regions_does_not_lag() {
    let mut net = connected(&[1, 1]);
    net.cut(1, 2);
    net.run_for(Duration::from_secs(20));
    assert_eq!(lag(&net, 1), Duration::ZERO);
}

//! Tests which nodes serve under each kind of fault.

use std::time::Duration;

use sojourn_base::env::{Rng, SharedRng};
use sojourn_proto::cluster::v1::InSyncState;

use super::region::{Region, nodes};
use crate::in_sync::{Input, NodeFault, Roster};

/// Runs the region with a client that keeps writing. `delay_ms` gives the latency from one node to another.
fn run_with_delays(region: &mut Region, ms: u64, delay_ms: impl Fn(u16, u16) -> u64) {
    for _ in 0..ms / 25 {
        region.pass(Duration::from_millis(25), &[]);
        region.idle_owner().into_iter().for_each(|owner| region.write(owner));
        region.deliver_while(|from, to, age| age >= Duration::from_millis(delay_ms(from, to)));
    }
}

fn run(region: &mut Region, ms: u64) {
    run_with_delays(region, ms, |_, _| 0);
}

fn isolate(region: &mut Region, id: u16) {
    region.ids().for_each(|other| region.disconnect(id, other));
}

fn mark_idle(region: &mut Region, idle: u16) {
    for id in region.ids() {
        let mut roster = region.node(id).machine.roster.clone();
        roster.idle.extend(nodes([idle]));
        region.handle(id, Input::Roster(roster));
    }
}

fn state(region: &Region, id: u16) -> InSyncState {
    region.node(id).machine.status().state()
}

/// Injects a fault into one node of three or five. The others must evict it once, and name it.
fn check_eviction(fault: NodeFault, inject: impl Fn(&mut Region, u16), delay_ms: impl Fn(bool, bool) -> u64) {
    for (size, bad) in [(3, 1), (3, 2), (3, 3), (5, 1), (5, 4)] {
        let mut region = Region::new(size, false);
        let healthy: Vec<u16> = region.ids().filter(|id| *id != bad).collect();
        inject(&mut region, bad);
        let injected_at = region.now;
        for ms in [1_400, 3_000] {
            run_with_delays(&mut region, ms, |from, to| delay_ms(from == bad, to == bad));
            assert_eq!(region.readers(), healthy, "{fault:?}");
            assert_eq!(region.acknowledged_at, region.now);
            assert!(region.node(bad).machine.in_sync_until() <= injected_at + Duration::from_secs(2));
            let status = region.node(healthy[0]).machine.status();
            assert_eq!((status.excluded[0].fault(), status.evictions_total), (fault, 1));
        }
        for id in region.ids() {
            region.node_mut(id).replica.cannot_dial.clear();
            region.node_mut(id).replica.defers = None;
        }
        region.handle(bad, Input::LocalFault(None));
        region.handle(bad, Input::DiskStalled(false));
        region.connect_all();
        run(&mut region, 1_000);
        assert_eq!(region.readers().len(), usize::from(size));
        assert!(region.is_safe());
    }
}

#[test]
fn slow_node_is_evicted() {
    for ms in [200, 350, 1_000, 60_000] {
        check_eviction(NodeFault::Slow, |_, _| {}, |is_sender, _| u64::from(is_sender) * ms);
        check_eviction(NodeFault::Slow, |_, _| {}, |_, is_recipient| u64::from(is_recipient) * ms);
    }
}

#[test]
fn isolated_node_is_evicted() {
    check_eviction(NodeFault::Disconnected, isolate, |_, _| 0);
}

#[test]
fn node_with_connections_in_one_direction_is_evicted() {
    let block_inbound = |region: &mut Region, bad| {
        region.nodes.iter_mut().for_each(|node| node.replica.cannot_dial = [bad].into())
    };
    check_eviction(NodeFault::Undialable, block_inbound, |_, _| 0);
    let block_outbound =
        |region: &mut Region, bad| region.node_mut(bad).replica.cannot_dial = (1..=5).collect();
    check_eviction(NodeFault::Undialable, block_outbound, |_, _| 0);
}

#[test]
fn blocked_port_that_silences_one_link_never_evicts_its_healthy_end() {
    for (blocked, healthy) in [(2, 3), (3, 2)] {
        let mut region = Region::new(3, false);
        let delay_ms = |from, to| u64::from(from != 1 && to != 1) * 60_000;
        // The third node notices only when its next probe is overdue.
        run_with_delays(&mut region, 650, delay_ms);
        region.node_mut(1).replica.cannot_dial = [blocked].into();
        for _ in 0..48 {
            run_with_delays(&mut region, 25, delay_ms);
            assert_ne!(state(&region, healthy), InSyncState::Excluded);
        }
        assert_eq!(region.readers(), [1, healthy]);
    }
}

#[test]
fn node_with_future_dated_writes_is_evicted() {
    let defer =
        |region: &mut Region, bad| region.nodes.iter_mut().for_each(|node| node.replica.defers = Some(bad));
    check_eviction(NodeFault::OutOfSync, defer, |_, _| 0);
}

#[test]
fn node_that_reports_its_own_fault_is_evicted() {
    let fill_disk = |region: &mut Region, bad| region.handle(bad, Input::LocalFault(Some(NodeFault::Disk)));
    check_eviction(NodeFault::Disk, fill_disk, |_, _| 0);
    check_eviction(NodeFault::Disk, |region, bad| region.handle(bad, Input::DiskStalled(true)), |_, _| 0);
}

#[test]
fn node_that_notices_a_regional_stall_first_is_not_evicted() {
    for size in [3, 5] {
        let mut region = Region::new(size, false);
        region.handle(1, Input::DiskStalled(true));
        for (input, ms) in [(Input::ProbingDisk(true), 25), (Input::DiskStalled(true), 1_100)] {
            run(&mut region, ms);
            (2..=size).for_each(|id| region.handle(id, input.clone()));
        }
        run(&mut region, 5_000);
        for id in region.ids() {
            assert_eq!(region.node(id).machine.disk_fault_reports(), u64::from(size) - 1);
            region.handle(id, Input::ProbingDisk(false));
            run(&mut region, 25);
            region.handle(id, Input::DiskStalled(false));
        }
        run(&mut region, 1_000);
        assert!(region.nodes.iter().all(|node| node.machine.status().evictions_total == 0));
    }
}

#[test]
fn evicted_node_returns_when_its_stall_spreads_to_the_region() {
    let failure = Input::LocalFault(Some(NodeFault::Disk));
    for (size, fault, first_reader) in
        [(3, Input::DiskStalled(true), 1), (5, Input::DiskStalled(true), 1), (3, failure, 2)]
    {
        let mut region = Region::new(size, false);
        region.handle(1, fault);
        for id in 2..=size {
            run(&mut region, 2_000);
            assert!(!region.readers().contains(&1));
            region.handle(id, Input::DiskStalled(true));
        }
        for _ in 0..3 {
            run(&mut region, 2_000);
            assert_eq!(region.readers(), Vec::from_iter(first_reader..=size));
        }
        assert!(region.is_safe());
    }
}

#[test]
fn drained_or_stopping_end_of_a_cut_link_makes_way_for_the_other_end() {
    let drain: fn(&mut Region) = |region| mark_idle(region, 2);
    let stop: fn(&mut Region) = |region| region.handle(2, Input::Stopping);
    for (size, is_evicted_first, withdraw) in
        [(3, true, drain), (3, true, stop), (3, false, stop), (5, true, stop), (5, false, stop)]
    {
        let mut region = Region::new(size, false);
        let all_but = |excluded| Vec::from_iter((1..=size).filter(|id| *id != excluded));
        region.disconnect(2, 3);
        if is_evicted_first {
            run(&mut region, 1_400);
            assert_eq!(region.readers(), all_but(3));
        }
        withdraw(&mut region);
        for ms in [1_400, 6_000] {
            run(&mut region, ms);
            assert_eq!(region.readers(), all_but(2));
        }
        assert!(region.is_safe());
    }
}

#[test]
fn stopping_node_serves_unless_it_keeps_another_one_out() {
    let mut region = Region::new(3, false);
    region.handle(2, Input::Stopping);
    run(&mut region, 2_000);
    assert_eq!(region.readers(), [1, 2, 3]);
    isolate(&mut region, 3);
    run(&mut region, 2_000);
    assert_eq!(region.readers(), [1, 2]);
}

#[test]
fn returning_node_displaces_an_idle_member_only_if_their_link_stays_down() {
    for (does_link_open, readers) in [(true, vec![1, 2, 3]), (false, vec![1, 3])] {
        let mut region = Region::new(3, false);
        mark_idle(&mut region, 2);
        isolate(&mut region, 3);
        run(&mut region, 6_000);
        region.connect(1, 3);
        run(&mut region, 3_000);
        assert_eq!(region.readers(), [1, 2]);
        if does_link_open {
            region.connect(2, 3);
        }
        run(&mut region, 2_400);
        assert_eq!(region.readers(), readers);
        assert!(region.is_safe());
    }
}

#[test]
fn restarted_third_node_prefers_the_serving_end_of_a_cut_link() {
    let mut region = Region::new(3, false);
    mark_idle(&mut region, 2);
    isolate(&mut region, 3);
    run(&mut region, 2_000);
    region.disconnect(1, 2);
    run(&mut region, 6_000);
    region.restart(3);
    mark_idle(&mut region, 2);
    region.connect(1, 3);
    region.connect(2, 3);
    run(&mut region, 1_400);
    assert_eq!(region.readers(), [1, 3]);
    assert!(region.is_safe());
}

#[test]
fn cut_link_evicts_one_end_even_if_a_minority_may_serve() {
    for (size, a, b) in [(3, 1, 2), (3, 1, 3), (3, 2, 3), (5, 1, 4)] {
        let mut region = Region::new(size, true);
        region.disconnect(a, b);
        for ms in [1_400, 6_000] {
            run(&mut region, ms);
            assert_eq!(region.readers(), Vec::from_iter(region.ids().filter(|id| *id != b)));
            assert_eq!(state(&region, b), InSyncState::Excluded);
        }
        assert!(region.is_safe());
    }
}

#[test]
fn uniformly_slow_region_evicts_nobody() {
    for ms in [100, 400, 2_000] {
        let mut region = Region::new(3, true);
        region.ids().for_each(|id| region.handle(id, Input::LocalFault(Some(NodeFault::Disk))));
        run_with_delays(&mut region, 6_000, |from, _| ms + 10 * u64::from(from));
        region.ids().for_each(|id| region.handle(id, Input::LocalFault(None)));
        run(&mut region, 1_000);
        assert!(region.nodes.iter().all(|node| node.machine.status().evictions_total == 0), "{ms} ms");
    }
}

fn busy_region(size: u16) -> Region {
    let mut region = Region::new(size, false);
    region.ids().for_each(|id| region.node_mut(id).replica.is_busy = true);
    region
}

#[test]
fn busy_nodes_that_are_late_in_turn_evict_nobody() {
    for size in [3, 5] {
        let mut region = busy_region(size);
        for late in [1, 2].into_iter().cycle().take(40) {
            run_with_delays(&mut region, 750, |from, _| if from == late { 750 } else { 0 });
            run(&mut region, 50);
        }
        assert!(region.nodes.iter().all(|node| node.machine.status().evictions_total == 0), "{size} nodes");
    }
}

#[test]
fn busy_region_evicts_a_node_that_stays_slow() {
    for ms in [500, 60_000] {
        let mut region = busy_region(3);
        run_with_delays(&mut region, 1_600, |from, _| u64::from(from == 1) * ms);
        assert_eq!(region.readers(), [2, 3], "{ms} ms");
    }
}

#[test]
fn flapping_node_stays_out() {
    let mut region = Region::new(3, false);
    for _ in 0..10 {
        run_with_delays(&mut region, 1_500, |from, _| u64::from(from == 1) * 350);
        run(&mut region, 1_500);
    }
    assert_eq!(region.node(2).machine.status().evictions_total, 3);
    run(&mut region, 1_000);
    assert_eq!(region.readers(), [1, 2, 3]);
}

#[test]
fn node_does_not_inherit_the_probation_of_a_neighbor() {
    let mut region = Region::new(3, false);
    for _ in 0..2 {
        run_with_delays(&mut region, 1_500, |from, _| u64::from(from == 1) * 350);
        run(&mut region, 1_500);
    }
    assert_eq!(region.readers(), [1, 2, 3]);
    region.disconnect(1, 2);
    run(&mut region, 1_400);
    assert_eq!(region.readers(), [1, 3]);
    region.connect(1, 2);
    run(&mut region, 700);
    assert_eq!(region.readers(), [1, 2, 3]);
}

#[test]
fn slow_node_does_not_choose_the_first_set_after_a_restart_of_all() {
    let delay_ms = |from, to| u64::from([from, to].contains(&3)) * 400;
    let mut region = Region::new(3, false);
    for id in region.ids() {
        region.restart(id);
        region.handle(id, Input::LocalFault(Some(NodeFault::OutOfSync)));
    }
    region.connect_all();
    run_with_delays(&mut region, 2_000, delay_ms);
    region.ids().for_each(|id| region.handle(id, Input::LocalFault(None)));
    run_with_delays(&mut region, 100, delay_ms);
    for _ in 0..30 {
        run_with_delays(&mut region, 100, delay_ms);
        assert_eq!(region.readers(), [1, 2]);
        assert_ne!(state(&region, 3), InSyncState::Member);
    }
}

#[test]
fn minority_serves_only_until_it_learns_of_the_majority() {
    let mut region = Region::new(3, true);
    isolate(&mut region, 1);
    run(&mut region, 1_000);
    assert_eq!(state(&region, 1), InSyncState::ServingAsMinority);
    region.handle(1, Input::MajorityElsewhere);
    assert_eq!((state(&region, 1), region.readers()), (InSyncState::Excluded, vec![2, 3]));
}

#[test]
fn returning_minority_does_not_displace_the_majority() {
    let mut region = Region::new(3, true);
    isolate(&mut region, 3);
    run(&mut region, 1_000);
    let term = region.node(1).machine.lease_state().ownership_term;
    region.connect_all();
    run(&mut region, 1_000);
    assert_eq!(region.readers(), [1, 2, 3]);
    assert_eq!(region.node(1).machine.lease_state().ownership_term, term);
}

#[test]
fn operator_lets_survivor_serve_until_a_majority_returns() {
    let mut region = Region::new(3, false);
    for _ in 0..2 {
        region.handle(1, Input::ServeAlone);
        region.ids().for_each(|id| isolate(&mut region, id));
        run(&mut region, 5_000);
        assert_eq!((state(&region, 1), region.readers()), (InSyncState::NoMajority, vec![]));
        region.handle(1, Input::ServeAlone);
        assert_eq!((state(&region, 1), region.owners()), (InSyncState::ServingAsMinority, vec![1]));
        region.connect_all();
        run(&mut region, 3_000);
        assert_eq!(region.readers(), [1, 2, 3]);
    }
}

#[test]
fn one_of_two_nodes_continues_alone() {
    let mut region = Region::new(2, false);
    run_with_delays(&mut region, 4_000, |_, _| 350);
    assert_eq!(region.readers().len(), 1);
    run(&mut region, 2_000);
    assert_eq!(region.readers(), [1, 2]);
    assert!(region.is_safe());
    region.restart(1);
    run(&mut region, 700);
    assert_eq!(region.owners(), [2]);
}

#[test]
fn faulty_one_of_two_nodes_does_not_take_over() {
    for (healthy, faulty) in [(1, 2), (2, 1)] {
        let mut region = Region::new(2, true);
        region.handle(faulty, Input::LocalFault(Some(NodeFault::Disk)));
        region.disconnect(1, 2);
        run(&mut region, 1_000);
        region.connect_all();
        run(&mut region, 1_000);
        assert_eq!(region.readers(), [healthy]);
    }
}

#[test]
fn region_that_grows_to_three_nodes_does_not_split() {
    let mut region = Region::new(3, false);
    let roster =
        Roster { nodes: nodes(1..=3), voters: nodes([1, 2]), next_voters: nodes(1..=3), ..Roster::default() };
    region.ids().for_each(|id| region.handle(id, Input::Roster(roster.clone())));
    isolate(&mut region, 1);
    run(&mut region, 2_000);
    assert_eq!(region.readers(), [2, 3]);
    assert!(region.is_safe());
}

#[test]
fn shutdown_causes_no_stall_and_counts_as_no_eviction() {
    let mut region = Region::new(3, false);
    region.handle(1, Input::Leave);
    region.deliver_while(|_, _, _| true);
    assert!(region.node(1).machine.has_left());
    assert_eq!((region.owners(), region.readers()), (vec![2], vec![2, 3]));
    assert!(region.nodes.iter().all(|node| node.machine.status().evictions_total == 0));
}

fn connect_only(region: &mut Region, connected: &[u16]) {
    region.ids().filter(|id| !connected.contains(id)).for_each(|id| isolate(region, id));
    connected.iter().for_each(|a| connected.iter().for_each(|b| region.connect(*a, *b)));
}

#[test]
fn partition_is_served_only_by_a_replica_with_all_writes() {
    let mut region = Region::with_replicas(5, 3, false);
    let steps: [(&[u16], &[u16]); 7] = [
        (&[1, 4, 5], &[1]),
        (&[2, 4, 5], &[]),
        (&[2, 3, 4, 5], &[]),
        (&[1, 2, 3, 4, 5], &[1, 2, 3]),
        // Node 3 gets the writes of node 1 through node 2.
        (&[1, 2, 4, 5], &[1, 2]),
        (&[2, 3, 4, 5], &[2, 3]),
        (&[3, 4, 5], &[3]),
    ];
    for (connected, readers) in steps {
        connect_only(&mut region, connected);
        run(&mut region, 4_000);
        assert_eq!(region.readers(), readers, "{connected:?}");
        assert!(region.is_safe());
    }
}

#[test]
fn replicas_that_fail_in_turn_cause_no_stale_read() {
    for seed in 0..30 {
        let rng = SharedRng::from_seed(seed);
        let pick = |max: u16| rng.with(|rng| rng.random_range(1..=max));
        let (size, replica_count) = if seed % 2 == 0 { (5, 3) } else { (3, 2) };
        let mut region = Region::with_replicas(size, replica_count, false);
        for _ in 0..10 {
            let absent = [pick(size), pick(2 * size)];
            let slow = pick(2 * size);
            connect_only(&mut region, &Vec::from_iter((1..=size).filter(|id| !absent.contains(id))));
            run_with_delays(&mut region, pick(2_500).into(), |from, to| {
                if [from, to].contains(&slow) { 400 } else { 25 }
            });
        }
        region.connect_all();
        run(&mut region, 9_000);
        // No backlog remains, so the region tolerates any single failure again.
        isolate(&mut region, pick(replica_count));
        run(&mut region, 1_500);
        assert_eq!(region.acknowledged_at, region.now, "seed {seed}");
        assert!(region.is_safe(), "seed {seed}");
    }
}

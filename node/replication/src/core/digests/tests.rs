use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};

use crate::ReplicationConfig;
use crate::core::harness::*;
use crate::core::{Event, LocalStorageView};

const ONE_MINUTE: Duration = Duration::from_secs(60);

fn converged_cluster() -> TestCluster {
    let mut net = TestCluster::new(7, &[3, 2], &ReplicationConfig::default());
    net.connect_all();
    for number in 0..20 {
        net.write(1 + number % 5, number % 4, 30);
    }
    net.converge(ONE_MINUTE);
    net
}

fn all_digests_match(net: &TestCluster) -> bool {
    (0..4).map(Partition).all(|partition| {
        let mut digests = net.nodes.values().map(|node| node.engine.digest(partition));
        let first = digests.next();
        digests.all(|digest| Some(digest) == first)
    })
}

fn transfer_count(net: &TestCluster) -> usize {
    net.nodes.values().map(|node| node.received_transfers.len()).sum()
}

#[test]
fn repairs_unlogged_changes_then_stops_transferring() {
    let mut net = converged_cluster();
    net.nodes.get_mut(&2).unwrap().engine.add_unlogged_change(Partition(1), 3);
    net.nodes.get_mut(&5).unwrap().engine.add_unlogged_change(Partition(1), 4);
    assert!(!all_digests_match(&net));
    let differing =
        |net: &TestCluster| net.nodes.values().map(|node| node.core.diverged_partition_count()).max();
    net.run_until("seen", ONE_MINUTE, |net| differing(net) == Some(1));
    net.run_until("repaired", ONE_MINUTE, all_digests_match);
    net.run_until("no partition digests differ", ONE_MINUTE, |net| differing(net) == Some(0));
    let transfers_before = transfer_count(&net);
    assert!(
        net.nodes
            .values()
            .flat_map(|node| &node.received_transfers)
            .all(|(_, partition)| *partition == Partition(1))
    );
    net.run_for(ONE_MINUTE * 10);
    assert_eq!(transfer_count(&net), transfers_before, "no transfer must start once the digests match");
}

#[test]
fn mismatches_with_disconnected_peer_are_not_counted() {
    let mut net = TestCluster::new(7, &[2], &ReplicationConfig::default());
    net.connect_all();
    net.write(1, 0, 30);
    net.converge(ONE_MINUTE);
    for partition in 0..4 {
        net.nodes.get_mut(&2).unwrap().engine.add_unlogged_change(Partition(partition), 3);
    }
    let differing = |net: &TestCluster| net.nodes[&1].core.diverged_partition_count();
    net.run_until("all four mismatches are detected", ONE_MINUTE, |net| differing(net) == 4);
    net.disconnect(1, 2);
    net.run_for(ONE_MINUTE);
    assert_eq!(differing(&net), 0);
    net.connect(1, 2);
    net.run_until("repaired", ONE_MINUTE * 10, all_digests_match);
}

#[test]
fn queued_repair_from_a_disconnected_peer_blocks_no_later_repair() {
    let config = ReplicationConfig { transfers_max: 1, ..ReplicationConfig::default() };
    let mut net = TestCluster::new(7, &[2], &config);
    net.connect_all();
    net.write(1, 0, 30);
    net.converge(ONE_MINUTE);
    // Another partition's transfer occupies the only slot.
    net.nodes.get_mut(&1).unwrap().core.source_peer_by_incoming_partition.insert(Partition(0), ReplicaId(2));
    net.nodes.get_mut(&2).unwrap().engine.add_unlogged_change(Partition(1), 3);
    net.run_until("the repair is queued", ONE_MINUTE, |net| {
        net.nodes[&1].core.queued_transfer_sources.contains_key(&Partition(1))
    });
    net.disconnect(1, 2);
    net.run_for(ONE_MINUTE);
    net.handle_event(1, Event::TransferEnded { partition: Partition(0), brought: None });
    net.connect(1, 2);
    net.run_until("repaired", ONE_MINUTE, all_digests_match);
}

#[test]
fn equal_digests_cause_no_transfer() {
    let mut net = converged_cluster();
    net.run_for(ONE_MINUTE * 10);
    assert_eq!(transfer_count(&net), 0);
}

#[test]
fn transient_mismatch_causes_no_transfer() {
    let mut net = converged_cluster();
    for _ in 0..40 {
        net.nodes.get_mut(&2).unwrap().engine.add_unlogged_change(Partition(1), 3);
        net.run_for(Duration::from_secs(2));
        net.nodes.get_mut(&2).unwrap().engine.remove_unlogged_change(Partition(1), 3);
        net.run_for(Duration::from_secs(4));
    }
    assert_eq!(transfer_count(&net), 0);
}

#[test]
fn ineffective_repairs_back_off_exponentially() {
    let mut net = converged_cluster();
    net.nodes.get_mut(&2).unwrap().engine.unrepairable_partitions = vec![Partition(1)];
    net.nodes.get_mut(&1).unwrap().engine.add_unlogged_change(Partition(1), 3);
    let mut spent = Vec::new();
    for _ in 0..3 {
        let before = net.nodes[&2].received_transfers.len();
        net.run_for(ONE_MINUTE * 20);
        spent.push(net.nodes[&2].received_transfers.len() - before);
    }
    assert!(spent[0] >= 2, "the repair must be retried: {spent:?}");
    assert!(spent[0] <= 12 && spent[2] <= 1, "repair retries must back off: {spent:?}");
}

#[test]
fn finds_and_repairs_a_difference_while_writes_are_always_in_flight() {
    let mut net = converged_cluster();
    net.nodes.get_mut(&5).unwrap().engine.add_unlogged_change(Partition(1), 4);
    let mut was_reported = false;
    for _ in 0..600 {
        // Gossip is sent at the end of a step, so these writes outdate it before it arrives.
        (1..=5).for_each(|node| net.write(node, 0, 30));
        net.run_for(Duration::from_millis(100));
        was_reported |= net.nodes.values().any(|node| node.core.diverged_partition_count() == 1);
    }
    assert!(was_reported);
    for node in net.nodes.values() {
        assert_eq!(node.engine.digest(Partition(1)), net.nodes[&5].engine.digest(Partition(1)));
        assert_eq!(node.core.diverged_partition_count(), 0);
    }
}

#[test]
fn futile_repairs_of_many_partitions_are_a_second_apart() {
    let mut net = converged_cluster();
    for node in net.nodes.values_mut() {
        node.engine.unrepairable_partitions = (0..4).map(Partition).collect();
    }
    for partition in 0..4 {
        net.nodes.get_mut(&2).unwrap().engine.add_unlogged_change(Partition(partition), 3);
    }
    for _ in 0..60 {
        let before = net.nodes[&1].received_transfers.len();
        net.run_for(Duration::from_millis(500));
        assert!(net.nodes[&1].received_transfers.len() <= before + 1);
    }
    assert!((0..4).all(|partition| net.nodes[&1].received_transfers.contains(&(2, Partition(partition)))));
    assert_eq!(net.nodes[&1].core.diverged_partition_count(), 4);
}

use sojourn_model::placement::Layout;
use sojourn_model::session::Partition;

use crate::ReplicationConfig;
use crate::core::harness::*;

use super::*;

const PARTITION: Partition = Partition(0);
const RELEASE_DELAY: Duration = Duration::from_millis(10_000);

/// Builds a cluster of four nodes, in which nodes 1, 2 and 3 are the replicas. The tests then replace node 3
/// with node 4.
fn cluster_before_handover(seed: u64) -> TestCluster {
    let config = ReplicationConfig { release_after_ms: 10_000, ..ReplicationConfig::default() };
    let mut net = TestCluster::new(seed, &[4], &config);
    apply_layout_to_all(&mut net, &layout(1, &[&[1, 2, 3]]));
    net.connect_all();
    net.write(3, 0, 10);
    net.write(1, 0, 10);
    net.deliver_all();
    net
}

fn apply_layout_to_all(net: &mut TestCluster, layout: &Layout) {
    (1..=4).for_each(|node| net.apply_layout(node, layout));
}

fn layout_without_node_3() -> Layout {
    layout(2, &[&[1, 2, 4]])
}

fn handover_progress(net: &TestCluster, node: u16) -> HandoverProgress {
    net.nodes[&node].core.handover_progress(&net.nodes[&node].engine)
}

#[test]
fn releases_handed_over_partition_after_delay() {
    let mut net = cluster_before_handover(1);
    apply_layout_to_all(&mut net, &layout(1, &[&[1, 2, 3]]).with_next_layout(layout_without_node_3()));
    net.run_for(RELEASE_DELAY * 3);
    assert_eq!(
        net.nodes[&3].released_partitions,
        [],
        "a partition that is still served must not be released"
    );
    apply_layout_to_all(&mut net, &layout_without_node_3());
    assert_eq!(handover_progress(&net, 3).partitions, 1);
    net.run_for(RELEASE_DELAY / 2);
    assert_eq!(handover_progress(&net, 3), HandoverProgress { partitions: 1, unconfirmed: 0 });
    assert_eq!(net.nodes[&3].released_partitions, []);
    net.run_for(RELEASE_DELAY);
    assert_eq!(
        (handover_progress(&net, 3), &*net.nodes[&3].released_partitions),
        (HandoverProgress::default(), &[PARTITION][..])
    );
    assert!(net.have_all_writes(&[1, 2, 4]));
}

#[test]
fn replica_reconnect_restarts_release_delay() {
    let mut net = cluster_before_handover(2);
    apply_layout_to_all(&mut net, &layout_without_node_3());
    for _ in 0..6 {
        net.run_for(RELEASE_DELAY / 2);
        net.disconnect(2, 3);
        assert_eq!(handover_progress(&net, 3).unconfirmed, 1);
        net.connect(2, 3);
    }
    assert_eq!(net.nodes[&3].released_partitions, []);
    net.run_for(RELEASE_DELAY * 2);
    assert_eq!(net.nodes[&3].released_partitions, [PARTITION]);
}

#[test]
fn reassigned_partition_is_not_released() {
    let mut net = cluster_before_handover(3);
    apply_layout_to_all(&mut net, &layout_without_node_3());
    net.run_for(RELEASE_DELAY / 2);
    apply_layout_to_all(&mut net, &layout_without_node_3().with_next_layout(layout(3, &[&[1, 2, 3]])));
    net.run_for(RELEASE_DELAY * 3);
    assert_eq!(net.nodes[&3].released_partitions, []);
}

#[test]
fn transfers_unlogged_changes_before_release() {
    let mut net = cluster_before_handover(4);
    apply_layout_to_all(&mut net, &layout_without_node_3());
    net.run_for(RELEASE_DELAY / 2);
    net.nodes.get_mut(&3).unwrap().engine.add_unlogged_change(PARTITION, 1);
    net.run_for(RELEASE_DELAY);
    assert_eq!(net.nodes[&3].released_partitions, []);
    assert_eq!(net.nodes[&1].received_transfers, [(3, PARTITION)]);
    net.run_for(RELEASE_DELAY * 2);
    assert_eq!(net.nodes[&3].released_partitions, [PARTITION]);
}

#[test]
fn entry_after_a_gap_is_confirmed() {
    let mut net = cluster_before_handover(4);
    apply_layout_to_all(&mut net, &layout_without_node_3());
    net.run_for(RELEASE_DELAY / 4);
    net.write(1, 0, 10);
    net.write(1, 0, 10);
    net.deliver_all();
    // Node 3 is no longer a replica, so the entry before this late one never arrives.
    let late_entry = net.nodes[&1].engine.entry(PARTITION, origin(1), 3);
    net.nodes.get_mut(&3).unwrap().engine.insert(late_entry);
    assert_eq!(handover_progress(&net, 3).unconfirmed, 1);
    net.run_for(RELEASE_DELAY / 2);
    assert_eq!(handover_progress(&net, 3), HandoverProgress { partitions: 1, unconfirmed: 0 });
}

use std::time::Duration;

use sojourn_base::env::Rng;

use super::super::harness::*;
use super::*;
use crate::config::ReplicationConfig;

const PARTITION: Partition = Partition(0);

fn vector(seq: u64) -> VersionVector {
    crdts::Dot::new(origin(2), seq).into()
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl PeerStalenessTracker {
    fn report_at(&mut self, seq: u64, at_ms: u64, local_seq: u64) {
        self.record_peer_version_vectors(PartitionVectors::from([(PARTITION, vector(seq))]));
        self.mark_peer_vectors_up_to_date_at(ms(at_ms), &FixedVectorEngine(vector(local_seq)));
    }

    fn fresh_as_of_ms(&self, local_seq: u64) -> Option<u64> {
        self.up_to_date_as_of(PARTITION, &FixedVectorEngine(vector(local_seq)))
            .map(|as_of| u64::try_from(as_of.as_millis()).unwrap())
    }
}

#[test]
fn report_counts_only_after_its_entries_arrive() {
    let mut reported = PeerStalenessTracker::default();
    assert_eq!(reported.fresh_as_of_ms(9), None, "freshness must be unknown before any report");
    reported.record_peer_version_vectors(PartitionVectors::from([(PARTITION, vector(3))]));
    assert_eq!(
        reported.fresh_as_of_ms(9),
        None,
        "freshness must be unknown until a heartbeat dates the report"
    );
    reported.mark_peer_vectors_up_to_date_at(ms(100), &FixedVectorEngine(vector(2)));
    assert_eq!((reported.fresh_as_of_ms(2), reported.fresh_as_of_ms(3)), (None, Some(100)));
    reported.report_at(5, 200, 3);
    reported.mark_peer_vectors_up_to_date_at(ms(300), &FixedVectorEngine(vector(3)));
    assert_eq!(
        (reported.fresh_as_of_ms(3), reported.fresh_as_of_ms(4), reported.fresh_as_of_ms(5)),
        (Some(100), Some(100), Some(300))
    );
    reported.mark_peer_vectors_up_to_date_at(ms(400), &FixedVectorEngine(vector(5)));
    assert_eq!(reported.fresh_as_of_ms(5), Some(400));
    assert_eq!(reported.partitions[&PARTITION].catch_up_targets.len(), 0);
}

#[test]
fn unreported_partition_is_not_fresh() {
    let mut reported = PeerStalenessTracker::default();
    reported.mark_peer_vectors_up_to_date_at(ms(100), &FixedVectorEngine(vector(0)));
    assert_eq!(reported.fresh_as_of_ms(0), None);
    reported.record_peer_version_vectors(PartitionVectors::from([(PARTITION, VersionVector::new())]));
    reported.mark_peer_vectors_up_to_date_at(ms(200), &FixedVectorEngine(vector(0)));
    assert_eq!(reported.fresh_as_of_ms(0), Some(200), "a partition reported as empty must be fresh");
}

#[test]
fn new_link_drops_pending_reports_but_keeps_freshness() {
    let mut reported = PeerStalenessTracker::default();
    reported.report_at(3, 100, 3);
    reported.mark_peer_vectors_up_to_date_at(ms(200), &FixedVectorEngine(vector(3)));
    reported.report_at(9, 300, 3);
    reported.reset_for_new_link(&FixedVectorEngine(vector(3)));
    assert_eq!((reported.fresh_as_of_ms(3), reported.fresh_as_of_ms(9)), (Some(200), Some(200)));
    reported.mark_peer_vectors_up_to_date_at(ms(400), &FixedVectorEngine(vector(9)));
    assert_eq!(
        reported.fresh_as_of_ms(9),
        Some(200),
        "freshness must not advance without a report on the new link"
    );
    reported.report_at(4, 500, 9);
    assert_eq!(reported.fresh_as_of_ms(9), Some(500));
}

#[test]
fn pending_reports_are_bounded_and_merging_overestimates_staleness() {
    let mut reported = PeerStalenessTracker::default();
    for number in 1..=50 {
        reported.report_at(number, number * 10, 0);
        assert!(reported.partitions[&PARTITION].catch_up_targets.len() <= CATCH_UP_TARGETS_PER_PARTITION_MAX);
    }
    assert_eq!(
        (reported.fresh_as_of_ms(0), reported.fresh_as_of_ms(1), reported.fresh_as_of_ms(4)),
        (None, Some(10), Some(30))
    );
    assert_eq!((reported.fresh_as_of_ms(49), reported.fresh_as_of_ms(50)), (Some(30), Some(500)));
}

/// Asserts that a node has every entry that any replica stored before the node's reported freshness time for
/// that replica's region.
fn assert_freshness_is_sound(net: &TestCluster, node_id: u16, seed: u64) {
    let node = &net.nodes[&node_id];
    for number in 0..PARTITION_COUNT {
        let partition = Partition(u16::try_from(number).unwrap());
        let fresh = node.core.fresh_as_of(partition, net.now, &node.engine);
        let local_vector = node.engine.vector(partition);
        for ((holder, entry_partition, origin, seq), since) in &net.entry_stored_at {
            // Skip removed nodes. Their writes are still checked through the remaining nodes that store them.
            let Some(region) = node.core.topology.region_of(ReplicaId(*holder)) else { continue };
            let is_claimed =
                *entry_partition == partition && fresh[region].is_some_and(|as_of| *since < as_of);
            let has = local_vector.get(origin) >= *seq
                || net.entry_stored_at.contains_key(&(node_id, *entry_partition, *origin, *seq));
            assert!(!is_claimed || has, "seed {seed}: {node_id} claims {fresh:?} and lacks {origin:?} {seq}");
        }
    }
}

/// Checks that staleness is never underestimated, despite disconnects, delays and relaying.
#[test]
fn staleness_is_never_underestimated() {
    for seed in 0..6 {
        let mut net = TestCluster::new(seed, &[2, 2, 1], &ReplicationConfig::default());
        net.connect_all();
        let mut claimed = 0;
        for _ in 0..1_000 {
            let pairs = net.node_pairs();
            let (a, b) = pairs[net.rng.random_range(0..pairs.len())];
            match net.rng.random_range(0..100) {
                0..10 => {
                    let partition = net.rng.random_range(0..4);
                    net.write(a, partition, 10);
                }
                10..12 => net.disconnect(a, b),
                12..17 => net.connect(a, b),
                17..30 => net.advance_clock(ms(70)),
                _ => {
                    for _ in 0..8 {
                        net.deliver_one();
                    }
                }
            }
            assert_freshness_is_sound(&net, a, seed);
            let node = &net.nodes[&a];
            claimed += usize::from(
                node.core.fresh_as_of(PARTITION, net.now, &node.engine).values().all(Option::is_some),
            );
        }
        assert!(claimed > 100, "seed {seed}: only {claimed} freshness claims were checked");
        run_until_all_fresh(&mut net);
    }
}

/// Connects all nodes, and runs until each is fresh to within 1.2 seconds (just over two heartbeats) for
/// every region.
fn run_until_all_fresh(net: &mut TestCluster) {
    let is_fresh = |net: &TestCluster| {
        net.nodes.values().all(|node| {
            let fresh = node.core.fresh_as_of(PARTITION, net.now, &node.engine);
            fresh.values().all(|as_of| as_of.is_some_and(|as_of| net.now - as_of <= ms(1_200)))
        })
    };
    net.run_until("fresh", Duration::from_secs(60), is_fresh);
}

#[test]
fn isolated_node_goes_stale_and_learns_removed_nodes_writes_from_survivor() {
    let mut net = TestCluster::new(1, &[1, 2], &ReplicationConfig::default());
    net.run_until("converged", Duration::from_secs(60), |net| net.now > ms(3_000));
    let as_of =
        |net: &TestCluster| net.nodes[&1].core.fresh_as_of(PARTITION, net.now, &net.nodes[&1].engine)["r1"];
    let before = as_of(&net).unwrap();
    net.disconnect(1, 2);
    net.disconnect(1, 3);
    net.write(2, 0, 10);
    for _ in 0..30 {
        net.deliver_all();
        net.advance_clock(ms(100));
    }
    assert_eq!(as_of(&net), Some(before), "freshness must not advance during a network partition");
    // Remove node 2 from the cluster, so that only node 3 has its write.
    net.disconnect(2, 3);
    net.notify_removed(1, 2);
    net.notify_removed(3, 2);
    assert_freshness_is_sound(&net, 1, 0);
    net.connect(1, 3);
    for _ in 0..100 {
        net.deliver_one();
        net.advance_clock(ms(10));
        assert_freshness_is_sound(&net, 1, 0);
    }
}

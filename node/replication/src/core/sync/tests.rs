use sojourn_base::env::{Rng, StdRng};
use sojourn_model::placement::Layout;
use sojourn_model::session::{Origin, VersionVector};

use crate::ReplicationConfig;
use crate::core::harness::*;
use crate::core::{Effect, Event};

use super::*;

const ONE_MINUTE: Duration = Duration::from_secs(60);

fn covers_all_vectors(actual: &PartitionVectors, wanted: &PartitionVectors) -> bool {
    let holds = |(partition, vector): (&Partition, &VersionVector)| {
        vector.dots.iter().all(|(origin, seq)| actual[partition].get(origin) >= *seq)
    };
    wanted.iter().all(holds)
}

fn has_reported_synced(net: &TestCluster, node: u16) -> bool {
    !net.nodes[&node].sync_reports.is_empty()
}

/// Returns a layout change in which region `r0` moves from nodes 1 to 4 to nodes 1, 2 and 5. Region `r1` is
/// unchanged.
fn layout_change() -> Layout {
    layout(1, &[&[1, 2, 3, 4], &[6, 7]]).with_next_layout(layout(2, &[&[1, 2, 5], &[6, 7]]))
}

fn cluster_before_layout_change(seed: u64) -> TestCluster {
    let mut net = TestCluster::new(seed, &[5, 2], &ReplicationConfig::default());
    for node in 1..=7 {
        net.apply_layout(node, &layout(1, &[&[1, 2, 3, 4], &[6, 7]]));
    }
    net.connect_all();
    net.deliver_all();
    net
}

#[test]
fn node_joining_under_load_syncs_all_majority_writes() {
    for seed in 0..20 {
        let mut net = cluster_before_layout_change(seed);
        let mut known: BTreeMap<u16, PartitionVectors> = BTreeMap::new();
        for step in 0..1_500 {
            let pairs = net.node_pairs();
            let (a, b) = pairs[net.rng.random_range(0..pairs.len())];
            match net.rng.random_range(0..100) {
                0..25 if a != 5 => {
                    let partition = net.rng.random_range(0..4);
                    let bytes = net.rng.random_range(0..200);
                    net.write(a, partition, bytes);
                }
                25..27 => net.disconnect(a, b),
                27..33 => net.connect(a, b),
                33..36 => net.advance_clock(Duration::from_millis(50)),
                36..38 if step > 300 && !known.contains_key(&a) => {
                    known.insert(a, net.vectors(a));
                    net.apply_layout(a, &layout_change());
                }
                _ => {
                    net.deliver_one();
                }
            }
        }
        let late: Vec<u16> = (1..=7).filter(|node| !known.contains_key(node)).collect();
        for node in late {
            known.insert(node, net.vectors(node));
            net.apply_layout(node, &layout_change());
        }
        net.run_until("synced", ONE_MINUTE, |net| has_reported_synced(net, 5));
        let (version, held) = &net.nodes[&5].sync_reports[0];
        assert_eq!(*version, 2);
        // Compute the writes that three of the four old replicas had when they learned of the change. For
        // each origin, that is the third-highest sequence number.
        let mut acknowledged = PartitionVectors::new();
        for partition in (0..4).map(Partition) {
            for origin in (1..=7).map(origin) {
                let mut numbers: Vec<u64> =
                    (1..=4).map(|node| known[&node][&partition].get(&origin)).collect();
                numbers.sort_unstable();
                acknowledged.entry(partition).or_default().dots.insert(origin, numbers[1]);
            }
        }
        assert!(covers_all_vectors(held, &acknowledged), "seed {seed}: sync was reported too early");
        assert!((1..=7).filter(|node| *node != 5).all(|node| !has_reported_synced(&net, node)));
        net.run_until("complete", ONE_MINUTE, |net| net.have_all_writes(&[1, 2, 5, 6, 7]));
    }
}

#[test]
fn sync_is_not_reported_until_majority_knows_layout() {
    let mut net = cluster_before_layout_change(3);
    net.write(1, 0, 10);
    net.deliver_all();
    net.apply_layout(5, &layout_change());
    let wait = |net: &mut TestCluster, seconds: u32| {
        for _ in 0..seconds * 10 {
            net.deliver_all();
            net.advance_clock(Duration::from_millis(100));
        }
    };
    wait(&mut net, 20);
    net.apply_layout(1, &layout_change());
    net.apply_layout(2, &layout_change());
    wait(&mut net, 20);
    assert!(!has_reported_synced(&net, 5), "two of four replicas must not count as a majority");
    net.apply_layout(3, &layout_change());
    wait(&mut net, 4);
    assert!(!has_reported_synced(&net, 5), "sync must wait for a connected replica");
    wait(&mut net, 4);
    assert!(has_reported_synced(&net, 5), "the wait for a connected replica must time out");
    wait(&mut net, 10);
    assert!(
        net.nodes[&5].sync_reports.len() > 1,
        "the sync report must repeat until the membership records it"
    );
    let before = net.nodes[&5].sync_reports.len();
    net.apply_layout(5, &layout(2, &[&[1, 2, 5], &[6, 7]]));
    wait(&mut net, 10);
    assert_eq!(net.nodes[&5].sync_reports.len(), before);
}

#[test]
fn new_layout_version_restarts_sync() {
    let mut net = cluster_before_layout_change(3);
    for node in 1..=7 {
        net.apply_layout(node, &layout_change());
    }
    net.run_until("synced", ONE_MINUTE, |net| has_reported_synced(net, 5));
    let again = layout(1, &[&[1, 2, 3, 4], &[6, 7]]).with_next_layout(layout(3, &[&[1, 5], &[6, 7]]));
    for node in (1..=7).filter(|node| *node != 3) {
        net.apply_layout(node, &again);
    }
    net.nodes.get_mut(&5).unwrap().sync_reports.clear();
    net.deliver_all();
    assert!(!has_reported_synced(&net, 5), "a sync point for another layout must be ignored");
    net.apply_layout(3, &again);
    net.run_until("synced", ONE_MINUTE, |net| has_reported_synced(net, 5));
    assert_eq!(net.nodes[&5].sync_reports[0].0, 3);
}

#[test]
fn new_region_syncs_from_any_reachable_region() {
    let mut net = TestCluster::new(4, &[3, 2, 1], &ReplicationConfig::default());
    let old: [&[u16]; 2] = [&[1, 2, 3], &[4, 5]];
    let next: [&[u16]; 3] = [&[1, 2, 3], &[4, 5], &[6]];
    let change = layout(1, &old).with_next_layout(layout(2, &next));
    for node in 1..=6 {
        net.apply_layout(node, &layout(1, &old));
    }
    for (a, b) in net.node_pairs().into_iter().filter(|(a, b)| ![*a, *b].iter().any(|id| [4, 5].contains(id)))
    {
        net.connect(a, b);
    }
    for number in 0..40 {
        net.write(1 + number % 3, number % 4, 30);
    }
    net.deliver_all();
    let written = net.vectors(1);
    for node in 1..=6 {
        net.apply_layout(node, &change);
    }
    for _ in 0..100 {
        net.deliver_all();
        net.advance_clock(Duration::from_millis(100));
    }
    assert!(has_reported_synced(&net, 6), "sync must complete although r1 is partitioned");
    assert!(covers_all_vectors(&net.nodes[&6].sync_reports[0].1, &written));
}

#[test]
fn entries_beyond_gap_are_synced_by_transfer() {
    let mut net = TestCluster::new(5, &[4], &ReplicationConfig::default());
    for node in 1..=4 {
        net.apply_layout(node, &layout(1, &[&[1, 2, 3]]));
    }
    // Node 3 fails permanently, and only the second of its two writes reaches other nodes.
    net.write(3, 0, 10);
    net.write(3, 0, 10);
    let second = net.nodes[&3].engine.entry(Partition(0), origin(3), 2);
    for node in [1, 2] {
        net.nodes.get_mut(&node).unwrap().engine.insert(second.clone());
    }
    for (a, b) in [(1, 2), (1, 4), (2, 4)] {
        net.connect(a, b);
    }
    for node in [1, 2, 4] {
        net.apply_layout(node, &layout(1, &[&[1, 2, 3]]).with_next_layout(layout(2, &[&[1, 2, 4]])));
    }
    for _ in 0..300 {
        net.deliver_all();
        net.advance_clock(Duration::from_millis(100));
        if net.nodes[&4].received_transfers.len() == 2 {
            break;
        }
        assert!(!has_reported_synced(&net, 4), "sync must wait for a possibly acknowledged entry");
    }
    for _ in 0..100 {
        net.deliver_all();
        net.advance_clock(Duration::from_millis(100));
    }
    assert!(has_reported_synced(&net, 4));
    assert_eq!(net.nodes[&4].received_transfers, [(1, Partition(0)), (2, Partition(0))]);
}

#[test]
fn writes_of_partitioned_former_replica_are_handed_over() {
    let mut net = cluster_before_layout_change(6);
    for peer in [1, 2, 3, 5, 6, 7] {
        net.disconnect(4, peer);
    }
    net.write(4, 0, 10);
    let others = [1, 2, 3, 5, 6, 7];
    for node in others {
        net.apply_layout(node, &layout_change());
    }
    for _ in 0..50 {
        net.deliver_all();
        net.advance_clock(Duration::from_millis(100));
    }
    assert!(has_reported_synced(&net, 5));
    let after = layout(2, &[&[1, 2, 5], &[6, 7]]);
    for node in 1..=7 {
        net.apply_layout(node, &after);
    }
    assert!(!net.have_all_writes(&[5]));
    net.run_until("the new replicas have all writes", ONE_MINUTE, |net| {
        net.have_all_writes(&[1, 2, 5, 6, 7])
    });
    net.deliver_all();
    // Once the handover is confirmed, the former replica stops sending version vectors.
    let mut rng: StdRng = sojourn_base::env::SeedableRng::seed_from_u64(1);
    net.advance_clock(Duration::from_secs(1));
    net.deliver_all();
    let node = net.nodes.get_mut(&4).unwrap();
    let effects = node.core.handle_event(Event::Tick, clock_at(net.now + ONE_MINUTE), &node.engine, &mut rng);
    let vectors =
        |effect: &Effect| matches!(effect, Effect::Send { message: PeerControlMessage::Vectors { .. }, .. });
    assert!(!effects.iter().any(vectors), "{effects:?}");
}

#[test]
fn sync_point_is_reached_only_when_all_origins_are_covered() {
    let vector = |seqs: [u64; 2]| -> VersionVector {
        let mut vector = VersionVector::default();
        for (replica, seq) in (1..).zip(seqs) {
            let origin: Origin = origin(replica);
            vector.dots.insert(origin, seq);
        }
        vector
    };
    let point = vector([5, 3]);
    let mut point = SyncProgressFromReplica {
        target_vector: point,
        has_caught_up: false,
        missing_entry_count: u64::MAX,
        last_progress_at: Duration::ZERO,
        is_record_transfer_running: false,
    };
    point.update_progress(Partition(0), &FixedVectorEngine(vector([9, 2])), Duration::from_secs(1));
    assert!(!point.has_caught_up && point.last_progress_at == Duration::from_secs(1));
    point.update_progress(Partition(0), &FixedVectorEngine(vector([99, 2])), Duration::from_secs(2));
    assert!(
        point.last_progress_at == Duration::from_secs(1),
        "entries beyond the sync point must not count as progress"
    );
    point.update_progress(Partition(0), &FixedVectorEngine(vector([5, 3])), Duration::from_secs(3));
    assert!(point.has_caught_up);
}

#[test]
fn sync_needs_majority_of_a_single_group() {
    let group = |ids: &[u16]| ids.iter().copied().map(ReplicaId).collect::<Vec<_>>();
    let has_caught_up = |ids: &[u16]| {
        let point = |has_caught_up| SyncProgressFromReplica {
            target_vector: VersionVector::default(),
            has_caught_up,
            missing_entry_count: u64::MAX,
            last_progress_at: Duration::ZERO,
            is_record_transfer_running: false,
        };
        let progress_by_source_replica = ids.iter().map(|id| (ReplicaId(*id), point(true))).collect();
        let source_replica_groups = vec![group(&[1, 2, 3]), group(&[4, 5])];
        PartitionSyncProgress {
            source_replica_groups,
            progress_by_source_replica,
            caught_up_with_majority_at: None,
            is_synced: false,
        }
    };
    let synced = |ids: &[u16]| has_caught_up(ids).has_caught_up_with_majority(ReplicaId(9));
    assert!(!synced(&[1]) && synced(&[1, 2]) && !synced(&[4]) && synced(&[4, 5]));
    assert!(!synced(&[1, 4]), "replicas from different groups must not form a majority");
    assert!(
        has_caught_up(&[1]).has_caught_up_with_majority(ReplicaId(2)),
        "the node must count itself toward its group's majority"
    );
    let done = |connected, now| {
        let mut syncing = has_caught_up(&[1, 2]);
        syncing.caught_up_with_majority_at = Some(Duration::ZERO);
        let is_connected = |peer| peer == ReplicaId(connected);
        syncing.check_if_sync_is_complete(
            ReplicaId(9),
            is_connected,
            Duration::from_secs(5),
            Duration::from_secs(now),
        )
    };
    assert!(done(1, 0) && !done(3, 4) && done(3, 5));
}

#[test]
fn copy_leaves_room_for_client_writes_on_a_slow_neighbors_link() {
    let mut net = cluster_before_layout_change(1);
    for _ in 0..200 {
        net.write(1, 0, 1_000);
    }
    net.deliver_all();
    (1..=7).for_each(|node| net.apply_layout(node, &layout_change()));
    let mut bytes_max = 0;
    while bytes_max == 0 {
        if !net.deliver_one() {
            net.advance_clock(Duration::from_millis(10));
        }
        bytes_max = bytes_in_flight_to_new_replica(&net);
    }
    net.paused_nodes.push(5);
    net.run_for(Duration::from_millis(300));
    bytes_max = bytes_max.max(bytes_in_flight_to_new_replica(&net));
    assert!(bytes_max < 20_000, "a write would wait behind {bytes_max} bytes");
    net.paused_nodes.clear();
    net.run_until("complete", ONE_MINUTE, |net| net.have_all_writes(&[1, 5]));
}

#[test]
fn new_writes_overtake_the_copy_and_never_extend_it() {
    let mut net = cluster_before_layout_change(1);
    (0..200).for_each(|_| net.write(1, 0, 1_000));
    net.deliver_all();
    (1..=7).for_each(|node| net.apply_layout(node, &layout_change()));
    while bytes_in_flight_to_new_replica(&net) == 0 {
        if !net.deliver_one() {
            net.advance_clock(Duration::from_millis(10));
        }
    }
    let copy_bytes = bytes_in_flight_to_new_replica(&net);
    net.write(1, 0, 1_000);
    assert!(bytes_in_flight_to_new_replica(&net) > copy_bytes + 1_000);
    let core = &mut net.nodes.get_mut(&1).unwrap().core;
    let key = (Partition(0), core.topology.local_origin());
    core.schedule_catch_up(ReplicaId(5), key, 0, 201, Duration::ZERO);
    assert_eq!(core.peers[&ReplicaId(5)].link.as_ref().unwrap().catch_up_ranges[&key].last_seq, 200);
    net.run_until("complete", ONE_MINUTE, |net| net.have_all_writes(&[1, 5]));
}

fn bytes_in_flight_to_new_replica(net: &TestCluster) -> usize {
    net.nodes[&1].core.peers[&ReplicaId(5)].link.as_ref().unwrap().in_flight_bytes
}

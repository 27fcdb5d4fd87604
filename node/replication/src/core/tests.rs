use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::env::{Rng, SeedableRng};
use sojourn_model::session::Dot;
use sojourn_storage::engine::LogEntry;

use super::harness::*;
use super::*;

const REGION_SIZES: [u16; 2] = [3, 3];

fn small_buffer_config() -> ReplicationConfig {
    ReplicationConfig {
        buffer_bytes_max: 4_000,
        in_flight_bytes_max: 2_000,
        batch_bytes_max: 1_000,
        batch_entries_max: 8,
        ..ReplicationConfig::default()
    }
}

/// A single replication core without a network, whose effects the test inspects directly.
struct StandaloneNode {
    core: ReplicationCore,
    engine: FakeEngine,
    rng: StdRng,
}

impl StandaloneNode {
    fn new(me: u16, regions: &[u16]) -> Self {
        let core = ReplicationCore::new(
            ReplicationConfig::default(),
            topology(me, regions),
            CLOCK_BOUNDS,
            clock_at(Duration::ZERO),
        );
        Self { core, engine: FakeEngine::default(), rng: StdRng::seed_from_u64(1) }
    }

    fn handle_at(&mut self, ms: u64, event: Event) -> Vec<Effect> {
        let mut effects =
            self.core.handle_event(event, clock_at(Duration::from_millis(ms)), &self.engine, &mut self.rng);
        effects.retain(|effect| !matches!(effect, Effect::AllowServingRequestsUntil { .. }));
        effects
    }

    fn connect(&mut self, peer: u16) {
        let link = peer.into();
        self.handle_at(0, Event::Connected { peer: origin(peer), link });
        let vectors = (0..4).map(|partition| (Partition(partition), VersionVector::default())).collect();
        self.receive(0, peer, PeerControlMessage::Vectors { vectors, reply_wanted: false });
    }

    fn receive(&mut self, ms: u64, peer: u16, message: PeerControlMessage) -> Vec<Effect> {
        self.handle_at(ms, Event::Received { from: ReplicaId(peer), link: peer.into(), message })
    }
}

fn entry(replica: u16, seq: u64) -> Arc<LogEntry> {
    let fragment = Bytes::from_static(b"fragment");
    Arc::new(LogEntry {
        origin: origin(replica),
        seq,
        key: key_in_partition(0),
        ack: true,
        fragment,
        trace: None,
    })
}

fn send_entries_effect(to: u16, entries: &[Arc<LogEntry>], relay: bool) -> Effect {
    Effect::SendEntries { to: ReplicaId(to), entries: entries.to_vec(), relay }
}

#[test]
fn pushes_local_writes_to_neighbors_and_one_relay() {
    let mut node = StandaloneNode::new(1, &REGION_SIZES);
    for peer in 2..=6 {
        node.connect(peer);
    }
    let effects = node.handle_at(1, Event::Committed(vec![entry(1, 1), entry(1, 2)]));
    let both = [entry(1, 1), entry(1, 2)];
    assert_eq!(
        effects,
        [
            send_entries_effect(2, &both, false),
            send_entries_effect(3, &both, false),
            send_entries_effect(6, &both, true)
        ]
    );
}

#[test]
fn reroutes_unacked_entries_when_relay_disconnects() {
    let mut node = StandaloneNode::new(1, &REGION_SIZES);
    for peer in 4..=6 {
        node.connect(peer);
    }
    assert_eq!(
        node.handle_at(1, Event::Committed(vec![entry(1, 1)])),
        [send_entries_effect(6, &[entry(1, 1)], true)]
    );
    let effects = node.handle_at(2, Event::Disconnected { peer: ReplicaId(6), link: 6 });
    assert_eq!(effects, [send_entries_effect(5, &[entry(1, 1)], true)]);
    assert_eq!(
        node.handle_at(3, Event::Disconnected { peer: ReplicaId(5), link: 999 }),
        [],
        "a disconnect from an older link must be ignored"
    );
}

#[test]
fn relay_forwards_to_neighbors_and_confirms_to_origin() {
    let mut node = StandaloneNode::new(4, &REGION_SIZES);
    for peer in [1, 5, 6] {
        node.connect(peer);
    }
    let event = Event::EntriesApplied { from: ReplicaId(1), link: 1, taken: 2, pass_on: vec![entry(1, 1)] };
    let applied = WriteConfirmation { incarnation: 1, dots: vec![(Partition(0), 1)] };
    let expected = [
        Effect::Send { to: ReplicaId(1), message: PeerControlMessage::BatchAck { entries: 2 } },
        send_entries_effect(5, &[entry(1, 1)], false),
        send_entries_effect(6, &[entry(1, 1)], false),
    ];
    assert_eq!(node.handle_at(1, event), expected);
    let synced = Event::EntriesSynced(vec![(Partition(0), Dot { origin: origin(1), seq: 1 })]);
    let confirmation = Effect::Send { to: ReplicaId(1), message: PeerControlMessage::Applied(applied) };
    assert_eq!(node.handle_at(1, synced), [confirmation]);
}

#[test]
fn skips_entries_that_peer_already_has() {
    let mut node = StandaloneNode::new(1, &[2]);
    node.connect(2);
    let vectors = BTreeMap::from([(Partition(0), VersionVector::from(crdts::Dot::new(origin(1), 5)))]);
    node.receive(1, 2, PeerControlMessage::Vectors { vectors, reply_wanted: false });
    let effects = node.handle_at(2, Event::Committed(vec![entry(1, 5), entry(1, 6)]));
    assert_eq!(effects, [send_entries_effect(2, &[entry(1, 6)], false)]);
}

#[test]
fn batch_ack_does_not_prove_that_peer_stores_entry() {
    let mut node = StandaloneNode::new(1, &[2]);
    node.connect(2);
    let vector = VersionVector::from(crdts::Dot::new(origin(1), 1));
    let holds =
        |node: &StandaloneNode| node.core.is_peer_known_to_have_entries(ReplicaId(2), Partition(0), &vector);
    node.handle_at(1, Event::Committed(vec![entry(1, 1)]));
    node.receive(2, 2, PeerControlMessage::BatchAck { entries: 1 });
    assert!(!holds(&node), "a batch ack must not prove that the peer stores the entry");
    let vectors = BTreeMap::from([(Partition(0), vector.clone())]);
    node.receive(3, 2, PeerControlMessage::Vectors { vectors, reply_wanted: false });
    assert!(holds(&node));
    node.handle_at(4, Event::Disconnected { peer: ReplicaId(2), link: 2 });
    assert!(!holds(&node), "a disconnected peer must not be assumed to have the entry");
}

#[test]
fn replies_to_gossip_only_when_hashes_differ() {
    let mut node = StandaloneNode::new(1, &[2]);
    node.connect(2);
    let vectors: PartitionVectors =
        (0..4).map(|number| (Partition(number), node.engine.vector(Partition(number)))).collect();
    let hash = crate::vectors::hash(&vectors);
    let digests_hash = node.core.hash_of_shared_partition_digests(ReplicaId(2), &node.engine);
    let hashes = |other, others| {
        let vectors = hash ^ other;
        let digests = digests_hash ^ others;
        PeerControlMessage::Hashes(SharedPartitionHashes { vectors, digests, differed: false })
    };
    assert_eq!(node.receive(1, 2, hashes(0, 0)), []);
    let sent = |message| [Effect::Send { to: ReplicaId(2), message }];
    assert_eq!(
        node.receive(1, 2, hashes(1, 1)),
        sent(PeerControlMessage::Vectors { vectors, reply_wanted: true })
    );
    let digests = (0..4).map(|number| (Partition(number), node.engine.digest(Partition(number)))).collect();
    assert_eq!(node.receive(1, 2, hashes(0, 1)), sent(PeerControlMessage::Digests(digests)));
}

#[test]
fn closes_link_after_heartbeat_timeout() {
    let mut node = StandaloneNode::new(1, &[2]);
    node.connect(2);
    let beat = PeerControlMessage::Heartbeat(Heartbeat {
        sent_us: 1,
        echo_us: 0,
        held_us: 0,
        ..Heartbeat::default()
    });
    node.receive(2_000, 2, beat);
    node.handle_at(2_500, Event::Tick);
    let close = Effect::Close { peer: ReplicaId(2), reason: LocalLinkCloseReason::Silent };
    assert!(!node.handle_at(5_000, Event::Tick).contains(&close));
    assert!(node.handle_at(5_001, Event::Tick).contains(&close));
}

#[test]
fn closes_link_when_peer_acks_unsent_entries() {
    let mut node = StandaloneNode::new(1, &[2]);
    node.connect(2);
    let close = Effect::Close { peer: ReplicaId(2), reason: LocalLinkCloseReason::Protocol };
    assert_eq!(node.receive(1, 2, PeerControlMessage::BatchAck { entries: 1 }), [close]);
}

#[test]
fn round_trip_excludes_echo_delay() {
    let mut node = StandaloneNode::new(1, &[2]);
    node.connect(2);
    node.receive(
        50,
        2,
        PeerControlMessage::Heartbeat(Heartbeat {
            sent_us: 9,
            echo_us: 10_000,
            held_us: 30_000,
            ..Heartbeat::default()
        }),
    );
    let peers = node.core.peer_states(Duration::from_millis(50), &node.engine);
    assert_eq!(peers[0].round_trip_us, Some(10_000));
}

#[test]
fn converges_despite_random_disconnects() {
    for seed in 0..12 {
        let mut net = TestCluster::new(seed, &[3, 2, 3], &small_buffer_config());
        net.connect_all();
        for _ in 0..1_500 {
            let pairs = net.node_pairs();
            let (a, b) = pairs[net.rng.random_range(0..pairs.len())];
            match net.rng.random_range(0..100) {
                0..30 => {
                    let partition = net.rng.random_range(0..4);
                    let bytes = net.rng.random_range(0..200);
                    net.write(a, partition, bytes);
                }
                30..32 => net.disconnect(a, b),
                32..36 => net.connect(a, b),
                36..40 => net.advance_clock(Duration::from_millis(20)),
                _ => {
                    net.deliver_one();
                }
            }
            assert!(net.buffered_bytes_max() <= 4_000, "seed {seed}");
        }
        net.converge(Duration::from_secs(60));
    }
}

#[test]
fn new_peer_lag_is_measured_from_vector_exchange() {
    let mut net = TestCluster::new(8, &[2], &small_buffer_config());
    for _ in 0..100 {
        net.write(1, 0, 100);
    }
    net.connect_all();
    let report =
        |net: &TestCluster| net.nodes[&1].core.peer_states(net.now, &net.nodes[&1].engine)[0].clone();
    while report(&net).lag_entries == 0 {
        assert!(net.deliver_one(), "a message must be pending");
    }
    net.advance_clock(Duration::from_millis(20));
    let report = report(&net);
    assert!(report.connected && report.lag_entries > 0 && report.lag_ms == 20, "{report:?}");
}

#[test]
fn paused_peer_has_bounded_buffer_and_catches_up_from_log() {
    let mut net = TestCluster::new(7, &[2], &small_buffer_config());
    net.connect_all();
    net.deliver_all();
    net.paused_nodes = vec![2];
    for _ in 0..500 {
        net.write(1, 0, 100);
    }
    assert!(net.buffered_bytes_max() <= 4_000);
    let report = &net.nodes[&1].core.peer_states(net.now, &net.nodes[&1].engine)[0];
    assert!(report.lagging && report.lag_entries == 500, "{report:?}");
    net.paused_nodes.clear();
    net.deliver_all();
    assert!(net.is_converged(), "the cluster must converge without gossip");
    let report = &net.nodes[&1].core.peer_states(net.now, &net.nodes[&1].engine)[0];
    assert!(!report.lagging && report.lag_entries == 0 && report.buffered_bytes == 0, "{report:?}");
}

#[test]
fn sends_one_copy_per_remote_region() {
    let mut net = TestCluster::new(3, &[3, 3, 3], &ReplicationConfig::default());
    net.connect_all();
    net.deliver_all();
    for number in 0..900 {
        net.write(1 + number % 9, number % 4, 50);
        if number % 10 == 0 {
            net.deliver_all();
            net.advance_clock(Duration::from_millis(30));
        }
    }
    net.converge(Duration::from_secs(10));
    assert_eq!(net.cross_region_entries_sent, 900 * 2);
}

#[test]
fn healed_network_partition_sends_few_duplicates() {
    let mut net = TestCluster::new(3, &[3, 3], &ReplicationConfig::default());
    net.connect_all();
    net.deliver_all();
    for (a, b) in net.node_pairs() {
        if a <= 3 && b > 3 {
            net.disconnect(a, b);
        }
    }
    for number in 0..600 {
        net.write(1 + number % 6, number % 4, 50);
        net.deliver_all();
    }
    assert_eq!(net.cross_region_entries_sent, 0);
    net.converge(Duration::from_secs(10));
    assert!(
        net.cross_region_entries_sent <= 600 * 3 / 2,
        "{} copies of 600 entries",
        net.cross_region_entries_sent
    );
}

#[test]
fn truncated_log_triggers_transfer() {
    let mut net = TestCluster::new(5, &[3], &small_buffer_config());
    net.connect(1, 2);
    for _ in 0..50 {
        net.write(1, 0, 10);
    }
    net.deliver_all();
    for node in net.nodes.values_mut() {
        node.engine.truncate_log();
    }
    net.write(1, 0, 10);
    net.converge(Duration::from_secs(30));
}

#[test]
fn disconnected_peer_is_considered_down_after_timeout() {
    let mut node = StandaloneNode::new(1, &[3]);
    node.connect(2);
    let round_trips_at = |node: &StandaloneNode, ms| node.core.round_trip_times(Duration::from_millis(ms));
    assert_eq!(round_trips_at(&node, 4_999).into_keys().collect::<Vec<_>>(), [ReplicaId(2), ReplicaId(3)]);
    assert_eq!(round_trips_at(&node, 5_000).into_keys().collect::<Vec<_>>(), [ReplicaId(2)]);
    let beat = Heartbeat { sent_us: 1, echo_us: 60_000, held_us: 0, ..Heartbeat::default() };
    node.receive(100, 2, PeerControlMessage::Heartbeat(beat));
    assert_eq!(
        round_trips_at(&node, 5_000)[&ReplicaId(2)],
        Duration::from_millis(40),
        "the measured round-trip time must be reported"
    );
    for ms in [2_000, 4_000] {
        node.receive(ms, 2, PeerControlMessage::LayoutVersion(1));
        node.handle_at(ms, Event::Tick);
    }
    node.handle_at(6_000, Event::Disconnected { peer: ReplicaId(2), link: 2 });
    assert!(
        round_trips_at(&node, 10_999).contains_key(&ReplicaId(2)) && round_trips_at(&node, 11_000).is_empty()
    );
}

#[test]
fn reconnected_neighbor_receives_each_entry_once() {
    let mut net = TestCluster::new(4, &[3], &ReplicationConfig::default());
    net.connect(1, 2);
    for number in 0..400 {
        net.write(1 + number % 2, number / 2 % 4, 50);
    }
    net.deliver_all();
    net.entries_sent = 0;
    net.converge(Duration::from_secs(1));
    assert_eq!(net.entries_sent, 400);
}

/// Delivers messages until node 2 has write `seq` of node 1. Returns how many of node 1's writes node 2 then
/// has without a gap.
fn contiguous_writes_on_arrival(net: &mut TestCluster, seq: u64) -> u64 {
    while !net.entry_stored_at.contains_key(&(2, Partition(0), origin(1), seq)) {
        assert!(net.deliver_one(), "the write never arrived");
    }
    net.nodes[&2].engine.vector(Partition(0)).get(&origin(1))
}

#[test]
fn a_revocation_overtakes_a_backlog() {
    let mut net = TestCluster::new(7, &[1, 1], &small_buffer_config());
    net.connect_all();
    net.deliver_all();
    (0..500).for_each(|_| net.write(1, 0, 100));
    net.revoke(1, 0);
    assert!(
        contiguous_writes_on_arrival(&mut net, 501) <= 12,
        "the revocation must wait only for the in-flight window"
    );
    net.deliver_all();
    assert!(net.is_converged());
    assert!(net.nodes[&1].core.peers[&ReplicaId(2)].is_entry_delivered(Partition(0), origin(1), 501));
}

#[test]
fn a_healed_region_gets_the_missed_revocations_first() {
    let mut net = TestCluster::new(7, &[1, 1], &small_buffer_config());
    (0..500).for_each(|_| net.write(1, 0, 100));
    net.revoke(1, 0);
    net.connect_all();
    assert_eq!(contiguous_writes_on_arrival(&mut net, 501), 0);
}

#[test]
fn only_a_neighbor_that_keeps_up_throttles_writers() {
    let config = ReplicationConfig { backlog_bytes_max: 1_000, ..ReplicationConfig::default() };
    for (regions, is_throttled) in [(&[2][..], true), (&[1, 1], false)] {
        let mut net = TestCluster::new(7, regions, &config);
        net.connect_all();
        net.deliver_all();
        net.write(1, 0, 100);
        assert_eq!(net.nodes[&1].throttled_until, Duration::ZERO);
        (0..10).for_each(|_| net.write(1, 0, 100));
        assert_eq!(net.nodes[&1].throttled_until, if is_throttled { LEASE_DURATION } else { Duration::ZERO });
        net.deliver_all();
        assert_eq!(
            net.nodes[&1].throttled_until,
            Duration::ZERO,
            "throttling must stop once the backlog is acknowledged"
        );

        net.paused_nodes = vec![2];
        (0..10).for_each(|_| net.write(1, 0, 100));
        net.advance_clock(LEASE_DURATION);
        net.write(1, 0, 100);
        assert_eq!(net.nodes[&1].throttled_until, Duration::ZERO, "a frozen peer must not throttle writes");
    }
}

//! A test harness that runs several replication cores on a simulated network.
//!
//! Like gRPC streams, links are reliable and ordered while they are open. Closing a link drops all of its
//! in-flight messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::env::{Rng, SeedableRng};
use sojourn_model::placement::Layout;
use sojourn_model::session::Key;
use sojourn_storage::engine::{ClockState, LogEntry, LogGap, LogPage, LogRange};

use super::*;

pub(super) const PARTITION_COUNT: u32 = 4;

pub(super) const CLOCK_BOUNDS: WallClockSanityLimits =
    WallClockSanityLimits { offset_max_ms: 500, wall_ms_min: 0 };

/// Returns a clock reading for the given monotonic time, with a correct wall clock.
pub(super) fn clock_at(monotonic: Duration) -> ClockReading {
    ClockReading { monotonic, wall_ms: 1_800_000_000_000 + u64::try_from(monotonic.as_millis()).unwrap() }
}

pub(super) fn origin(replica: u16) -> Origin {
    Origin { replica: ReplicaId(replica), incarnation: 1 }
}

pub(super) fn key_in_partition(partition: u16) -> Key {
    let mut key = [7; 16];
    key[0] = u8::try_from(partition * 64).unwrap();
    Key(key)
}

/// Maps node IDs, starting at 1, to the regions `r0`, `r1` and so on. `regions` gives the number of nodes in
/// each region.
fn node_regions(regions: &[u16]) -> BTreeMap<ReplicaId, String> {
    let names = regions.iter().enumerate().flat_map(|(number, size)| (0..*size).map(move |_| number));
    (1..).map(ReplicaId).zip(names.map(|number| format!("r{number}"))).collect()
}

/// Builds a layout in which all partitions have the same replicas. `regions` lists the node IDs of each
/// region.
pub(super) fn layout(version: u64, regions: &[&[u16]]) -> Layout {
    let ids = |ids: &[u16]| ids.iter().copied().map(ReplicaId).collect();
    let replicas: BTreeMap<String, Vec<ReplicaId>> =
        (0..).zip(regions).map(|(number, replicas)| (format!("r{number}"), ids(replicas))).collect();
    Layout {
        version,
        partition_count: PARTITION_COUNT,
        replicas_per_region: 3,
        partitions: vec![replicas; PARTITION_COUNT as usize],
        next: None,
    }
}

/// Builds the topology of node `me`, in which every node replicates every partition. `regions` gives the
/// number of nodes in each region.
pub(super) fn topology(me: u16, regions: &[u16]) -> Topology {
    let mut ids = 1..;
    let replicas: Vec<Vec<u16>> =
        regions.iter().map(|size| ids.by_ref().take(usize::from(*size)).collect()).collect();
    let replicas: Vec<&[u16]> = replicas.iter().map(Vec::as_slice).collect();
    Topology::for_test(origin(me), node_regions(regions), Arc::new(layout(1, &replicas)))
}

/// An in-memory stand-in for a node's engine and replication log.
#[derive(Default)]
pub(super) struct FakeEngine {
    entries: BTreeMap<(Partition, Origin), BTreeMap<u64, Arc<LogEntry>>>,
    /// The writes that are stored only as records, without log entries, such as after a transfer.
    base_vectors: PartitionVectors,
    /// The last sequence number that was truncated from the log, for each partition and origin.
    truncated_through: BTreeMap<(Partition, Origin), u64>,
    /// Simulated record changes that have no log entry, as one bit per change.
    unlogged_changes: BTreeMap<Partition, u64>,
    /// The partitions in which transfers fail to deliver unlogged changes.
    pub(super) unrepairable_partitions: Vec<Partition>,
    pub(super) deferred_origins: BTreeSet<Origin>,
    retired_floors: RetiredOriginsByPartition,
}

impl FakeEngine {
    pub(super) fn insert(&mut self, entry: Arc<LogEntry>) {
        let key = (entry.key.partition(PARTITION_COUNT), entry.origin);
        self.entries.entry(key).or_default().insert(entry.seq, entry);
    }

    pub(super) fn entry(&self, partition: Partition, origin: Origin, seq: u64) -> Arc<LogEntry> {
        self.entries[&(partition, origin)][&seq].clone()
    }

    fn read_page(&self, ranges: &[LogRange], bytes_max: usize) -> LogPage {
        let mut page = LogPage::default();
        let mut bytes = 0;
        for &LogRange { partition, origin, after_seq, last_seq_inclusive } in ranges {
            let key = (partition, origin);
            if self.truncated_through.get(&key).is_some_and(|first| after_seq < *first) {
                page.partitions_with_truncated_log.push(partition);
                continue;
            }
            for (seq, entry) in self
                .entries
                .get(&key)
                .into_iter()
                .flat_map(|all| all.range(after_seq + 1..=last_seq_inclusive))
            {
                bytes += link::entry_size_bytes(entry);
                if bytes > bytes_max {
                    return LogPage { has_reached_size_limit: true, ..page };
                }
                page.last_seq_read.insert(key, *seq);
                page.entries.push(LogEntry::clone(entry));
            }
            page.last_seq_read.insert(key, last_seq_inclusive);
        }
        page
    }

    pub(super) fn add_unlogged_change(&mut self, partition: Partition, bit: u32) {
        *self.unlogged_changes.entry(partition).or_default() |= 1 << bit;
    }

    pub(super) fn remove_unlogged_change(&mut self, partition: Partition, bit: u32) {
        *self.unlogged_changes.entry(partition).or_default() &= !(1 << bit);
    }

    fn release_partition(&mut self, partition: Partition) {
        self.entries.retain(|(other, _), _| *other != partition);
        self.truncated_through.retain(|(other, _), _| *other != partition);
        self.base_vectors.remove(&partition);
        self.unlogged_changes.remove(&partition);
    }

    fn merge_unlogged_changes(&mut self, partition: Partition, changes: u64) {
        if !self.unrepairable_partitions.contains(&partition) {
            *self.unlogged_changes.entry(partition).or_default() |= changes;
        }
    }

    fn retire_origins(&mut self, partition: Partition, floors: &RetiredOrigins) {
        let retired = self.retired_floors.entry(partition).or_default();
        retired.merge(floors);
        self.entries.retain(|(other, origin), _| *other != partition || !retired.contains(*origin));
        let base = &mut self.base_vectors.entry(partition).or_default().dots;
        base.retain(|origin, _| !retired.contains(*origin));
        base.extend((!retired.is_empty()).then(|| (Origin::RETIRED, retired.total_log_entries())));
    }

    pub(super) fn truncate_log(&mut self) {
        for (key, entries) in &mut self.entries {
            if let Some((last, _)) = entries.pop_last() {
                self.truncated_through.insert(*key, last);
                self.base_vectors.entry(key.0).or_default().dots.insert(key.1, last);
                entries.clear();
            }
        }
    }
}

impl LocalStorageView for FakeEngine {
    fn vector(&self, partition: Partition) -> VersionVector {
        let mut vector = self.base_vectors.get(&partition).cloned().unwrap_or_default();
        for ((entry_partition, origin), entries) in &self.entries {
            let mut seq = vector.get(origin);
            while *entry_partition == partition && entries.contains_key(&(seq + 1)) {
                seq += 1;
            }
            if *entry_partition == partition && seq > 0 {
                vector.dots.insert(*origin, seq);
            }
        }
        vector
    }

    fn seen(&self, partition: Partition) -> VersionVector {
        let mut seen = self.vector(partition);
        for ((entry_partition, origin), entries) in &self.entries {
            let last = entries.keys().next_back().filter(|_| *entry_partition == partition);
            if let Some(last) = last.filter(|last| **last > seen.get(origin)) {
                seen.dots.insert(*origin, *last);
            }
        }
        seen
    }

    fn gaps(&self) -> Vec<LogGap> {
        let gap = |((partition, origin), entries): (&(Partition, Origin), &BTreeMap<u64, _>)| {
            let contiguous_seq = self.vector(*partition).get(origin);
            let (next, _) = entries.range(contiguous_seq + 1..).next()?;
            Some(LogGap { partition: *partition, origin: *origin, first: contiguous_seq + 1, last: next - 1 })
        };
        self.entries.iter().filter_map(gap).collect()
    }

    fn holds_any(&self, gap: LogGap) -> bool {
        let entries = self.entries.get(&(gap.partition, gap.origin));
        entries.is_some_and(|entries| entries.range(gap.first..=gap.last).next().is_some())
    }

    fn retired_origins(&self, partition: Partition) -> RetiredOrigins {
        self.retired_floors.get(&partition).cloned().unwrap_or_default()
    }

    fn origins_with_deferred_writes(&self) -> BTreeSet<Origin> {
        self.deferred_origins.clone()
    }

    fn first_log_block_not_fsynced(&self) -> u64 {
        0
    }

    fn is_kept(&self, partition: Partition) -> bool {
        !self.seen(partition).dots.is_empty()
            || self.unlogged_changes.get(&partition).is_some_and(|beyond| *beyond > 0)
    }

    fn digest(&self, partition: Partition) -> u128 {
        let entries: u128 = self.vector(partition).dots.values().map(|seq| u128::from(*seq)).sum();
        entries << 64 | u128::from(self.unlogged_changes.get(&partition).copied().unwrap_or_default())
    }
}

enum Frame {
    Entries(Vec<Arc<LogEntry>>, bool),
    Message(PeerControlMessage),
    Region(super::RegionMessage),
}

pub(super) struct TestNode {
    pub(super) core: ReplicationCore,
    pub(super) engine: FakeEngine,
    rng: StdRng,
    pending_events: VecDeque<Event>,
    pub(super) write_counts: BTreeMap<Partition, u64>,
    /// The layout versions that the node has reported as synced, each with its version vectors at that time.
    pub(super) sync_reports: Vec<(u64, PartitionVectors)>,
    /// The source node and partition of each transfer that the node has received.
    pub(super) received_transfers: Vec<(u16, Partition)>,
    /// The partitions that the node has released, in order.
    pub(super) released_partitions: Vec<Partition>,
    pub(super) throttled_until: Duration,
}

pub(super) struct TestCluster {
    pub(super) nodes: BTreeMap<u16, TestNode>,
    pub(super) link_ids: BTreeMap<(u16, u16), u64>,
    in_flight_frames: BTreeMap<(u16, u16), VecDeque<Frame>>,
    pub(super) now: Duration,
    pub(super) rng: StdRng,
    next_link_id: u64,
    region_sizes: Vec<u16>,
    /// When each node first wrote or received each entry, keyed by node, partition, origin and sequence
    /// number.
    pub(super) entry_stored_at: BTreeMap<(u16, Partition, Origin, u64), Duration>,
    /// The number of entries that were sent between regions.
    pub(super) cross_region_entries_sent: u64,
    pub(super) entries_sent: usize,
    /// The nodes that simulate a paused process: they neither receive nor send messages, but their links stay
    /// open.
    pub(super) paused_nodes: Vec<u16>,
    /// Whether nodes acknowledge batches without applying their entries.
    pub(super) drops_entries: bool,
}

impl TestCluster {
    pub(super) fn new(seed: u64, regions: &[u16], config: &ReplicationConfig) -> Self {
        let count: u16 = regions.iter().sum();
        let node = |id: u16| TestNode {
            core: ReplicationCore::new(
                config.clone(),
                topology(id, regions),
                CLOCK_BOUNDS,
                clock_at(Duration::ZERO),
            ),
            engine: FakeEngine::default(),
            rng: StdRng::seed_from_u64(seed ^ u64::from(id)),
            pending_events: VecDeque::new(),
            write_counts: BTreeMap::new(),
            sync_reports: Vec::new(),
            received_transfers: Vec::new(),
            released_partitions: Vec::new(),
            throttled_until: Duration::ZERO,
        };
        Self {
            nodes: (1..=count).map(|id| (id, node(id))).collect(),
            link_ids: BTreeMap::new(),
            in_flight_frames: BTreeMap::new(),
            now: Duration::ZERO,
            rng: StdRng::seed_from_u64(seed),
            next_link_id: 1,
            region_sizes: regions.to_vec(),
            entry_stored_at: BTreeMap::new(),
            cross_region_entries_sent: 0,
            entries_sent: 0,
            paused_nodes: Vec::new(),
            drops_entries: false,
        }
    }

    /// Delivers a new layout to one node.
    pub(super) fn apply_layout(&mut self, node_id: u16, layout: &Layout) {
        let topology =
            Topology::for_test(origin(node_id), node_regions(&self.region_sizes), Arc::new(layout.clone()));
        self.handle_event(node_id, Event::Topology(topology));
    }

    pub(super) fn vectors(&self, node_id: u16) -> PartitionVectors {
        let partitions = (0..PARTITION_COUNT).map(|number| Partition(u16::try_from(number).unwrap()));
        partitions.map(|partition| (partition, self.nodes[&node_id].engine.vector(partition))).collect()
    }

    /// Notifies one node that another node has been removed from the cluster.
    pub(super) fn notify_removed(&mut self, node_id: u16, removed: u16) {
        let mut remaining = node_regions(&self.region_sizes);
        remaining.remove(&ReplicaId(removed));
        let layout = self.nodes[&node_id].core.topology.layout();
        self.handle_event(node_id, Event::Topology(Topology::for_test(origin(node_id), remaining, layout)));
    }

    pub(super) fn node_pairs(&self) -> Vec<(u16, u16)> {
        let ids: Vec<u16> = self.nodes.keys().copied().collect();
        ids.iter().flat_map(|a| ids.iter().filter(move |b| a < *b).map(move |b| (*a, *b))).collect()
    }

    pub(super) fn connect(&mut self, a: u16, b: u16) {
        if self.link_ids.contains_key(&(a, b)) {
            return;
        }
        let link = self.next_link_id;
        self.next_link_id += 1;
        self.link_ids.insert((a, b), link);
        self.handle_event(a, Event::Connected { peer: self.origin(b), link });
        self.handle_event(b, Event::Connected { peer: self.origin(a), link });
    }

    fn origin(&self, node_id: u16) -> Origin {
        self.nodes[&node_id].core.topology.local_origin()
    }

    /// Restarts a node with the next incarnation, and closes all of its links.
    pub(super) fn restart(&mut self, node_id: u16) {
        for (a, b) in self.node_pairs().into_iter().filter(|(a, b)| [*a, *b].contains(&node_id)) {
            self.disconnect(a, b);
        }
        let me = Origin { incarnation: self.origin(node_id).incarnation + 1, ..origin(node_id) };
        let node = self.nodes.get_mut(&node_id).unwrap();
        let topology = Topology::for_test(me, node_regions(&self.region_sizes), node.core.topology.layout());
        node.core =
            ReplicationCore::new(node.core.config.clone(), topology, CLOCK_BOUNDS, clock_at(self.now));
        node.write_counts.clear();
    }

    pub(super) fn connect_all(&mut self) {
        for (a, b) in self.node_pairs() {
            self.connect(a, b);
        }
    }

    pub(super) fn disconnect(&mut self, a: u16, b: u16) {
        let (a, b) = (a.min(b), a.max(b));
        let Some(link) = self.link_ids.remove(&(a, b)) else { return };
        self.in_flight_frames.remove(&(a, b));
        self.in_flight_frames.remove(&(b, a));
        self.handle_event(a, Event::Disconnected { peer: ReplicaId(b), link });
        self.handle_event(b, Event::Disconnected { peer: ReplicaId(a), link });
    }

    pub(super) fn write(&mut self, node_id: u16, partition: u16, bytes: usize) {
        self.write_fragment(node_id, partition, vec![0; bytes].into());
    }

    /// Writes an entry that replication treats as a revocation.
    pub(super) fn revoke(&mut self, node_id: u16, partition: u16) {
        self.write_fragment(node_id, partition, Bytes::from_static(&[0b11]));
    }

    fn write_fragment(&mut self, node_id: u16, partition: u16, fragment: Bytes) {
        let node = self.nodes.get_mut(&node_id).unwrap();
        let seq = node.write_counts.entry(Partition(partition)).or_default();
        *seq += 1;
        let entry = LogEntry {
            origin: node.core.topology.local_origin(),
            seq: *seq,
            key: key_in_partition(partition),
            ack: false,
            fragment,
            trace: None,
        };
        let entry = Arc::new(entry);
        node.engine.insert(entry.clone());
        self.record_entry_stored(node_id, &entry);
        self.handle_event(node_id, Event::Committed(vec![entry]));
    }

    fn record_entry_stored(&mut self, node_id: u16, entry: &LogEntry) {
        let held = (node_id, entry.key.partition(PARTITION_COUNT), entry.origin, entry.seq);
        self.entry_stored_at.entry(held).or_insert(self.now);
    }

    pub(super) fn handle_event(&mut self, node_id: u16, event: Event) {
        self.handle_input(node_id, super::CoreInput::Event(event));
    }

    pub(super) fn handle_input(&mut self, node_id: u16, input: super::CoreInput) {
        let node = self.nodes.get_mut(&node_id).unwrap();
        let output = node.core.handle_input(input, clock_at(self.now), &node.engine, &mut node.rng);
        for (to, message) in output.region_messages {
            self.send(node_id, to.0, Frame::Region(message));
        }
        let mut effects = output.effects;
        // Run `Close` effects last, because the core may use a link until it is notified that the link has
        // closed.
        effects.sort_by_key(|effect| matches!(effect, Effect::Close { .. }));
        for effect in effects {
            self.execute_effect(node_id, effect);
        }
    }

    fn execute_effect(&mut self, node_id: u16, effect: Effect) {
        match effect {
            Effect::SendEntries { to, entries, relay } => {
                let node = &self.nodes[&node_id];
                if node.core.topology.region_of(to) != Some(node.core.topology.region()) {
                    self.cross_region_entries_sent += entries.len() as u64;
                }
                self.entries_sent += entries.len();
                self.send(node_id, to.0, Frame::Entries(entries, relay));
            }
            Effect::Send { to, message } => self.send(node_id, to.0, Frame::Message(message)),
            Effect::ReadLog { peer, link, missing_ranges, bytes_max } => {
                let node = self.nodes.get_mut(&node_id).unwrap();
                let page = node.engine.read_page(&missing_ranges, bytes_max);
                node.pending_events.push_back(Event::LogRead { peer, link, page });
            }
            Effect::AllowServingRequestsUntil { .. } => {}
            Effect::RetireOrigins(floors) => {
                let log = &mut self.nodes.get_mut(&node_id).unwrap().engine;
                floors.iter().for_each(|(partition, floors)| log.retire_origins(*partition, floors));
            }
            Effect::CheckDiskRollback(_) => {}
            Effect::ThrottleWrites { until } => self.nodes.get_mut(&node_id).unwrap().throttled_until = until,
            Effect::StartTransfer { from, partition } => {
                let floors = self.nodes[&from.0].engine.retired_origins(partition);
                let source_vector = self.nodes[&from.0].engine.vector(partition);
                let unlogged =
                    self.nodes[&from.0].engine.unlogged_changes.get(&partition).copied().unwrap_or_default();
                let node = self.nodes.get_mut(&node_id).unwrap();
                node.engine.merge_unlogged_changes(partition, unlogged);
                let base = node.engine.base_vectors.entry(partition).or_default();
                for (origin, seq) in source_vector.dots {
                    if seq > base.get(&origin) {
                        base.dots.insert(origin, seq);
                    }
                    let truncated = node.engine.truncated_through.entry((partition, origin)).or_default();
                    *truncated = seq.max(*truncated);
                }
                node.engine.retire_origins(partition, &floors);
                node.received_transfers.push((from.0, partition));
                node.pending_events.push_back(Event::TransferEnded { partition, brought: Some(Vec::new()) });
            }
            Effect::Synced { layout_version, .. } => {
                let held = self.vectors(node_id);
                self.nodes.get_mut(&node_id).unwrap().sync_reports.push((layout_version, held));
            }
            Effect::PassOver(LogGap { partition, origin, last, .. }) => {
                let node = self.nodes.get_mut(&node_id).unwrap();
                node.engine.base_vectors.entry(partition).or_default().dots.insert(origin, last);
            }
            Effect::CompareRecords(partitions) => {
                let unlogged = |node_id: u16, partition| {
                    self.nodes[&node_id].engine.unlogged_changes.get(&partition).copied().unwrap_or(0)
                };
                let compare = |partition: Partition| {
                    let other =
                        self.nodes[&node_id].core.topology.serving_replicas(partition).next().unwrap();
                    let is_whole = unlogged(node_id, partition) & !unlogged(other.0, partition) == 0;
                    (
                        partition,
                        if is_whole {
                            RecordComparisonOutcome::Whole
                        } else {
                            RecordComparisonOutcome::Not(other)
                        },
                    )
                };
                let compared = partitions.into_iter().map(compare).collect();
                self.nodes
                    .get_mut(&node_id)
                    .unwrap()
                    .pending_events
                    .push_back(Event::RecordsCompared(compared));
            }
            Effect::Release(partitions) => {
                let node = self.nodes.get_mut(&node_id).unwrap();
                partitions.iter().for_each(|partition| node.engine.release_partition(*partition));
                node.released_partitions.extend(partitions);
            }
            Effect::Clock(verdict) => {
                assert!(
                    matches!(
                        verdict.state,
                        ClockState::Waiting | ClockState::Unheard | ClockState::Alone | ClockState::Agreed
                    ),
                    "{verdict:?}"
                );
            }
            Effect::Close { peer, .. } => self.disconnect(node_id, peer.0),
        }
    }

    fn send(&mut self, from: u16, to: u16, frame: Frame) {
        assert!(
            self.link_ids.contains_key(&(from.min(to), from.max(to))),
            "message from {from} to {to}, which are not connected"
        );
        self.in_flight_frames.entry((from, to)).or_default().push_back(frame);
    }

    /// Delivers one randomly chosen in-flight message or pending event. Returns `false` if there is none.
    pub(super) fn deliver_one(&mut self) -> bool {
        let busy: Vec<(u16, u16)> = self
            .in_flight_frames
            .iter()
            .filter(|((from, to), queue)| {
                !queue.is_empty() && !self.paused_nodes.contains(to) && !self.paused_nodes.contains(from)
            })
            .map(|(pair, _)| *pair)
            .chain(
                self.nodes
                    .iter()
                    .filter(|(_, node)| !node.pending_events.is_empty())
                    .map(|(id, _)| (*id, *id)),
            )
            .collect();
        if busy.is_empty() {
            return false;
        }
        let (from, to) = busy[self.rng.random_range(0..busy.len())];
        if from == to {
            let event = self.nodes.get_mut(&to).unwrap().pending_events.pop_front().unwrap();
            self.handle_event(to, event);
            return true;
        }
        let frame = self.in_flight_frames.get_mut(&(from, to)).unwrap().pop_front().unwrap();
        let link = self.link_ids[&(from.min(to), from.max(to))];
        let from = ReplicaId(from);
        match frame {
            Frame::Message(message) => self.handle_event(to, Event::Received { from, link, message }),
            Frame::Region(message) => {
                self.handle_input(to, super::CoreInput::Received { from, link, message })
            }
            Frame::Entries(entries, relay) => {
                let taken = entries.len() as u64;
                let entries = if self.drops_entries { Vec::new() } else { entries };
                for entry in &entries {
                    self.nodes.get_mut(&to).unwrap().engine.insert(entry.clone());
                    self.record_entry_stored(to, entry);
                }
                let pass_on = if relay { entries } else { Vec::new() };
                self.handle_event(to, Event::EntriesApplied { from, link, taken, pass_on });
            }
        }
        true
    }

    pub(super) fn deliver_all(&mut self) {
        while self.deliver_one() {}
    }

    pub(super) fn advance_clock(&mut self, time: Duration) {
        self.now += time;
        let is_due = |id: u16, node: &TestNode| {
            node.core.next_tick_at() <= self.now && !self.paused_nodes.contains(&id)
        };
        let due: Vec<u16> =
            self.nodes.iter().filter(|(id, node)| is_due(**id, node)).map(|(id, _)| *id).collect();
        for id in due {
            self.handle_event(id, Event::Tick);
        }
    }

    pub(super) fn is_converged(&self) -> bool {
        let all: Vec<u16> = self.nodes.keys().copied().collect();
        self.have_all_writes(&all)
    }

    /// Returns whether all of the given nodes have every entry that was written.
    pub(super) fn have_all_writes(&self, nodes: &[u16]) -> bool {
        (0..PARTITION_COUNT).all(|partition| {
            let partition = Partition(u16::try_from(partition).unwrap());
            let mut vectors = nodes.iter().map(|id| self.nodes[id].engine.vector(partition));
            let first = vectors.next().unwrap();
            let written: u64 = self.nodes.values().filter_map(|node| node.write_counts.get(&partition)).sum();
            first.dots.values().sum::<u64>() == written && vectors.all(|vector| vector == first)
        })
    }

    /// Connects all nodes and runs the cluster until every node has every write. Panics if that takes longer
    /// than `timeout`.
    pub(super) fn converge(&mut self, timeout: Duration) {
        self.run_until("converged", timeout, Self::is_converged);
    }

    /// Connects all nodes and runs the cluster until `condition` is true. Panics if that takes longer than
    /// `timeout`.
    pub(super) fn run_until(
        &mut self,
        description: &str,
        timeout: Duration,
        condition: impl Fn(&Self) -> bool,
    ) {
        let deadline = self.now + timeout;
        while !condition(self) {
            assert!(self.now < deadline, "timed out waiting for '{description}' after {timeout:?}");
            self.connect_all();
            self.deliver_all();
            self.advance_clock(Duration::from_millis(100));
        }
    }

    /// Runs the cluster for the given time, without opening any links.
    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.deliver_all();
            self.advance_clock(Duration::from_millis(100));
        }
    }

    pub(super) fn buffered_bytes_max(&self) -> u64 {
        let peers = self.nodes.values().flat_map(|node| node.core.peers.values());
        let links = peers.filter_map(|peer| peer.link.as_ref());
        links.map(|link| link.buffered_bytes() as u64).max().unwrap_or_default()
    }
}

/// A fake engine that reports the same version vector for every partition.
pub(super) struct FixedVectorEngine(pub(super) VersionVector);

impl LocalStorageView for FixedVectorEngine {
    fn vector(&self, _: Partition) -> VersionVector {
        self.0.clone()
    }

    fn seen(&self, _: Partition) -> VersionVector {
        self.0.clone()
    }

    fn gaps(&self) -> Vec<sojourn_storage::engine::LogGap> {
        Vec::new()
    }

    fn holds_any(&self, _: sojourn_storage::engine::LogGap) -> bool {
        false
    }

    fn digest(&self, _: Partition) -> u128 {
        0
    }

    fn retired_origins(&self, _: Partition) -> sojourn_model::session::RetiredOrigins {
        Default::default()
    }

    fn origins_with_deferred_writes(&self) -> std::collections::BTreeSet<sojourn_model::session::Origin> {
        Default::default()
    }

    fn first_log_block_not_fsynced(&self) -> u64 {
        0
    }

    fn is_kept(&self, _: Partition) -> bool {
        true
    }
}

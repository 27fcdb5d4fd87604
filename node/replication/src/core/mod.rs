//! The replication state machine, which decides what to send to which peer: (state, event, time, randomness)
//! → effects.
//!
//! - A node immediately pushes its writes to the other replicas in its region, and to one relay in each other
//!   region. The relay forwards them within its region (`topology`).
//! - Each peer's send buffer has a size limit. When the buffer is full, only the positions of new entries are
//!   recorded, and the peer catches up from the log (`link`).
//! - Revocations overtake a backlog (`priority`), and a neighbor's backlog throttles local writers
//!   (`backpressure`).
//! - Gossip compares version vectors with random peers, and sends them the entries that they lack, from any
//!   origin (`gossip`).
//! - A node that gains partitions reports when it has synced them (`sync`). A node that loses partitions
//!   first hands over the data that only it has (`handover`).
//! - Old incarnations of nodes are removed from the version vectors once all replicas have their writes
//!   (`retire`).
//! - Peers with equal version vectors compare digests, and repair the partitions that differ (`digests`).
//! - A node reports its latest entries with each heartbeat, so that its peers can bound how stale they are
//!   (`staleness`).
//! - A node that has just started, was paused or has fallen behind does not serve its local data until it has
//!   caught up (`readiness`).
//! - The nodes of a region grant each other read leases, and agree on partition owners (`lease`).
//! - If a peer needs entries that are no longer in the log, it is notified and requests a transfer of the
//!   partition's records (`transfer`).
//!
//! This module is pure: it uses no clock, tasks, I/O or randomized iteration order, so the same inputs
//! produce the same effects. The engine owns the version vectors, and the core reads them through
//! [`LocalState`].

mod backpressure;
mod catch_up;
mod clock;
mod confirm;
mod connectivity;
mod digests;
mod event;
mod gaps;
mod gossip;
mod handover;
mod lease;
mod link;
mod peer_status;
mod priority;
mod push;
mod readiness;
mod retire;
mod rollback;
mod staleness;
mod sync;
mod topology;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use clock::ClockBounds;
pub use connectivity::RegionConnectivity;
pub(crate) use digests::PartitionDigests;
pub use event::{
    CloseReason, Confirmation, Effect, Event, GossipHashes, Heartbeat, Message, RecordComparison,
};
pub use handover::Handover;
pub use lease::{LEASE_DURATION, LeaseGrant, LeaseRequest, LeaseState, NEIGHBOR_TIMEOUT, WriteAckStatus};
pub use peer_status::PeerState;
pub use retire::PartitionFloors;
pub use topology::Topology;

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use {
    self::connectivity::Company,
    self::event::{Applied, Beat, Contained, Hashes},
};

use sojourn_base::env::{Now, StdRng};
use sojourn_model::session::{Origin, Partition, ReplicaId, RetiredOrigins, VersionVector};
use sojourn_storage::engine::{ClockVerdict, DiskWatermark, Gap};

use self::clock::ClockMonitor;
use self::confirm::RecentConfirmations;
use self::digests::{DigestMismatch, RepairState};
use self::gaps::OpenGap;
use self::lease::Leases;
use self::link::Link;
use self::priority::RecentUrgentEntries;
use self::readiness::Readiness;
use self::retire::RetirementRound;
use self::staleness::PeerFreshness;
use self::sync::LayoutSync;
use super::config::ReplicationConfig;
use super::vectors::PartitionVectors;

/// A read-only view of the data in this node's storage engine.
pub trait LocalState {
    /// Returns the partition's version vector. For each origin (one run of a writing node), it has the
    /// sequence number up to which this node has received every entry.
    fn vector(&self, partition: Partition) -> VersionVector;

    /// Returns how many of the log entries in `wanted` this node lacks in the partition. Ignores retired
    /// origins, which are past runs of nodes whose writes have reached every replica.
    fn count_missing(&self, partition: Partition, wanted: &VersionVector) -> u64 {
        let local = self.vector(partition);
        let retired = self.retired_origins(partition);
        let wanted = wanted.dots.iter().filter(|(origin, _)| !retired.contains(**origin));
        wanted.map(|(origin, seq)| seq.saturating_sub(local.get(origin))).fold(0, u64::saturating_add)
    }

    /// Returns the partition's retired origins: the past runs of nodes whose writes have reached every
    /// replica. The version vector omits them.
    fn retired_origins(&self, partition: Partition) -> RetiredOrigins;

    /// Returns the origins (writing nodes) of the log entries that this node is holding back because their
    /// timestamps are too far in the future.
    fn deferred_origins(&self) -> BTreeSet<Origin>;

    /// Returns the highest sequence number received from each origin (writing node) in the partition, even if
    /// some earlier entries are still missing.
    fn seen(&self, partition: Partition) -> VersionVector;

    /// Returns the first range of missing log entries for each partition and origin (writing node). A range
    /// counts only if a later entry has arrived.
    fn gaps(&self) -> Vec<Gap>;

    /// Returns whether this node has any of the log entries in `gap`, a range that a peer is missing.
    fn holds_any(&self, gap: Gap) -> bool;

    /// Returns a hash of all records in the partition.
    fn digest(&self, partition: Partition) -> u128;

    /// Returns the number of the first log block that is not yet synced to disk. All earlier blocks survive a
    /// power loss.
    fn synced_block(&self) -> u64;

    /// Returns whether this node stores any data of the partition.
    fn is_kept(&self, partition: Partition) -> bool;
}

/// The replication state machine of one node.
pub struct Core {
    config: ReplicationConfig,
    topology: Topology,
    peers: BTreeMap<ReplicaId, Peer>,
    /// The partitions that this node is currently copying from a peer, each with the ID of that peer.
    active_transfers: BTreeMap<Partition, ReplicaId>,
    /// The partitions to copy from a peer once fewer than `transfers_max` transfers are running, each with
    /// the ID of that peer.
    queued_transfers: BTreeMap<Partition, ReplicaId>,
    /// The progress of copying the partitions that rebalancing assigns to this node. `None` if there are no
    /// such partitions.
    layout_sync: Option<LayoutSync>,
    /// The ranges of log entries that this node still lacks, although later entries have arrived.
    open_gaps: BTreeMap<Gap, OpenGap>,
    /// The partitions whose record hashes differ from a peer's although both nodes have received the same
    /// writes, keyed by peer and partition.
    digest_mismatches: BTreeMap<(ReplicaId, Partition), DigestMismatch>,
    /// The repair state of each partition that was copied from a peer because the two nodes' record hashes
    /// differed.
    repairs: BTreeMap<Partition, RepairState>,
    /// The partitions that have moved to other nodes, and whose replicas have all confirmed having this
    /// node's log entries. The value is the monotonic time since which that has been true without
    /// interruption.
    handed_over_since: BTreeMap<Partition, Duration>,
    /// Whether this node is currently checking that another replica has all records of the partitions that it
    /// is about to delete.
    is_comparing_records: bool,
    next_gossip_at: Duration,
    next_heartbeat_at: Duration,
    clock_monitor: ClockMonitor,
    /// Whether this node has been connected to a majority of its region at any time since it started.
    has_reached_region_majority: bool,
    /// The monotonic time at which a starting node stops waiting to connect to a majority of the nodes in its
    /// region.
    region_majority_deadline: Duration,
    leases: Leases,
    readiness: Readiness,
    retirement: RetirementRound,
    recent_urgent_entries: RecentUrgentEntries,
    /// The monotonic time until which local writes are blocked, as last emitted in [`Effect::Throttle`].
    throttled_until: Duration,
}

/// This node's replication state for one peer, which persists across reconnects.
struct Peer {
    link: Option<Link>,
    /// The replica ID and incarnation (restart number) that the peer reported on its most recent link.
    origin: Option<Origin>,
    /// Whether the peer's release supports the recovery features: removing past runs of nodes from version
    /// vectors, and transferring only the records that differ.
    supports_recovery: bool,
    /// The first log block that the peer has not yet synced to disk, according to its latest heartbeat. Reset
    /// when the peer restarts.
    synced_block: u64,
    /// The high-water mark that the peer's disk had reached before the peer's last restart. The peer uses it
    /// to detect a restore from an old snapshot.
    previous_disk_mark: DiskWatermark,
    /// The monotonic time of the last message on the peer's previous link. Links that closed before the peer
    /// sent its version vectors do not count.
    previous_link_last_message_at: Duration,
    /// The partitions that both this node and the peer replicate.
    shared_partitions: Vec<Partition>,
    /// The log entries that need not be sent to the peer again, because it has acknowledged them or included
    /// them in its version vectors.
    delivered_vectors: PartitionVectors,
    /// The log entries that the peer has applied, according to its own version vectors. Acknowledged entries
    /// do not count, because the peer also acknowledges entries that it holds back or rejects.
    confirmed_vectors: PartitionVectors,
    /// Tracks the last time at which this node had all of the peer's log entries.
    freshness: PeerFreshness,
    /// How far the peer has progressed, and since when, for each partition and origin (writing node) in which
    /// it was behind at the last comparison of version vectors.
    stalls: BTreeMap<(Partition, Origin), Stall>,
    /// The most recent confirmations that this node has synced the peer's writes to disk, kept for resending
    /// after a reconnect.
    recent_confirmations: RecentConfirmations,
    disconnected_since: Duration,
}

/// Measures how long a lagging peer has been stuck at the same sequence number of one origin (writing node).
struct Stall {
    seq: u64,
    since: Duration,
}

/// The inputs and the collected effects of one call to [`Core::handle`].
struct EventContext<'a> {
    now: Duration,
    wall_ms: u64,
    local_state: &'a dyn LocalState,
    rng: &'a mut StdRng,
    effects: Vec<Effect>,
}

impl EventContext<'_> {
    fn send(&mut self, to: ReplicaId, message: Message) {
        self.effects.push(Effect::Send { to, message });
    }

    fn clock_reading(&self) -> Now {
        Now { monotonic: self.now, wall_ms: self.wall_ms }
    }
}

impl Core {
    /// Creates the state of a node that has just started and has no links yet.
    #[must_use]
    pub fn new(config: ReplicationConfig, topology: Topology, clock_bounds: ClockBounds, now: Now) -> Self {
        let started_at = now.monotonic;
        let next_gossip_at = started_at + Duration::from_millis(config.gossip_interval_ms);
        let next_heartbeat_at = started_at + Duration::from_millis(config.heartbeat_ms);
        let region_majority_deadline = started_at + startup_connect_timeout(&config);
        let clock_monitor =
            ClockMonitor::new(clock_bounds, link_silence_max(&config), region_majority_deadline, now);
        let readiness = Readiness::new(&config, started_at);
        let mut core = Self {
            config,
            topology,
            peers: BTreeMap::new(),
            active_transfers: BTreeMap::new(),
            queued_transfers: BTreeMap::new(),
            layout_sync: None,
            open_gaps: BTreeMap::new(),
            digest_mismatches: BTreeMap::new(),
            repairs: BTreeMap::new(),
            handed_over_since: BTreeMap::new(),
            is_comparing_records: false,
            next_gossip_at,
            next_heartbeat_at,
            clock_monitor,
            has_reached_region_majority: false,
            region_majority_deadline,
            leases: Leases::new(started_at),
            readiness,
            retirement: RetirementRound::new(started_at),
            recent_urgent_entries: RecentUrgentEntries::default(),
            throttled_until: Duration::ZERO,
        };
        core.update_peers(started_at);
        core.update_neighbors(false, started_at);
        core.plan_sync();
        core.finish_recovery_if_ready(started_at);
        core.clock_monitor.evaluate(now, core.peers.is_empty());
        core
    }

    /// Returns whether this node's wall clock can be trusted, and its estimated offset. The caller passes
    /// this verdict to the storage engine at startup. Later changes are emitted as [`Effect::Clock`].
    #[must_use]
    pub fn clock_verdict(&self) -> ClockVerdict {
        self.clock_monitor.verdict()
    }

    /// Returns the monotonic time at which the core's next timer expires. The caller must then deliver
    /// [`Event::Tick`].
    #[must_use]
    pub fn wake_at(&self) -> Duration {
        self.next_gossip_at.min(self.next_heartbeat_at).min(self.leases.wake_at())
    }

    /// Returns this node's view of the membership and layout.
    pub(super) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Processes one event and returns the resulting effects, which the caller must execute in order.
    pub fn handle(
        &mut self,
        event: Event,
        now: Now,
        local_state: &dyn LocalState,
        rng: &mut StdRng,
    ) -> Vec<Effect> {
        let Now { monotonic, wall_ms } = now;
        let mut context = EventContext { now: monotonic, wall_ms, local_state, rng, effects: Vec::new() };
        // Check for a pause first, so that a message that was queued during the pause is not taken as
        // current.
        self.recover_if_paused(&mut context);
        match event {
            Event::Topology(topology) => self.change_topology(topology, &mut context),
            Event::Connected { peer, link } => self.on_connected(peer, link, &mut context),
            Event::Disconnected { peer, link } => self.on_disconnected(peer, link, &mut context),
            Event::Committed(entries) => self.push_local_writes(entries, &mut context),
            Event::CommitsSkipped => self.exchange_vectors_with_all_peers(&mut context),
            Event::EntriesApplied { from, link, taken, pass_on } => {
                self.acknowledge_batch(from, link, taken, &mut context);
                self.relay_to_neighbors(from, pass_on, &mut context);
                self.activate_pending_grants(&mut context);
            }
            Event::EntriesSynced(dots) => self.confirm_to_origins(dots, &mut context),
            Event::Received { from, link, message } => self.on_message(from, link, message, &mut context),
            Event::LogRead { peer, link, page } => self.on_log_page(peer, link, page, &mut context),
            Event::TransferEnded { partition, brought } => {
                self.on_transfer_ended(partition, brought, &mut context);
            }
            Event::RecordsCompared(compared) => self.on_records_compared(compared, &mut context),
            Event::PeerCapabilities { peer, lacks_lease_support, supports_recovery } => {
                self.set_lacks_lease_support(peer, lacks_lease_support);
                self.peers.entry(peer).and_modify(|peer| peer.supports_recovery = supports_recovery);
            }
            Event::DialabilityChanged { peer, link, is_dialable } => {
                self.current_link(peer, link).into_iter().for_each(|link| link.is_dialable = is_dialable);
            }
            Event::ServingChanged(is_serving) => self.set_serving(is_serving, &mut context),
            Event::LeasesNeeded => self.on_leases_needed(&mut context),
            Event::Tick => self.tick(&mut context),
        }
        self.update_throttle(&mut context);
        self.update_serving_deadline(&mut context);
        context.effects
    }

    fn change_topology(&mut self, topology: Topology, context: &mut EventContext<'_>) {
        let known_version = self.topology.layout_version();
        let is_new_placement = topology.placement_hash() != self.topology.placement_hash();
        self.topology = topology;
        self.update_neighbors(is_new_placement, context.now);
        if self.topology.layout_version() > known_version {
            self.handed_over_since.clear();
            self.announce_layout(context);
        }
        let removed_peers: Vec<ReplicaId> =
            self.peers.keys().copied().filter(|peer| !self.topology.is_peer(*peer)).collect();
        for peer in removed_peers {
            if self.peers.remove(&peer).is_some_and(|peer| peer.link.is_some()) {
                context.effects.push(Effect::Close { peer, reason: CloseReason::Removed });
            }
        }
        self.clock_monitor.retain_peers(|peer| self.topology.is_peer(peer));
        // Restart gap detection, because the last entries that a removed node sent may still arrive.
        self.open_gaps.clear();
        self.digest_mismatches.clear();
        self.retirement.cancel();
        for peer in self.update_peers(context.now) {
            self.start_vector_exchange(peer, true, context);
        }
        self.plan_sync();
        self.request_sync_points(context);
    }

    /// Recomputes which partitions this node shares with each peer, and starts tracking new peers. Returns
    /// the peers whose shared partitions changed.
    fn update_peers(&mut self, now: Duration) -> Vec<ReplicaId> {
        let mut changed = Vec::new();
        for id in self.topology.peers() {
            let shared = self.topology.shared_partitions(id);
            let peer = self.peers.entry(id).or_insert_with(|| Peer::new(now));
            if peer.shared_partitions != shared {
                let topology = &self.topology;
                peer.delivered_vectors.retain(|partition, _| topology.is_replica_of(id, *partition));
                peer.confirmed_vectors.retain(|partition, _| topology.is_replica_of(id, *partition));
                peer.shared_partitions = shared;
                changed.push(id);
            }
        }
        changed
    }

    fn on_connected(&mut self, origin: Origin, link_id: u64, context: &mut EventContext<'_>) {
        self.send_previous_disk_mark(origin, context);
        let Some(peer) = self.peers.get_mut(&origin.replica) else {
            context.effects.push(Effect::Close { peer: origin.replica, reason: CloseReason::Removed });
            return;
        };
        let link = Link::new(link_id, context.now);
        // Send a heartbeat immediately, so that a node with a wrong clock finds out before it has served for
        // long.
        context.send(
            origin.replica,
            Message::Heartbeat(link.build_heartbeat(context.clock_reading(), context.local_state)),
        );
        if let Some(replaced) = peer.link.replace(link).filter(|replaced| replaced.has_received_vectors) {
            peer.previous_link_last_message_at = replaced.last_message_at;
        }
        peer.origin = Some(origin);
        // The peer may have crashed and lost unsynced entries, so its earlier reports no longer apply.
        peer.delivered_vectors.clear();
        peer.confirmed_vectors.clear();
        peer.freshness.reset_for_new_link(context.local_state);
        peer.stalls.clear();
        let confirmation_to_resend = peer.recent_confirmations.to_resend(origin);
        context.send(origin.replica, Message::LayoutVersion(self.topology.layout_version()));
        if let Some(applied) = confirmation_to_resend {
            context.send(origin.replica, Message::Applied(applied));
        }
        // The peer also sends its vectors when the link opens, so no reply is needed.
        self.start_vector_exchange(origin.replica, false, context);
        self.reset_neighbor(origin.replica, true, context.now);
        self.request_sync_points(context);
    }

    fn on_disconnected(&mut self, replica: ReplicaId, link_id: u64, context: &mut EventContext<'_>) {
        let Some(peer) = self.peers.get_mut(&replica) else { return };
        let Some(link) = peer.link.take_if(|link| link.id == link_id) else { return };
        peer.disconnected_since = context.now;
        if link.has_received_vectors {
            peer.previous_link_last_message_at = link.last_message_at;
        }
        self.drop_backlog(replica);
        self.digest_mismatches.retain(|(other, _), _| *other != replica);
        self.reset_neighbor(replica, false, context.now);
        self.reroute_relayed_entries(replica, link, context);
    }

    fn on_message(
        &mut self,
        from: ReplicaId,
        link_id: u64,
        message: Message,
        context: &mut EventContext<'_>,
    ) {
        let Some(link) = self.current_link(from, link_id) else { return };
        link.last_message_at = context.now;
        match message {
            Message::BatchAck { entries } => self.on_batch_ack(from, entries, context),
            Message::Hashes(peer_hashes) => self.on_gossip_hashes(from, peer_hashes, context),
            Message::Digests(digests) => self.on_digests(from, &digests, context),
            Message::Vectors { vectors, reply_wanted } => {
                self.on_vectors(from, vectors, reply_wanted, context);
            }
            Message::LogTruncated(partitions) => self.queue_transfers(from, partitions, context),
            Message::LayoutVersion(_) => self.request_sync_points(context),
            Message::SyncRequest { layout_version, partitions } => {
                self.on_sync_request(from, layout_version, partitions, context);
            }
            Message::SyncPoint { layout_version, vectors } => {
                self.on_sync_points(from, layout_version, vectors, context);
            }
            Message::GapsAsked(gaps) => Self::on_gap_query(from, gaps, context),
            Message::GapsShared(gaps) => self.on_gap_response(from, &gaps, context),
            Message::Seen(vectors) => self.on_latest_entries(from, vectors, context),
            Message::Heartbeat(beat) => self.on_heartbeat(from, beat, context),
            Message::LeaseRequest(request) => self.grant_lease(from, request, context),
            Message::LeaseGrant(grant) => self.on_lease_grant(from, grant, context),
            Message::RetireProposal { round, floors } => {
                self.on_retire_proposal(from, round, &floors, context)
            }
            Message::RetireVote { round, rejected } => self.on_retire_vote(from, round, &rejected, context),
            Message::OriginsRetired(floors) => self.on_origins_retired(from, floors, context),
            Message::PreviousDiskMark(mark) => context.effects.push(Effect::CheckDiskRollback(mark)),
            // Confirmations matter only to the writes that wait for them. They do not change the core's
            // state.
            Message::Applied(_) => {}
        }
    }

    fn on_latest_entries(&mut self, from: ReplicaId, vectors: PartitionVectors, context: &EventContext<'_>) {
        self.track_peer_writes(from, &vectors, context);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.freshness.record_report(vectors);
        }
    }

    fn on_heartbeat(&mut self, from: ReplicaId, beat: Heartbeat, context: &mut EventContext<'_>) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Some(link) = &mut peer.link else { return };
        peer.synced_block = beat.synced_block;
        let is_first = link.is_awaiting_first_heartbeat();
        let round_trip = link.record_heartbeat(beat, context.now);
        let echoed_sent_at = Duration::from_micros(beat.echo_us);
        // The link is ordered, so the peer has by now reported everything that it had when it received the
        // echoed heartbeat.
        if round_trip.is_some() && echoed_sent_at <= context.now {
            peer.freshness.mark_reported_through(echoed_sent_at, context.local_state);
        }
        // Echo the first heartbeat immediately, so that the peer can measure the round trip without waiting
        // for the next interval.
        if is_first {
            self.send_heartbeat(from, &mut PartitionVectors::new(), context);
        }
        if let Some(round_trip) = round_trip.filter(|_| beat.wall_ms > 0) {
            self.clock_monitor.record_peer_clock(from, beat.wall_ms, round_trip, context.clock_reading());
            self.check_clock(context);
        }
    }

    fn check_clock(&mut self, context: &mut EventContext<'_>) {
        context.effects.extend(
            self.clock_monitor.evaluate(context.clock_reading(), self.peers.is_empty()).map(Effect::Clock),
        );
    }

    fn tick(&mut self, context: &mut EventContext<'_>) {
        self.tick_readiness(context);
        self.tick_leases(self.wake_at(), context);
        self.check_clock(context);
        let interval = Duration::from_millis(self.config.heartbeat_ms);
        let silence_max = link_silence_max(&self.config);
        let is_heartbeat_due = context.now >= self.next_heartbeat_at;
        let mut live_peers = Vec::new();
        for (id, peer) in &self.peers {
            let Some(link) = &peer.link else { continue };
            if context.now.saturating_sub(link.last_message_at) > silence_max {
                context.effects.push(Effect::Close { peer: *id, reason: CloseReason::Silent });
            } else {
                live_peers.push(*id);
            }
        }
        if is_heartbeat_due {
            let mut latest_cache = PartitionVectors::new();
            for id in live_peers {
                self.send_heartbeat(id, &mut latest_cache, context);
            }
            self.next_heartbeat_at = context.now + interval;
        }
        if context.now >= self.next_gossip_at {
            self.start_gossip_round(context);
            self.request_sync_points(context);
            self.check_sync_progress(context);
            self.check_gaps(context);
            self.propose_retirement(context);
        }
    }

    /// Returns the peer's open link, or `None` if link `link_id` has been closed or replaced.
    fn current_link(&mut self, peer: ReplicaId, link_id: u64) -> Option<&mut Link> {
        self.peers.get_mut(&peer)?.link.as_mut().filter(|link| link.id == link_id)
    }

    fn is_connected(&self, replica: ReplicaId) -> bool {
        self.peers.get(&replica).is_some_and(|peer| peer.link.is_some())
    }
}

/// Returns the longest time that a running peer needs to connect to a newly started node and send it a
/// heartbeat.
fn startup_connect_timeout(config: &ReplicationConfig) -> Duration {
    Duration::from_millis(config.reconnect_ms_max + 2 * config.heartbeat_ms)
}

/// Returns how long a link may be silent before it is closed.
fn link_silence_max(config: &ReplicationConfig) -> Duration {
    Duration::from_millis(config.heartbeat_ms) * config.heartbeat_misses_max
}

impl Peer {
    fn new(now: Duration) -> Self {
        Self {
            link: None,
            origin: None,
            supports_recovery: true,
            synced_block: 0,
            previous_disk_mark: DiskWatermark::default(),
            previous_link_last_message_at: now,
            shared_partitions: Vec::new(),
            delivered_vectors: PartitionVectors::new(),
            confirmed_vectors: PartitionVectors::new(),
            freshness: PeerFreshness::default(),
            stalls: BTreeMap::new(),
            recent_confirmations: RecentConfirmations::default(),
            disconnected_since: now,
        }
    }

    fn is_delivered(&self, partition: Partition, origin: Origin, seq: u64) -> bool {
        self.delivered_vectors.get(&partition).is_some_and(|vector| vector.get(&origin) >= seq)
    }
}

#[cfg(test)]
mod harness;

// Deprecated. A type alias cannot stand in for a trait or a constructor.
#[doc(hidden)]
pub use self::LocalState as Held;

#[cfg(test)]
mod tests;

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
//! - The nodes of a region agree on an in-sync set, from which leases and partition owners derive (`region_sync`).
//! - If a peer needs entries that are no longer in the log, it is notified and requests a transfer of the
//!   partition's records (`transfer`).
//!
//! This module is pure: it uses no clock, tasks, I/O or randomized iteration order, so the same inputs
//! produce the same effects. The engine owns the version vectors, and the core reads them through
//! [`LocalStorageView`].

mod backpressure;
mod catch_up;
mod clock;
pub(crate) mod collection;
mod confirm;
mod connectivity;
mod copy_pacer;
mod digests;
mod event;
mod gaps;
mod gossip;
mod handover;
mod link;
mod peer_status;
mod priority;
mod push;
mod readiness;
mod region_sync;
mod retire;
mod rollback;
mod staleness;
mod sync;
mod topology;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use clock::WallClockSanityLimits;
pub use connectivity::RegionConnectivity;
pub(crate) use event::PartitionDigests;
pub use event::{
    Effect, Event, Heartbeat, LocalLinkCloseReason, PeerControlMessage, RecordComparisonOutcome,
    RetiredOriginsByPartition, SharedPartitionHashes, WriteConfirmation,
};
pub use handover::HandoverProgress;
pub use peer_status::PeerState;
pub use readiness::peer_wait::{AwaitedPeers, PeerWaitReason};
pub(crate) use readiness::peer_wait::{PeerWait, PeerWaitStatus};
pub use region_sync::WriteAckStatus;
pub(crate) use region_sync::{CoreInput, DriverWaits, RegionMessage};
pub use topology::Topology;

#[doc(hidden)]
pub use crate::compat::core::*;
pub use crate::in_sync::{
    FailoverStatus, LEASE_DURATION, LeaseGrant, LeaseRequest, NEIGHBOR_TIMEOUT, RedisLeaseState,
};

use sojourn_base::env::{ClockReading, StdRng};
use sojourn_model::session::{Origin, Partition, ReplicaId, RetiredOrigins, VersionVector};
use sojourn_storage::engine::{ClockSkewCheckResult, DiskHighWaterMark, LogGap};

use self::clock::ClockMonitor;
use self::confirm::RecentlyConfirmedWrites;
use self::digests::{DigestMismatch, PartitionRepairState};
use self::gaps::UnfilledGap;
use self::link::Link;
use self::priority::RecentHighPriorityLogEntries;
use self::readiness::NodeReadinessTracker;
use self::region_sync::{CoreOutput, RegionSync};
use self::retire::OriginRetirementVotingRound;
use self::staleness::PeerStalenessTracker;
use self::sync::RebalancingSyncProgress;
use super::config::ReplicationConfig;
use super::in_sync::{self, Input};
use super::vectors::PartitionVectors;

/// A read-only view of the data in this node's storage engine.
pub trait LocalStorageView {
    /// Returns the partition's version vector. For each incarnation of a writing node, it contains the
    /// sequence number up to which this node has received every entry.
    fn vector(&self, partition: Partition) -> VersionVector;

    /// Returns how many of the log entries in `wanted` this node lacks in the partition. Ignores old node
    /// incarnations that were pruned from version vectors, because every replica has all of their writes.
    fn count_missing_entries(&self, partition: Partition, wanted: &VersionVector) -> u64 {
        let local = self.vector(partition);
        let retired = self.retired_origins(partition);
        let wanted = wanted.dots.iter().filter(|(origin, _)| !retired.contains(**origin));
        wanted.map(|(origin, seq)| seq.saturating_sub(local.get(origin))).fold(0, u64::saturating_add)
    }

    /// Returns the writers that were pruned from the partition's version vector. Each is a node process that
    /// has exited, and whose writes have reached every replica.
    fn retired_origins(&self, partition: Partition) -> RetiredOrigins;

    /// Returns the origins (writing nodes) of the log entries that this node is holding back because their
    /// timestamps are too far in the future.
    fn origins_with_deferred_writes(&self) -> BTreeSet<Origin>;

    /// Returns the highest sequence number received from each origin (writing node) in the partition, even if
    /// some earlier entries are still missing.
    fn seen(&self, partition: Partition) -> VersionVector;

    /// Returns the first range of missing log entries for each partition and origin (writing node). A range
    /// counts only if a later entry has arrived.
    fn gaps(&self) -> Vec<LogGap>;

    /// Returns whether this node has any of the log entries in `gap`, a range that a peer is missing.
    fn holds_any(&self, gap: LogGap) -> bool;

    /// Returns a hash of all records in the partition.
    fn digest(&self, partition: Partition) -> u128;

    /// Returns the number of the first log block that is not yet synced to disk. All earlier blocks survive a
    /// power loss.
    fn first_log_block_not_fsynced(&self) -> u64;

    /// Returns whether this node still keeps any of the partition's data in its local storage.
    fn is_kept(&self, partition: Partition) -> bool;
}

/// The replication state machine of one node.
pub struct ReplicationCore {
    config: ReplicationConfig,
    topology: Topology,
    peers: BTreeMap<ReplicaId, Peer>,
    /// The partitions that this node is currently copying from a peer, each with the ID of that peer.
    source_peer_by_incoming_partition: BTreeMap<Partition, ReplicaId>,
    /// The partitions to copy from a peer once fewer than `transfers_max` transfers are running, each with
    /// the ID of that peer.
    queued_transfer_sources: BTreeMap<Partition, ReplicaId>,
    /// The progress of copying the partitions that rebalancing assigns to this node. `None` if there are no
    /// such partitions.
    rebalancing_sync: Option<RebalancingSyncProgress>,
    /// The ranges of log entries that this node still lacks, although later entries have arrived.
    unfilled_log_gaps: BTreeMap<LogGap, UnfilledGap>,
    /// The partitions whose record hashes differ from a peer's although both nodes have received the same
    /// writes, keyed by peer and partition.
    digest_mismatches: BTreeMap<(ReplicaId, Partition), DigestMismatch>,
    /// The progress and backoff of each partition's anti-entropy repair. A repair copies the partition from a
    /// peer whose hash of the records differs from this node's.
    anti_entropy_repairs: BTreeMap<Partition, PartitionRepairState>,
    /// The monotonic time before which no anti-entropy repair starts.
    next_repair_at: Duration,
    /// When each partition's handover was confirmed, in monotonic time. The handover of a partition that has
    /// moved away is confirmed once all its replicas have this node's log entries. If that stops being true,
    /// the partition is removed from the map.
    new_replicas_caught_up_since: BTreeMap<Partition, Duration>,
    /// Whether a safety check is running before this node deletes partitions that have moved away. The check
    /// verifies that another replica has all of their records.
    is_pre_deletion_check_running: bool,
    next_gossip_at: Duration,
    next_heartbeat_at: Duration,
    clock_monitor: ClockMonitor,
    /// Whether this node has been connected to a majority of its region at any time since it started.
    has_connected_to_region_majority: bool,
    /// The monotonic time at which a starting node stops waiting to connect to a majority of the nodes in its
    /// region.
    region_majority_wait_deadline: Duration,
    region_sync: RegionSync,
    readiness: NodeReadinessTracker,
    origin_retirement_round: OriginRetirementVotingRound,
    recent_high_priority_entries: RecentHighPriorityLogEntries,
    /// The monotonic time until which local writes are blocked, as last emitted in [`Effect::ThrottleWrites`].
    writes_throttled_until: Duration,
}

/// This node's replication state for one peer, which persists across reconnects.
struct Peer {
    link: Option<Link>,
    /// The replica ID and incarnation (restart number) that the peer reported on its most recent link.
    last_known_origin: Option<Origin>,
    /// The first log block that the peer has not yet synced to disk, according to its latest heartbeat. Reset
    /// when the peer restarts.
    first_log_block_not_fsynced: u64,
    /// The high-water mark of the data on the peer's disk, from before the peer's last restart. This node
    /// sends it back to the peer. If the peer's disk is behind the mark, it was restored from an old
    /// snapshot.
    log_position_before_restart: DiskHighWaterMark,
    /// The monotonic time of the last message on the previous connection to the peer. Connections that closed
    /// before the peer sent its version vectors do not update this time.
    last_contact_before_disconnect_at: Duration,
    /// The partitions that both this node and the peer replicate.
    shared_partitions: Vec<Partition>,
    /// The version vector of each partition's log entries that were delivered to the peer, and need not be
    /// resent. An entry counts as delivered once the peer has acknowledged it or reported having it.
    writes_known_to_be_received: PartitionVectors,
    /// The log entries that the peer has applied, according to the version vectors that it sent. An
    /// acknowledgment does not update this field, because the peer also acknowledges entries that it defers
    /// or rejects.
    applied_version_vectors: PartitionVectors,
    /// Tracks the last time at which this node had all of the peer's log entries.
    staleness_tracker: PeerStalenessTracker,
    /// Tracks how long the peer has made no progress in catching up. There is one tracker per partition and
    /// origin (writing node) in which the peer is behind.
    stall_trackers: BTreeMap<(Partition, Origin), PeerStallTracker>,
    /// The latest confirmations sent to the peer, each reporting that this node has synced some of the peer's
    /// writes to disk. They are resent after a reconnect.
    recently_sent_write_confirmations: RecentlyConfirmedWrites,
    disconnected_since: Duration,
}

/// Tracks how long a lagging peer has been stuck at the same sequence number. Each tracker covers one node's
/// writes to one partition.
struct PeerStallTracker {
    peer_last_received_seq: u64,
    stalled_since: Duration,
}

/// The inputs and the collected effects of one call to [`ReplicationCore::handle_event`].
struct EventContext<'a> {
    now: Duration,
    wall_clock_ms: u64,
    local_state: &'a dyn LocalStorageView,
    rng: &'a mut StdRng,
    effects: Vec<Effect>,
}

impl EventContext<'_> {
    fn send_message(&mut self, to: ReplicaId, message: PeerControlMessage) {
        self.effects.push(Effect::Send { to, message });
    }

    fn clock_reading(&self) -> ClockReading {
        ClockReading { monotonic: self.now, wall_ms: self.wall_clock_ms }
    }
}

impl ReplicationCore {
    /// Creates the state of a node that has just started and has no links yet.
    #[must_use]
    pub fn new(
        config: ReplicationConfig,
        topology: Topology,
        clock_bounds: WallClockSanityLimits,
        now: ClockReading,
    ) -> Self {
        let started_at = now.monotonic;
        let next_gossip_at = started_at + Duration::from_millis(config.gossip_interval_ms);
        let next_heartbeat_at = started_at + Duration::from_millis(config.heartbeat_ms);
        let region_majority_wait_deadline = started_at + startup_connect_timeout(&config);
        let clock_monitor = ClockMonitor::new(
            clock_bounds,
            link_silence_timeout(&config),
            region_majority_wait_deadline,
            now,
        );
        let readiness = NodeReadinessTracker::new(&config, started_at);
        let region_sync = RegionSync::new(&topology, startup_connect_timeout(&config), started_at);
        let mut core = Self {
            config,
            topology,
            peers: BTreeMap::new(),
            source_peer_by_incoming_partition: BTreeMap::new(),
            queued_transfer_sources: BTreeMap::new(),
            rebalancing_sync: None,
            unfilled_log_gaps: BTreeMap::new(),
            digest_mismatches: BTreeMap::new(),
            anti_entropy_repairs: BTreeMap::new(),
            next_repair_at: Duration::ZERO,
            new_replicas_caught_up_since: BTreeMap::new(),
            is_pre_deletion_check_running: false,
            next_gossip_at,
            next_heartbeat_at,
            clock_monitor,
            has_connected_to_region_majority: false,
            region_majority_wait_deadline,
            region_sync,
            readiness,
            origin_retirement_round: OriginRetirementVotingRound::new(started_at),
            recent_high_priority_entries: RecentHighPriorityLogEntries::default(),
            writes_throttled_until: Duration::ZERO,
        };
        core.update_partitions_shared_with_peers(started_at);
        core.plan_rebalancing_sync();
        core.finish_initial_catch_up_if_done(started_at);
        core.clock_monitor.evaluate_local_clock(now, core.peers.is_empty());
        core
    }

    /// Returns the result of the clock skew check: whether this node's wall clock can be trusted, and its
    /// estimated offset. The caller passes it to the storage engine at startup. Later changes are emitted as
    /// [`Effect::Clock`].
    #[must_use]
    pub fn clock_verdict(&self) -> ClockSkewCheckResult {
        self.clock_monitor.last_skew_check_result()
    }

    /// Returns the monotonic time at which the core's next timer expires. The caller must then deliver
    /// [`Event::Tick`].
    #[must_use]
    pub fn next_tick_at(&self) -> Duration {
        self.next_gossip_at.min(self.next_heartbeat_at).min(self.in_sync().next_tick_at())
    }

    /// Returns this node's view of the cluster's members and of the partitions that each one stores.
    pub(super) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Processes one event and returns the resulting effects, which the caller must execute in order.
    ///
    /// Effects cannot express the reports about the in-sync set, so peers receive only the leases.
    pub fn handle_event(
        &mut self,
        event: Event,
        now: ClockReading,
        local_state: &dyn LocalStorageView,
        rng: &mut StdRng,
    ) -> Vec<Effect> {
        let output = self.handle_input(CoreInput::Event(event), now, local_state, rng);
        let send = |(to, message): (ReplicaId, RegionMessage)| {
            Some(Effect::Send { to, message: message.into_control_message()? })
        };
        output.region_messages.into_iter().filter_map(send).chain(output.effects).collect()
    }

    /// Processes one input.
    pub(crate) fn handle_input(
        &mut self,
        input: CoreInput,
        now: ClockReading,
        local_state: &dyn LocalStorageView,
        rng: &mut StdRng,
    ) -> CoreOutput {
        let ClockReading { monotonic, wall_ms: wall_clock_ms } = now;
        let mut context =
            EventContext { now: monotonic, wall_clock_ms, local_state, rng, effects: Vec::new() };
        // Check for a pause first, so that a message that was queued during the pause is not taken as
        // current.
        self.recover_if_process_was_paused(&mut context);
        match input {
            CoreInput::Event(event) => self.on_event(event, &mut context),
            CoreInput::InSync(input) => self.run_in_sync(input, &context),
            CoreInput::Received { from, link, message } => {
                if self.current_link(from, link).is_some() {
                    self.on_region_message(from, message, &mut context);
                }
            }
            CoreInput::SendHeartbeats => self.send_early_heartbeats(&mut context),
            CoreInput::Tick(waits) => {
                self.record_driver_waits(waits, &mut context);
                self.on_tick(&mut context);
            }
        }
        self.update_write_throttle(&mut context);
        self.update_serving_deadline(&mut context);
        self.take_output(context.effects)
    }

    fn on_event(&mut self, event: Event, context: &mut EventContext<'_>) {
        match event {
            Event::Topology(topology) => self.change_topology(topology, context),
            Event::Connected { peer, link: link_id } => self.on_connected(peer, link_id, context),
            Event::Disconnected { peer, link: link_id } => self.on_disconnected(peer, link_id, context),
            Event::Committed(entries) => self.push_local_writes(entries, context),
            Event::CommitsSkipped => self.exchange_version_vectors_with_peers(context),
            Event::EntriesApplied { from, link: link_id, taken, pass_on } => {
                self.acknowledge_batch(from, link_id, taken, context);
                self.relay_entries_within_region(from, pass_on, context);
                if self.in_sync().awaits_writes() {
                    self.run_in_sync(Input::Recheck, context);
                }
            }
            Event::EntriesSynced(dots) => self.send_write_confirmations(dots, context),
            Event::Received { from, link: link_id, message } => {
                self.on_message(from, link_id, message, context)
            }
            Event::LogRead { peer, link: link_id, page } => {
                self.on_log_page_read(peer, link_id, page, context)
            }
            Event::TransferEnded { partition, brought } => {
                self.on_transfer_ended(partition, brought, context);
            }
            Event::RecordsCompared(compared) => self.on_records_compared(compared, context),
            #[expect(deprecated, reason = "released callers may still send it")]
            Event::PeerCapabilitiesReported { .. } => {}
            Event::OutboundConnectivityChanged { peer, link_id, is_dialable } => {
                self.current_link(peer, link_id)
                    .into_iter()
                    .for_each(|link_id| link_id.is_dialable = is_dialable);
                self.on_dial_result(peer, context);
            }
            Event::ServingStatusChanged(is_serving) => self.run_in_sync(Input::Serving(is_serving), context),
            Event::ReadLeasesNeeded => self.run_in_sync(Input::LeasesNeeded, context),
            Event::Tick => self.on_tick(context),
        }
    }

    fn change_topology(&mut self, topology: Topology, context: &mut EventContext<'_>) {
        let known_version = self.topology.newest_layout_version();
        self.topology = topology;
        self.run_in_sync(Input::Roster(self.topology.roster()), context);
        if self.topology.newest_layout_version() > known_version {
            self.new_replicas_caught_up_since.clear();
            self.announce_partition_layout_version(context);
        }
        let removed_peers: Vec<ReplicaId> =
            self.peers.keys().copied().filter(|peer| !self.topology.is_peer(*peer)).collect();
        for peer in removed_peers {
            if self.peers.remove(&peer).is_some_and(|peer| peer.link.is_some()) {
                context.effects.push(Effect::Close { peer, reason: LocalLinkCloseReason::Removed });
            }
        }
        self.clock_monitor.retain_peer_estimates(|peer| self.topology.is_peer(peer));
        // Restart gap detection, because the last entries that a removed node sent may still arrive.
        self.unfilled_log_gaps.clear();
        self.digest_mismatches.clear();
        self.origin_retirement_round.cancel();
        for peer in self.update_partitions_shared_with_peers(context.now) {
            self.start_version_vector_exchange(peer, true, context);
        }
        self.plan_rebalancing_sync();
        self.request_sync_source_positions(context);
    }

    /// Recomputes which partitions this node shares with each peer, and starts tracking new peers. Returns
    /// the peers whose shared partitions changed.
    fn update_partitions_shared_with_peers(&mut self, now: Duration) -> Vec<ReplicaId> {
        let mut changed = Vec::new();
        for id in self.topology.peers() {
            let shared = self.topology.shared_partitions(id);
            let peer = self.peers.entry(id).or_insert_with(|| Peer::new(now));
            if peer.shared_partitions != shared {
                let topology = &self.topology;
                peer.writes_known_to_be_received
                    .retain(|partition, _| topology.is_replica_of(id, *partition));
                peer.applied_version_vectors.retain(|partition, _| topology.is_replica_of(id, *partition));
                peer.shared_partitions = shared;
                changed.push(id);
            }
        }
        changed
    }

    fn on_connected(&mut self, origin: Origin, link_id: u64, context: &mut EventContext<'_>) {
        self.send_pre_restart_disk_position(origin, context);
        let Some(peer) = self.peers.get_mut(&origin.replica) else {
            context
                .effects
                .push(Effect::Close { peer: origin.replica, reason: LocalLinkCloseReason::Removed });
            return;
        };
        let link = Link::new(link_id, context.now);
        // Send a heartbeat immediately, so that a node with a wrong clock finds out before it has served for
        // long.
        context.send_message(
            origin.replica,
            PeerControlMessage::Heartbeat(link.build_heartbeat(context.clock_reading(), context.local_state)),
        );
        if let Some(replaced) =
            peer.link.replace(link).filter(|replaced| replaced.has_received_version_vectors)
        {
            peer.last_contact_before_disconnect_at = replaced.last_message_at;
        }
        peer.last_known_origin = Some(origin);
        // The peer may have crashed and lost unsynced entries, so its earlier reports no longer apply.
        peer.writes_known_to_be_received.clear();
        peer.applied_version_vectors.clear();
        peer.staleness_tracker.reset_for_new_link(context.local_state);
        peer.stall_trackers.clear();
        let confirmation_to_resend = peer.recently_sent_write_confirmations.confirmation_to_resend(origin);
        context.send_message(
            origin.replica,
            PeerControlMessage::LayoutVersion(self.topology.newest_layout_version()),
        );
        if let Some(applied) = confirmation_to_resend {
            context.send_message(origin.replica, PeerControlMessage::Applied(applied));
        }
        // The peer also sends its vectors when the link opens, so no reply is needed.
        self.start_version_vector_exchange(origin.replica, false, context);
        self.run_in_sync(Input::Connected(origin), context);
        self.request_sync_source_positions(context);
    }

    fn on_disconnected(&mut self, replica: ReplicaId, link_id: u64, context: &mut EventContext<'_>) {
        let Some(peer) = self.peers.get_mut(&replica) else { return };
        let Some(link) = peer.link.take_if(|link| link.id == link_id) else { return };
        peer.disconnected_since = context.now;
        if link.has_received_version_vectors {
            peer.last_contact_before_disconnect_at = link.last_message_at;
        }
        self.stop_waiting_for_peer_entries(replica);
        self.digest_mismatches.retain(|(other, _), _| *other != replica);
        self.run_in_sync(Input::Disconnected(replica), context);
        self.reroute_relayed_entries(replica, link, context);
    }

    fn on_message(
        &mut self,
        from: ReplicaId,
        link_id: u64,
        message: PeerControlMessage,
        context: &mut EventContext<'_>,
    ) {
        let Some(link) = self.current_link(from, link_id) else { return };
        link.last_message_at = context.now;
        match message {
            PeerControlMessage::BatchAck { entries } => self.on_batch_ack(from, entries, context),
            PeerControlMessage::Hashes(peer_hashes) => self.on_gossip_hashes(from, peer_hashes, context),
            PeerControlMessage::Digests(digests) => self.on_digests(from, &digests, context),
            PeerControlMessage::Vectors { vectors, reply_wanted } => {
                self.on_version_vectors(from, vectors, reply_wanted, context);
            }
            PeerControlMessage::LogTruncated(partitions) => self.queue_transfers(from, partitions, context),
            PeerControlMessage::LayoutVersion(_) => self.request_sync_source_positions(context),
            PeerControlMessage::SyncRequest { layout_version, partitions } => {
                self.on_sync_request(from, layout_version, partitions, context);
            }
            PeerControlMessage::SyncPoint { layout_version, vectors } => {
                self.on_catch_up_targets_received(from, layout_version, vectors, context);
            }
            PeerControlMessage::GapsAsked(gaps) => Self::on_gap_query(from, gaps, context),
            PeerControlMessage::GapsShared(gaps) => self.on_gap_response(from, &gaps, context),
            PeerControlMessage::Seen(vectors) => self.on_peer_latest_seqs(from, vectors, context),
            PeerControlMessage::Heartbeat(beat) => self.on_heartbeat(from, beat, context),
            PeerControlMessage::LeaseRequest(request) => {
                self.on_in_sync_message(from, in_sync::Message::Request(request), context)
            }
            PeerControlMessage::LeaseGrant(grant) => {
                self.on_in_sync_message(from, in_sync::Message::Grant(grant), context)
            }
            PeerControlMessage::OriginRetirementProposal { voting_round, retired_origins } => {
                self.on_origin_retirement_proposal(from, voting_round, &retired_origins, context)
            }
            PeerControlMessage::OriginRetirementVote { voting_round, rejected_partitions } => {
                self.on_origin_retirement_vote(from, voting_round, &rejected_partitions, context)
            }
            PeerControlMessage::OriginsRetired(retired_origins) => {
                self.on_origins_retired(from, retired_origins, context)
            }
            PeerControlMessage::DiskPositionBeforeRestart(mark) => {
                context.effects.push(Effect::CheckDiskRollback(mark))
            }
            // Confirmations matter only to the writes that wait for them. They do not change the core's
            // state.
            PeerControlMessage::Applied(_) => {}
        }
    }

    fn on_peer_latest_seqs(
        &mut self,
        from: ReplicaId,
        vectors: PartitionVectors,
        context: &EventContext<'_>,
    ) {
        self.schedule_catch_up_on_peer_writes(from, &vectors, context);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.staleness_tracker.record_peer_version_vectors(vectors);
        }
    }

    fn on_heartbeat(&mut self, from: ReplicaId, heartbeat: Heartbeat, context: &mut EventContext<'_>) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Some(link) = &mut peer.link else { return };
        peer.first_log_block_not_fsynced = heartbeat.first_log_block_not_fsynced;
        let is_first = link.is_awaiting_first_heartbeat();
        let round_trip = link.record_heartbeat(heartbeat, context.now);
        let echoed_sent_at = Duration::from_micros(heartbeat.echo_us);
        // The link is ordered, so the peer has by now reported everything that it had when it received the
        // echoed heartbeat.
        if round_trip.is_some() && echoed_sent_at <= context.now {
            peer.staleness_tracker.mark_peer_vectors_up_to_date_at(echoed_sent_at, context.local_state);
        }
        // Echo the first heartbeat immediately, so that the peer can measure the round trip without waiting
        // for the next interval.
        if is_first {
            self.send_heartbeat(from, &mut PartitionVectors::new(), context);
        }
        if let Some(round_trip) = round_trip.filter(|_| heartbeat.wall_ms > 0) {
            self.clock_monitor.record_peer_clock(
                from,
                heartbeat.wall_ms,
                round_trip,
                context.clock_reading(),
            );
            self.check_clock_skew(context);
        }
    }

    fn check_clock_skew(&mut self, context: &mut EventContext<'_>) {
        context.effects.extend(
            self.clock_monitor
                .evaluate_local_clock(context.clock_reading(), self.peers.is_empty())
                .map(Effect::Clock),
        );
    }

    fn on_tick(&mut self, context: &mut EventContext<'_>) {
        self.tick_readiness(context);
        self.run_in_sync(Input::Recheck, context);
        self.check_clock_skew(context);
        let interval = Duration::from_millis(self.config.heartbeat_ms);
        let silence_max = link_silence_timeout(&self.config);
        let is_heartbeat_due = context.now >= self.next_heartbeat_at;
        let mut live_peers = Vec::new();
        for (id, peer) in &self.peers {
            let Some(link) = &peer.link else { continue };
            if context.now.saturating_sub(link.last_message_at) > silence_max {
                context.effects.push(Effect::Close { peer: *id, reason: LocalLinkCloseReason::Silent });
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
            self.request_sync_source_positions(context);
            self.check_sync_progress(context);
            self.detect_and_resolve_log_gaps(context);
            self.propose_origin_retirement(context);
        }
    }

    /// Returns the peer's open link, or `None` if link `link_id` has been closed or replaced.
    fn current_link(&mut self, peer: ReplicaId, link_id: u64) -> Option<&mut Link> {
        self.peers.get_mut(&peer)?.link.as_mut().filter(|link| link.id == link_id)
    }

    pub(crate) fn link_id(&self, peer: ReplicaId) -> Option<u64> {
        Some(self.peers.get(&peer)?.link.as_ref()?.id)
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
fn link_silence_timeout(config: &ReplicationConfig) -> Duration {
    Duration::from_millis(config.heartbeat_ms) * config.heartbeat_misses_max
}

impl Peer {
    fn new(now: Duration) -> Self {
        Self {
            link: None,
            last_known_origin: None,

            first_log_block_not_fsynced: 0,
            log_position_before_restart: DiskHighWaterMark::default(),
            last_contact_before_disconnect_at: now,
            shared_partitions: Vec::new(),
            writes_known_to_be_received: PartitionVectors::new(),
            applied_version_vectors: PartitionVectors::new(),
            staleness_tracker: PeerStalenessTracker::default(),
            stall_trackers: BTreeMap::new(),
            recently_sent_write_confirmations: RecentlyConfirmedWrites::default(),
            disconnected_since: now,
        }
    }

    fn is_entry_delivered(&self, partition: Partition, origin: Origin, seq: u64) -> bool {
        self.writes_known_to_be_received.get(&partition).is_some_and(|vector| vector.get(&origin) >= seq)
    }
}

#[cfg(test)]
mod harness;

#[cfg(test)]
mod tests;

//! The replication state machine, which decides what to send to which peer: (state, event, time, randomness)
//! → effects.
//!
//! - A node immediately pushes its writes to the other replicas in its region, and to one relay in each other
//!   region. The relay forwards them within its region ([`topology`]).
//! - Each peer's send buffer has a size limit. When the buffer is full, only the positions of new entries are
//!   recorded, and the peer catches up from the log ([`link`]).
//! - Revocations overtake a backlog (`priority`), and a neighbor's backlog throttles local writers
//!   (`backpressure`).
//! - Gossip compares version vectors with random peers, and sends them the entries that they lack, from any
//!   origin ([`gossip`]).
//! - A node that gains partitions reports when it has synced them ([`sync`]). A node that loses partitions
//!   first hands over the data that only it has ([`handover`]).
//! - Old incarnations of nodes are removed from the version vectors once all replicas have their writes
//!   (`retire`).
//! - Peers with equal version vectors compare digests, and repair the partitions that differ ([`digests`]).
//! - A node reports its latest entries with each heartbeat, so that its peers can bound how stale they are
//!   ([`staleness`]).
//! - A node that has just started, was paused or has fallen behind does not serve its local data until it has
//!   caught up (`readiness`).
//! - The nodes of a region grant each other read leases, and agree on partition owners ([`lease`]).
//! - If a peer needs entries that are no longer in the log, it is notified and requests a transfer of the
//!   partition's records (`transfer`).
//!
//! This module is pure: it uses no clock, tasks, I/O or randomized iteration order, so the same inputs
//! produce the same effects. The engine owns the version vectors, and the core reads them through
//! [`LocalState`].

mod backpressure;
mod catch_up;
mod clock;
mod company;
mod confirm;
mod currency;
mod digests;
mod event;
mod gaps;
mod gossip;
mod handover;
mod lease;
mod link;
mod priority;
mod push;
mod report;
mod retire;
mod rollback;
mod staleness;
mod sync;
mod topology;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use clock::ClockBounds;
pub use company::Company;
pub(crate) use digests::PartitionDigests;
pub use event::{Applied, Beat, CloseReason, Contained, Effect, Event, Hashes, Message};
pub use handover::Handover;
pub use lease::{Awaiting, GONE_AFTER, LEASE, LeaseGrant, LeaseRequest, LeaseState};
pub use report::PeerState;
pub use retire::PartitionFloors;
pub use topology::Topology;

use sojourn_base::env::{Now, StdRng};
use sojourn_model::session::{Origin, Partition, ReplicaId, Retired, VersionVector};
use sojourn_storage::engine::{ClockVerdict, DiskMark, Gap};

use self::clock::ClockWatch;
use self::confirm::Confirmations;
use self::currency::Currency;
use self::digests::{Difference, Repair};
use self::gaps::GapWatch;
use self::lease::Leases;
use self::link::Link;
use self::priority::RecentUrgent;
use self::retire::Retirement;
use self::staleness::Reported;
use self::sync::Sync;
use super::config::ReplicationConfig;
use super::vectors::PartitionVectors;

/// A read-only view of the data that this node's engine stores.
pub trait Held {
    /// Returns the partition's version vector, which covers each origin's entries up to its first gap.
    fn vector(&self, partition: Partition) -> VersionVector;

    /// Returns how many of the entries in `wanted` this node lacks in the partition. Entries of retired
    /// origins never count as missing.
    fn lacking(&self, partition: Partition, wanted: &VersionVector) -> u64 {
        let held = self.vector(partition);
        let retired = self.retired(partition);
        let wanted = wanted.dots.iter().filter(|(origin, _)| !retired.contains(**origin));
        wanted.map(|(origin, seq)| seq.saturating_sub(held.get(origin))).fold(0, u64::saturating_add)
    }

    /// Returns the partition's retired origins, which its version vector omits.
    fn retired(&self, partition: Partition) -> Retired;

    /// Returns the origins that have deferred entries, whose timestamps are still too far in the future.
    fn deferred_origins(&self) -> BTreeSet<Origin>;

    /// Returns the highest sequence number received from each origin in the partition, including entries
    /// beyond a gap.
    fn seen(&self, partition: Partition) -> VersionVector;

    /// Returns the first gap in the entries of each origin, for all partitions.
    fn gaps(&self) -> Vec<Gap>;

    /// Returns whether this node has any of the entries in a peer's `gap`.
    fn holds_any(&self, gap: Gap) -> bool;

    /// Returns a hash of all records in the partition.
    fn digest(&self, partition: Partition) -> u128;

    /// Returns the log's sync position: all blocks with a lower number survive a power loss.
    fn synced_block(&self) -> u64;

    /// Returns whether this node stores any data of the partition.
    fn is_kept(&self, partition: Partition) -> bool;
}

/// The replication state machine of one node.
pub struct Core {
    config: ReplicationConfig,
    topology: Topology,
    peers: BTreeMap<ReplicaId, Peer>,
    /// The incoming transfers in progress, with the source replica for each partition.
    transfers: BTreeMap<Partition, ReplicaId>,
    /// The transfers that are waiting for a free slot, with the source replica for each partition.
    transfers_waiting: BTreeMap<Partition, ReplicaId>,
    /// The progress of syncing the partitions that this node gains in the next layout.
    sync: Option<Sync>,
    /// The gaps in this node's log that are still unfilled.
    gaps: BTreeMap<Gap, GapWatch>,
    /// The peers and partitions whose digests differ from this node's although the version vectors are equal.
    differences: BTreeMap<(ReplicaId, Partition), Difference>,
    /// The repair state of each partition that was transferred because its digests differed.
    repairs: BTreeMap<Partition, Repair>,
    /// The partitions that this node no longer replicates, and whose replicas have all confirmed having this
    /// node's entries. The value is the time since which that has been true without interruption.
    held_elsewhere: BTreeMap<Partition, Duration>,
    /// Whether the records of handed-over partitions are currently being compared with a replica's.
    comparing: bool,
    next_gossip: Duration,
    next_heartbeat: Duration,
    clock: ClockWatch,
    /// Whether this node has been connected to a majority of its region at any time since it started.
    had_company: bool,
    /// The time at which a starting node stops waiting to connect to a majority of its region.
    company_until: Duration,
    leases: Leases,
    currency: Currency,
    retirement: Retirement,
    recent_urgent: RecentUrgent,
    /// The throttling deadline that was last emitted in [`Effect::Throttle`].
    throttled_until: Duration,
}

/// This node's replication state for one peer, which persists across reconnects.
struct Peer {
    link: Option<Link>,
    /// The peer's origin (replica ID and incarnation) on its most recent link.
    origin: Option<Origin>,
    /// Whether the peer's software version can retire origins and reconcile records.
    supports_recovery: bool,
    /// The log sync position in the last heartbeat of the peer's current incarnation.
    synced_block: u64,
    /// The disk position that the peer had reached before its current incarnation started.
    earlier_disk: DiskMark,
    /// When the last message arrived on the most recent closed link that had exchanged version vectors.
    last_heard: Duration,
    /// The partitions that both this node and the peer replicate.
    shared: Vec<Partition>,
    /// The entries that need not be sent again, because the peer has acknowledged them or included them in
    /// its version vectors.
    delivered: PartitionVectors,
    /// The entries that the peer's own version vectors are known to cover. An acknowledgment is not enough,
    /// because the peer may have deferred or rejected the entry.
    confirmed: PartitionVectors,
    /// The latest entries that the peer has reported, with the time of each report.
    reported: Reported,
    /// The peer's position in each partition and origin in which it was behind at the last comparison of
    /// version vectors.
    stalls: BTreeMap<(Partition, Origin), Stall>,
    /// The most recent confirmations that this node has issued for the peer's writes.
    confirmations: Confirmations,
    disconnected_since: Duration,
}

/// The sequence number that a lagging peer has reached for one origin, and the time since which it has not
/// advanced.
struct Stall {
    seq: u64,
    since: Duration,
}

/// The inputs and the collected effects of one call to [`Core::handle`].
struct Context<'a> {
    now: Duration,
    wall_ms: u64,
    held: &'a dyn Held,
    rng: &'a mut StdRng,
    effects: Vec<Effect>,
}

impl Context<'_> {
    fn send(&mut self, to: ReplicaId, message: Message) {
        self.effects.push(Effect::Send { to, message });
    }

    fn time(&self) -> Now {
        Now { monotonic: self.now, wall_ms: self.wall_ms }
    }
}

impl Core {
    /// Creates the state of a node that has just started and has no links yet.
    #[must_use]
    pub fn new(config: ReplicationConfig, topology: Topology, clock_bounds: ClockBounds, now: Now) -> Self {
        let began = now.monotonic;
        let next_gossip = began + Duration::from_millis(config.gossip_interval_ms);
        let next_heartbeat = began + Duration::from_millis(config.heartbeat_ms);
        let company_until = began + dialled_within(&config);
        let clock = ClockWatch::new(clock_bounds, silence_max(&config), company_until, now);
        let currency = Currency::new(&config, began);
        let mut core = Self {
            config,
            topology,
            peers: BTreeMap::new(),
            transfers: BTreeMap::new(),
            transfers_waiting: BTreeMap::new(),
            sync: None,
            gaps: BTreeMap::new(),
            differences: BTreeMap::new(),
            repairs: BTreeMap::new(),
            held_elsewhere: BTreeMap::new(),
            comparing: false,
            next_gossip,
            next_heartbeat,
            clock,
            had_company: false,
            company_until,
            leases: Leases::new(began),
            currency,
            retirement: Retirement::new(began),
            recent_urgent: RecentUrgent::default(),
            throttled_until: Duration::ZERO,
        };
        core.sync_peers(began);
        core.sync_neighbors(false, began);
        core.plan_sync();
        core.end_return(began);
        core.clock.judge(now, core.peers.is_empty());
        core
    }

    /// Returns the current verdict on this node's wall clock. The caller passes it to the engine at startup.
    /// Later changes are emitted as [`Effect::Clock`].
    #[must_use]
    pub fn clock_verdict(&self) -> ClockVerdict {
        self.clock.verdict()
    }

    /// Returns the monotonic time at which the caller must deliver the next [`Event::Tick`].
    #[must_use]
    pub fn wake_at(&self) -> Duration {
        self.next_gossip.min(self.next_heartbeat).min(self.leases.wake_at())
    }

    /// Returns this node's view of the membership and layout.
    pub(super) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Processes one event and returns the resulting effects, which the caller must execute in order.
    pub fn handle(&mut self, event: Event, now: Now, held: &dyn Held, rng: &mut StdRng) -> Vec<Effect> {
        let Now { monotonic, wall_ms } = now;
        let mut context = Context { now: monotonic, wall_ms, held, rng, effects: Vec::new() };
        // Check for a pause first, so that a message that was queued during the pause is not taken as
        // current.
        self.notice_pause(&mut context);
        match event {
            Event::Topology(topology) => self.change_topology(topology, &mut context),
            Event::Connected { peer, link } => self.connected(peer, link, &mut context),
            Event::Disconnected { peer, link } => self.disconnected(peer, link, &mut context),
            Event::Committed(entries) => self.push_own(entries, &mut context),
            Event::CommitsSkipped => self.compare_with_all(&mut context),
            Event::EntriesApplied { from, link, taken, pass_on } => {
                self.batch_taken(from, link, taken, &mut context);
                self.pass_on(from, pass_on, &mut context);
                self.cover_grants(&mut context);
            }
            Event::EntriesSynced(dots) => self.confirm_to_origins(dots, &mut context),
            Event::Received { from, link, message } => self.received(from, link, message, &mut context),
            Event::LogRead { peer, link, page } => self.log_read(peer, link, page, &mut context),
            Event::TransferEnded { partition, brought } => {
                self.transfer_ended(partition, brought, &mut context);
            }
            Event::RecordsCompared(compared) => self.records_compared(compared, &mut context),
            Event::Release { peer, is_outdated, supports_recovery } => {
                self.set_outdated(peer, is_outdated);
                self.peers.entry(peer).and_modify(|peer| peer.supports_recovery = supports_recovery);
            }
            Event::Dialable { peer, link, is_dialable } => {
                self.link(peer, link).into_iter().for_each(|link| link.is_dialable = is_dialable);
            }
            Event::Serving(is_serving) => self.set_serving(is_serving, &mut context),
            Event::LeasesWanted => self.want_leases(&mut context),
            Event::Tick => self.tick(&mut context),
        }
        self.review_throttle(&mut context);
        self.review_currency(&mut context);
        context.effects
    }

    fn change_topology(&mut self, topology: Topology, context: &mut Context<'_>) {
        let known_version = self.topology.layout_version();
        let is_new_placement = topology.placement() != self.topology.placement();
        self.topology = topology;
        self.sync_neighbors(is_new_placement, context.now);
        if self.topology.layout_version() > known_version {
            self.held_elsewhere.clear();
            self.announce_layout(context);
        }
        let gone: Vec<ReplicaId> =
            self.peers.keys().copied().filter(|peer| !self.topology.is_peer(*peer)).collect();
        for peer in gone {
            if self.peers.remove(&peer).is_some_and(|peer| peer.link.is_some()) {
                context.effects.push(Effect::Close { peer, reason: CloseReason::Removed });
            }
        }
        self.clock.retain(|peer| self.topology.is_peer(peer));
        // Restart gap detection, because the last entries that a removed node sent may still arrive.
        self.gaps.clear();
        self.differences.clear();
        self.retirement.cancel();
        for peer in self.sync_peers(context.now) {
            self.compare_vectors(peer, true, context);
        }
        self.plan_sync();
        self.request_sync(context);
    }

    /// Updates each peer's shared partitions from the topology, and adds new peers. Returns the peers whose
    /// shared partitions changed.
    fn sync_peers(&mut self, now: Duration) -> Vec<ReplicaId> {
        let mut changed = Vec::new();
        for id in self.topology.peers() {
            let shared = self.topology.shared(id);
            let peer = self.peers.entry(id).or_insert_with(|| Peer::new(now));
            if peer.shared != shared {
                let topology = &self.topology;
                peer.delivered.retain(|partition, _| topology.holds(id, *partition));
                peer.confirmed.retain(|partition, _| topology.holds(id, *partition));
                peer.shared = shared;
                changed.push(id);
            }
        }
        changed
    }

    fn connected(&mut self, origin: Origin, id: u64, context: &mut Context<'_>) {
        self.send_remembered(origin, context);
        let Some(peer) = self.peers.get_mut(&origin.replica) else {
            context.effects.push(Effect::Close { peer: origin.replica, reason: CloseReason::Removed });
            return;
        };
        let link = Link::new(id, context.now);
        // Send a heartbeat immediately, so that a node with a wrong clock finds out before it has served for
        // long.
        context.send(origin.replica, Message::Heartbeat(link.beat(context.time(), context.held)));
        if let Some(replaced) = peer.link.replace(link).filter(|replaced| replaced.has_vectors) {
            peer.last_heard = replaced.last_heard;
        }
        peer.origin = Some(origin);
        // The peer may have crashed and lost unsynced entries, so its earlier reports no longer apply.
        peer.delivered.clear();
        peer.confirmed.clear();
        peer.reported.begin_link(context.held);
        peer.stalls.clear();
        let again = peer.confirmations.again(origin);
        context.send(origin.replica, Message::LayoutVersion(self.topology.layout_version()));
        if let Some(applied) = again {
            context.send(origin.replica, Message::Applied(applied));
        }
        // The peer also sends its vectors when the link opens, so no reply is needed.
        self.compare_vectors(origin.replica, false, context);
        self.reset_neighbor(origin.replica, true, context.now);
        self.request_sync(context);
    }

    fn disconnected(&mut self, replica: ReplicaId, id: u64, context: &mut Context<'_>) {
        let Some(peer) = self.peers.get_mut(&replica) else { return };
        let Some(link) = peer.link.take_if(|link| link.id == id) else { return };
        peer.disconnected_since = context.now;
        if link.has_vectors {
            peer.last_heard = link.last_heard;
        }
        self.stop_awaiting(replica);
        self.differences.retain(|(of, _), _| *of != replica);
        self.reset_neighbor(replica, false, context.now);
        self.reroute(replica, link, context);
    }

    fn received(&mut self, from: ReplicaId, id: u64, message: Message, context: &mut Context<'_>) {
        let Some(link) = self.link(from, id) else { return };
        link.last_heard = context.now;
        match message {
            Message::BatchAck { entries } => self.batch_ack(from, entries, context),
            Message::Hashes(theirs) => self.hashes(from, theirs, context),
            Message::Digests(digests) => self.digests(from, &digests, context),
            Message::Vectors { vectors, reply_wanted } => {
                self.vectors(from, vectors, reply_wanted, context);
            }
            Message::LogTruncated(partitions) => self.log_truncated(from, partitions, context),
            Message::LayoutVersion(_) => self.request_sync(context),
            Message::SyncRequest { layout_version, partitions } => {
                self.sync_request(from, layout_version, partitions, context);
            }
            Message::SyncPoint { layout_version, vectors } => {
                self.sync_point(from, layout_version, vectors, context);
            }
            Message::GapsAsked(gaps) => Self::gaps_asked(from, gaps, context),
            Message::GapsShared(gaps) => self.gaps_shared(from, &gaps, context),
            Message::Seen(vectors) => self.seen(from, vectors, context),
            Message::Heartbeat(beat) => self.beat(from, beat, context),
            Message::LeaseRequest(request) => self.grant_lease(from, request, context),
            Message::LeaseGrant(grant) => self.take_grant(from, grant, context),
            Message::RetireProposal { round, floors } => self.vote(from, round, &floors, context),
            Message::RetireVote { round, rejected } => self.count_vote(from, round, &rejected, context),
            Message::Retired(floors) => self.follow_retirement(from, floors, context),
            Message::Remembered(mark) => context.effects.push(Effect::CompareDisk(mark)),
            // Confirmations matter only to the writes that wait for them. They do not change the core's
            // state.
            Message::Applied(_) => {}
        }
    }

    fn seen(&mut self, from: ReplicaId, vectors: PartitionVectors, context: &Context<'_>) {
        self.await_own_writes(from, &vectors, context);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.reported.hear(vectors);
        }
    }

    fn beat(&mut self, from: ReplicaId, beat: Beat, context: &mut Context<'_>) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Some(link) = &mut peer.link else { return };
        peer.synced_block = beat.synced_block;
        let is_first = link.is_unheard();
        let round_trip = link.heard(beat, context.now);
        let echoed = Duration::from_micros(beat.echo_us);
        // The link is ordered, so the peer has by now reported everything that it had when it received the
        // echoed heartbeat.
        if round_trip.is_some() && echoed <= context.now {
            peer.reported.date(echoed, context.held);
        }
        // Echo the first heartbeat immediately, so that the peer can measure the round trip without waiting
        // for the next interval.
        if is_first {
            self.send_beat(from, &mut PartitionVectors::new(), context);
        }
        if let Some(round_trip) = round_trip.filter(|_| beat.wall_ms > 0) {
            self.clock.heard(from, beat.wall_ms, round_trip, context.time());
            self.judge_clock(context);
        }
    }

    fn judge_clock(&mut self, context: &mut Context<'_>) {
        context.effects.extend(self.clock.judge(context.time(), self.peers.is_empty()).map(Effect::Clock));
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        self.tick_currency(context);
        self.tick_leases(self.wake_at(), context);
        self.judge_clock(context);
        let interval = Duration::from_millis(self.config.heartbeat_ms);
        let silence_max = silence_max(&self.config);
        let beat_due = context.now >= self.next_heartbeat;
        let mut heard = Vec::new();
        for (id, peer) in &self.peers {
            let Some(link) = &peer.link else { continue };
            if context.now.saturating_sub(link.last_heard) > silence_max {
                context.effects.push(Effect::Close { peer: *id, reason: CloseReason::Silent });
            } else {
                heard.push(*id);
            }
        }
        if beat_due {
            let mut seen = PartitionVectors::new();
            for id in heard {
                self.send_beat(id, &mut seen, context);
            }
            self.next_heartbeat = context.now + interval;
        }
        if context.now >= self.next_gossip {
            self.gossip(context);
            self.request_sync(context);
            self.check_sync(context);
            self.watch_gaps(context);
            self.propose_retirement(context);
        }
    }

    /// Returns the peer's open link, or `None` if link `link_id` has been closed or replaced.
    fn link(&mut self, peer: ReplicaId, id: u64) -> Option<&mut Link> {
        self.peers.get_mut(&peer)?.link.as_mut().filter(|link| link.id == id)
    }

    fn is_connected(&self, replica: ReplicaId) -> bool {
        self.peers.get(&replica).is_some_and(|peer| peer.link.is_some())
    }
}

/// Returns how long after startup it can take a running peer to connect and send a heartbeat.
fn dialled_within(config: &ReplicationConfig) -> Duration {
    Duration::from_millis(config.reconnect_ms_max + 2 * config.heartbeat_ms)
}

/// Returns how long a link may be silent before it is closed.
fn silence_max(config: &ReplicationConfig) -> Duration {
    Duration::from_millis(config.heartbeat_ms) * config.heartbeat_misses_max
}

impl Peer {
    fn new(now: Duration) -> Self {
        Self {
            link: None,
            origin: None,
            supports_recovery: true,
            synced_block: 0,
            earlier_disk: DiskMark::default(),
            last_heard: now,
            shared: Vec::new(),
            delivered: PartitionVectors::new(),
            confirmed: PartitionVectors::new(),
            reported: Reported::default(),
            stalls: BTreeMap::new(),
            confirmations: Confirmations::default(),
            disconnected_since: now,
        }
    }

    fn covers(&self, partition: Partition, origin: Origin, seq: u64) -> bool {
        self.delivered.get(&partition).is_some_and(|vector| vector.get(&origin) >= seq)
    }
}

#[cfg(test)]
mod harness;
#[cfg(test)]
mod tests;

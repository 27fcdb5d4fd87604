//! Leases and ownership claims among the nodes of a region, which let the region act as one Redis server.
//!
//! **Reads.** A node reads its own replica only while it has a lease from every neighbor. A grant lists the
//! region's writes that the grantor has, and takes effect once this node has all of them. The lease is valid
//! for [`LEASE_DURATION`] from the moment at which it was *requested*, so neither a slow link nor a paused
//! process can extend it.
//!
//! **Writes.** A writer acknowledges a write once each neighbor has applied it, or once every lease that the
//! writer granted before the write has expired. Any later grant lists the write.
//!
//! **Owners.** The owner of a partition is its first replica in the region that *claims* ownership. A node
//! acts on its claim only under leases that echo the claim, which proves that the previous owner has stopped
//! and that its writes have arrived. For the same reason, a neighbor's withdrawal of its claim counts only
//! once the grant that reported it has taken effect.
//!
//! **Failures.** A neighbor that stays silent for [`NEIGHBOR_TIMEOUT`] is considered down. That timeout is
//! longer than the neighbor's own leases, so a node that was only paused finds them expired. Nodes that are
//! running but cannot reach each other continue independently. Each grant reports how often its recipient was
//! considered down, so that a paused owner does not acknowledge writes that its successor never saw.
//!
//! Leases are renewed only while clients use them, so a cluster without Redis clients sends no lease messages
//! after startup.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod acknowledge;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Origin, Partition, ReplicaId, VersionVector};

pub use acknowledge::{FailoverStatus, WriteAckStatus};

use super::{EventContext, PeerControlMessage, ReplicationCore, startup_connect_timeout};
use crate::vectors::PartitionVectors;

/// How long a lease permits a node to serve Redis reads from its own copy. This is also the longest time that
/// a write waits for an unresponsive replica.
pub const LEASE_DURATION: Duration = Duration::from_millis(300);
/// How long a node must be silent before the other nodes of its region consider it down and continue without
/// it.
pub const NEIGHBOR_TIMEOUT: Duration = Duration::from_millis(500);
/// How long leases continue to be renewed after the last Redis activity that [`super::Event::ReadLeasesNeeded`]
/// reported.
const STOP_LEASE_RENEWAL_AFTER_IDLE: Duration = Duration::from_secs(3);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(100);
/// If a timer fires later than this, the process is assumed to have been suspended. Failure detection then
/// starts over, because this node could not receive messages in the meantime.
const PROCESS_PAUSE_THRESHOLD: Duration = Duration::from_millis(200);
/// The longest process pause after which this node may keep committing Redis writes for its partitions. After
/// a longer pause, the other nodes of its region may have disconnected from it and taken over those
/// partitions.
const TOLERATED_PROCESS_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The time limit for getting a usable read lease from another node in the region. If it is exceeded, this
/// node stops committing Redis writes.
const LEASE_ACQUISITION_TIMEOUT: Duration = Duration::from_millis(400);
/// The maximum number of not yet usable leases that this node queues per granting node. A lease to serve
/// Redis reads becomes usable once this node has the writes that it lists. When the queue is full, a new
/// lease is merged into the last one.
const PENDING_LEASES_PER_NEIGHBOR_MAX: usize = 4;

/// Asks another node of the region for a lease, which permits the sender to serve Redis reads from its own
/// copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    /// The send time on the sender's monotonic clock, in microseconds.
    pub sent_at_us: u64,
    /// The ID of the sender's claim to be a partition owner, that is, the replica that commits a partition's
    /// Redis writes. 0 if the sender has no claim.
    pub partition_ownership_claim_id: u64,
    /// The sender's version vector for each partition in which it is missing writes. Until those writes
    /// arrive, the sender cannot use the read lease that it already has.
    pub vectors_of_lagging_partitions: PartitionVectors,
}

/// The response to a [`LeaseRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    /// The `sent_at_us` of the lease request. The lease's validity starts at that time, so a slow response
    /// cannot extend it.
    pub request_sent_at_us: u64,
    /// Whether the granting node is unable to open connections to the requester. If so, it cannot forward
    /// Redis writes there, so the requester must not own partitions.
    pub cannot_dial_requester: bool,
    /// How many times the granting node has considered the requester down.
    pub times_requester_was_down: u64,
    /// Whether the requester gets the lease, which lets it serve Redis reads from its own copy. A requester
    /// that lags far behind in replication is denied, because writes would have to wait for it.
    pub is_granted: bool,
    /// Acknowledges that the requester has claimed the right to commit Redis writes. The value is the ID of
    /// the requester's claim as the granting node knew it before this request, or 0 if it knew of no claim.
    pub acked_partition_ownership_claim_id: u64,
    /// The ID of the granting node's claim to be a partition owner, that is, the replica that commits a
    /// partition's Redis writes. 0 if it has no claim.
    pub grantor_partition_claim_id: u64,
    /// The version of the layout (assignment of partitions to nodes) that the lease's grantor currently uses
    /// for reads.
    pub layout_version: u64,
    /// A hash of the region's partition assignment, as known to the node that grants this lease. The
    /// recipient compares it with its own hash.
    pub region_placement_hash: u64,
    /// The writes from this region that the requester must apply before the lease lets it serve reads from
    /// its own copy. Omits the writes that earlier grants on this connection already listed.
    pub writes_required_before_use: PartitionVectors,
}

/// A snapshot of this node's leases: the time-limited permissions to serve Redis reads and writes locally. It
/// also lists the nodes in the region that may own partitions. Times are on the monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedisLeaseState {
    /// The time until which this node may serve Redis reads from its local data. Until then, it is guaranteed
    /// to have every write to its partitions that its region has acknowledged.
    pub may_serve_local_reads_until: Duration,
    /// The time until which this node may commit Redis writes for the partitions that it owns.
    pub may_commit_writes_until: Duration,
    /// Increases whenever this node resumes ownership of its partitions after an interruption. What it read
    /// or locked in an earlier term may have been overwritten by another owner.
    pub ownership_term: u64,
    /// Whether the region may have continued without this node.
    pub failover: FailoverStatus,
    /// The time at which this node stops renewing its leases for serving Redis keys locally, unless clients
    /// use them again.
    pub renew_leases_until: Duration,
    /// The nodes of the region that have claimed the right to commit Redis writes, in ascending order.
    pub nodes_claiming_partition_ownership: Vec<ReplicaId>,
    #[deprecated(note = "always empty, because nodes without lease support are rejected")]
    #[doc(hidden)]
    pub nodes_without_lease_support: Vec<ReplicaId>,
}

/// Tracks the leases that this node exchanges with the other nodes in its region. A lease lets a replica
/// serve Redis reads from its own copy. Also tracks whether this node claims the right to commit Redis
/// writes.
#[derive(Debug)]
pub(super) struct LeaseTracker {
    same_region_peers: BTreeMap<ReplicaId, SameRegionPeerLeaseState>,
    is_serving_requests: bool,
    /// The ID of this node's claim to be a partition owner, that is, the replica that commits a partition's
    /// Redis writes. 0 if it has no claim.
    partition_ownership_claim_id: u64,
    last_partition_ownership_claim_id: u64,
    /// How many grants have reported that a neighbor considered this node down.
    reported_failovers: u64,
    renew_leases_until: Duration,
    next_renewal_at: Duration,
    /// The monotonic time at which this process started, or last resumed after being suspended.
    process_running_since: Duration,
    /// The monotonic time at which the last untracked lease expires. This node loses track of the leases that
    /// it has granted when it restarts, or when the region's partitions are reassigned.
    previously_granted_leases_expire_at: Duration,
}

#[derive(Debug, Default)]
struct SameRegionPeerLeaseState {
    is_down: bool,
    /// How many times this node has considered the peer down.
    times_down: u64,
    /// How many times the peer has considered this node down, according to its last grant.
    times_it_considered_us_down: u64,
    /// The monotonic time at which this node sent the last lease request that the peer has responded to.
    last_answered_request_sent_at: Duration,
    /// Whether the peer cannot open connections to this node, as the peer reported in its last response to a
    /// lease request. Reset when the link to the peer changes.
    neighbor_cannot_dial_us: bool,
    /// The ID under which the peer has announced that it will commit Redis writes for its partitions, or 0 if
    /// it will not. `None` means unknown, in which case the peer is assumed to commit them.
    partition_ownership_claim_id: Option<u64>,
    /// The monotonic time at which this node last granted the peer a lease, which lets the peer serve Redis
    /// reads from its own replicas.
    last_lease_granted_to_peer_at: Option<Duration>,
    /// The writes listed in the read leases that this node has granted to the peer on this connection. The
    /// peer must have those writes before it uses a lease. Later leases list only newer writes.
    writes_listed_in_earlier_leases: PartitionVectors,
    /// The latest usable lease that this peer granted, which lets this node serve Redis reads from its own
    /// replicas. A lease lists writes, and becomes usable once this node has received them all.
    active_read_lease: Option<ReceivedLease>,
    /// The received lease grants that are not yet in effect, oldest first, each with the writes that must
    /// arrive before it takes effect.
    leases_awaiting_catch_up: VecDeque<(ReceivedLease, PartitionVectors)>,
    /// The monotonic time at which this node sent its oldest unanswered lease request to the neighboring
    /// node.
    request_unanswered_since: Option<Duration>,
    /// When the neighboring node first responded to a lease request without providing a usable lease, in
    /// monotonic time. Reset to `None` when a lease takes effect.
    lease_acquisition_failing_since: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct ReceivedLease {
    /// The monotonic time at which this lease for serving Redis reads expires. It is zero if the peer denied
    /// the lease, or granted it under an incompatible partition assignment.
    expires_at: Duration,
    acked_partition_ownership_claim_id: u64,
    has_grantor_released_its_partitions: bool,
}

impl LeaseTracker {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            same_region_peers: BTreeMap::new(),
            is_serving_requests: false,
            partition_ownership_claim_id: 0,
            last_partition_ownership_claim_id: 0,
            reported_failovers: 0,
            renew_leases_until: Duration::ZERO,
            next_renewal_at: now,
            process_running_since: now,
            previously_granted_leases_expire_at: now + LEASE_DURATION,
        }
    }

    /// Returns the monotonic time of the next lease renewal, or `Duration::MAX` if no renewal is needed.
    pub(super) fn next_lease_renewal_time(&self) -> Duration {
        if self.needs_renewal(self.next_renewal_at) { self.next_renewal_at } else { Duration::MAX }
    }

    fn needs_renewal(&self, now: Duration) -> bool {
        // A serving node without a claim needs leases even without clients, because it can claim ownership
        // only while it has them.
        !self.same_region_peers.is_empty()
            && (now < self.renew_leases_until
                || self.is_serving_requests && self.partition_ownership_claim_id == 0)
    }
}

impl ReplicationCore {
    /// Returns the other members of this node's region.
    pub(super) fn same_region_peers(&self) -> impl Iterator<Item = ReplicaId> {
        self.leases.same_region_peers.keys().copied()
    }

    /// Returns until when this node may read and write Redis keys locally, and which nodes in the region are
    /// eligible to commit Redis writes.
    #[must_use]
    pub fn redis_lease_state(&self) -> RedisLeaseState {
        let leases = &self.leases;
        // Leases cover only this region's writes. The serving deadline also guards against missed logouts
        // from other regions.
        let current_until = self.may_serve_local_data_until();
        let mut state = RedisLeaseState {
            may_serve_local_reads_until: current_until,
            may_commit_writes_until: if leases.partition_ownership_claim_id == 0 {
                Duration::ZERO
            } else {
                current_until
            },
            renew_leases_until: if leases.same_region_peers.is_empty() {
                Duration::MAX
            } else {
                leases.renew_leases_until
            },
            ownership_term: leases.last_partition_ownership_claim_id + leases.reported_failovers,
            failover: FailoverStatus {
                reported_count: leases.reported_failovers,
                none_before: Duration::MAX,
            },
            ..RedisLeaseState::default()
        };
        state.nodes_claiming_partition_ownership.extend(
            (leases.partition_ownership_claim_id != 0).then_some(self.topology.local_origin().replica),
        );
        for (id, neighbor) in leases.same_region_peers.iter().filter(|(_, neighbor)| !neighbor.is_down) {
            if neighbor.partition_ownership_claim_id != Some(0) {
                state.nodes_claiming_partition_ownership.push(*id);
            } else if !self.is_connected(*id) {
                // The neighbor withdrew its claim and shut down cleanly. It acknowledges no more writes, and
                // this node has its last ones.
                continue;
            }
            let until = neighbor.active_read_lease.map_or(Duration::ZERO, |lease| lease.expires_at);
            let is_claim_accepted = neighbor.active_read_lease.is_some_and(|lease| {
                lease.acked_partition_ownership_claim_id == leases.partition_ownership_claim_id
            });
            state.may_serve_local_reads_until = state.may_serve_local_reads_until.min(until);
            state.may_commit_writes_until =
                state.may_commit_writes_until.min(if is_claim_accepted { until } else { Duration::ZERO });
            // The neighbor's timeout cannot have started before it received that request.
            state.failover.none_before =
                state.failover.none_before.min(neighbor.last_answered_request_sent_at + NEIGHBOR_TIMEOUT);
        }
        state.nodes_claiming_partition_ownership.sort_unstable();
        state
    }

    /// Updates the list of same-region nodes with which this node exchanges leases for serving Redis reads.
    /// If `is_new_placement` is `true`, the region's partitions were reassigned, which invalidates all
    /// leases.
    pub(super) fn update_peers_for_redis_leases(&mut self, is_new_placement: bool, now: Duration) {
        let topology = &self.topology;
        let is_neighbor = |id: &ReplicaId| topology.region_of(*id) == Some(topology.region());
        self.leases.same_region_peers.retain(|id, _| is_neighbor(id));
        for id in topology.peers().into_iter().filter(is_neighbor) {
            let neighbor = self.leases.same_region_peers.entry(id).or_default();
            if is_new_placement {
                neighbor.writes_listed_in_earlier_leases.clear();
                neighbor.active_read_lease = None;
                neighbor
                    .leases_awaiting_catch_up
                    .iter_mut()
                    .for_each(|(grant, _)| grant.expires_at = Duration::ZERO);
                if let Some(granted_at) = neighbor.last_lease_granted_to_peer_at {
                    self.leases.previously_granted_leases_expire_at =
                        self.leases.previously_granted_leases_expire_at.max(granted_at + LEASE_DURATION);
                }
            }
        }
        self.leases.next_renewal_at = now;
    }

    /// Resets the Redis read leases exchanged with peer `id`, after the connection to it opens or closes.
    /// Leases that are still waiting for writes to arrive are discarded, because those writes may have been
    /// lost with the old connection.
    pub(super) fn reset_read_leases_with_peer(&mut self, id: ReplicaId, is_linked: bool, now: Duration) {
        let Some(neighbor) = self.leases.same_region_peers.get_mut(&id) else { return };
        neighbor.writes_listed_in_earlier_leases.clear();
        neighbor.leases_awaiting_catch_up.clear();
        neighbor.request_unanswered_since = None;
        neighbor.lease_acquisition_failing_since = None;
        neighbor.neighbor_cannot_dial_us = false;
        if is_linked {
            // The neighbor may have restarted, and then its claim IDs start from 1 again. Treat its old claim
            // as unknown.
            neighbor.partition_ownership_claim_id =
                neighbor.partition_ownership_claim_id.filter(|claim| *claim == 0);
            neighbor.active_read_lease = None;
            neighbor.is_down = false;
            self.leases.next_renewal_at = now;
        }
    }

    pub(super) fn on_serving_status_changed(&mut self, is_serving: bool, context: &mut EventContext<'_>) {
        self.leases.is_serving_requests = is_serving;
        self.renew_leases(context);
    }

    pub(super) fn on_leases_needed(&mut self, context: &mut EventContext<'_>) {
        self.leases.renew_leases_until = context.now + STOP_LEASE_RENEWAL_AFTER_IDLE;
        self.renew_leases(context);
    }

    /// Runs the periodic lease work: detects process pauses and unresponsive nodes, and renews leases.
    /// `scheduled_at` is when the timer should have fired.
    pub(super) fn tick_leases(&mut self, scheduled_at: Duration, context: &mut EventContext<'_>) {
        let timer_delay = context.now.saturating_sub(scheduled_at);
        if timer_delay > PROCESS_PAUSE_THRESHOLD {
            self.leases.process_running_since = context.now;
        }
        if timer_delay > TOLERATED_PROCESS_PAUSE_MAX && !self.leases.same_region_peers.is_empty() {
            self.leases.partition_ownership_claim_id = 0;
        }
        self.detect_down_nodes_in_region(context.now);
        self.renew_leases(context);
    }

    fn detect_down_nodes_in_region(&mut self, now: Duration) {
        let awake_since = self.leases.process_running_since;
        let has_passed = |since: Duration, wait| now.saturating_sub(since.max(awake_since)) >= wait;
        // A node without a claim has just started or resumed. Wait longer, because its neighbors may be
        // running and still connecting.
        let unlinked_wait = if self.leases.partition_ownership_claim_id == 0 {
            startup_connect_timeout(&self.config)
        } else {
            NEIGHBOR_TIMEOUT
        };
        let mut silent = Vec::new();
        let mut responsive = 0;
        for (id, neighbor) in &mut self.leases.same_region_peers {
            let Some(peer) = self.peers.get(id) else { continue };
            match (&peer.link, neighbor.request_unanswered_since) {
                (None, _) if has_passed(peer.disconnected_since, unlinked_wait) => neighbor.mark_down(),
                (None, _) => {}
                (Some(link), Some(requested_at))
                    if has_passed(requested_at.max(link.last_message_at), NEIGHBOR_TIMEOUT) =>
                {
                    silent.push(neighbor);
                }
                (Some(_), _) => responsive += 1,
            }
        }
        // If most open links are silent, the fault is probably on this node. In that case, only disconnected
        // neighbors count as down.
        if responsive >= silent.len() {
            silent.into_iter().for_each(SameRegionPeerLeaseState::mark_down);
        }
    }

    fn renew_leases(&mut self, context: &mut EventContext<'_>) {
        self.update_partition_ownership_claim(context);
        if context.now < self.leases.next_renewal_at || !self.leases.needs_renewal(context.now) {
            return;
        }
        self.leases.next_renewal_at = context.now + RENEWAL_INTERVAL;
        for id in self.leases.same_region_peers.keys().copied().collect::<Vec<_>>() {
            self.request_lease(id, context);
        }
    }

    /// Claims or gives up this node's right to commit Redis writes.
    ///
    /// The node gives up its claim whenever it cannot commit writes. It makes a new claim once it can commit
    /// again, and the region's other nodes have granted it leases to serve reads.
    pub(super) fn update_partition_ownership_claim(&mut self, context: &mut EventContext<'_>) {
        let is_behind = |neighbor: &SameRegionPeerLeaseState| {
            let is_long = |since| context.now.saturating_sub(since) > LEASE_ACQUISITION_TIMEOUT;
            !neighbor.is_down
                && (neighbor.neighbor_cannot_dial_us
                    || neighbor.lease_acquisition_failing_since.is_some_and(is_long))
        };
        let may_own = self.leases.is_serving_requests && context.now < self.may_serve_local_data_until();
        if !may_own || self.leases.same_region_peers.values().any(is_behind) {
            self.leases.partition_ownership_claim_id = 0;
        } else if self.leases.partition_ownership_claim_id == 0
            && context.now < self.redis_lease_state().may_serve_local_reads_until
        {
            self.leases.last_partition_ownership_claim_id += 1;
            self.leases.partition_ownership_claim_id = self.leases.last_partition_ownership_claim_id;
            for id in self.leases.same_region_peers.keys().copied().collect::<Vec<_>>() {
                self.request_lease(id, context);
            }
        }
    }

    fn request_lease(&mut self, to: ReplicaId, context: &mut EventContext<'_>) {
        let is_linked = self.is_connected(to);
        let Some(neighbor) = self.leases.same_region_peers.get_mut(&to) else { return };
        if !is_linked {
            return;
        }
        neighbor.request_unanswered_since.get_or_insert(context.now);
        let lagging_partitions =
            neighbor.leases_awaiting_catch_up.iter().flat_map(|(_, listed)| listed.keys());
        let vectors_of_lagging_partitions = lagging_partitions
            .map(|partition| (*partition, context.local_state.vector(*partition)))
            .collect();
        let sent_at_us = u64::try_from(context.now.as_micros()).unwrap_or(u64::MAX);
        context.send_message(
            to,
            PeerControlMessage::LeaseRequest(LeaseRequest {
                sent_at_us,
                partition_ownership_claim_id: self.leases.partition_ownership_claim_id,
                vectors_of_lagging_partitions,
            }),
        );
    }

    pub(super) fn on_lease_request(
        &mut self,
        to: ReplicaId,
        request: LeaseRequest,
        context: &mut EventContext<'_>,
    ) {
        self.forward_writes_from_failed_nodes(to, &request.vectors_of_lagging_partitions, context);
        // Grant a lease only to a neighbor that keeps up, because local writes wait for lease holders. A node
        // without a claim accepts no such writes, so it always grants.
        let is_granted = self.leases.partition_ownership_claim_id == 0
            || self.is_peer_keeping_up_with_writes(to, context.now);
        let shared = self.peers.get(&to).map_or(&[][..], |peer| &peer.shared_partitions);
        let Some(neighbor) = self.leases.same_region_peers.get_mut(&to) else { return };
        // Echo a new claim only in the next grant. By then, the driver has published the claim, and no write
        // under the previous owner is in progress. The claim of a neighbor that was down counts as new.
        let acked_partition_ownership_claim_id =
            neighbor.partition_ownership_claim_id.filter(|_| !neighbor.is_down).unwrap_or(0);
        neighbor.record_partition_ownership_claim(request.partition_ownership_claim_id);
        neighbor.is_down = false;
        if is_granted {
            neighbor.last_lease_granted_to_peer_at = Some(context.now);
        }
        let is_local =
            |origin: &Origin| self.topology.region_of(origin.replica) == Some(self.topology.region());
        let mut writes_required_before_use = PartitionVectors::new();
        for partition in shared {
            let listed = neighbor.writes_listed_in_earlier_leases.entry(*partition).or_default();
            let mut local = context.local_state.vector(*partition);
            local.dots.retain(|origin, _| is_local(origin));
            let is_new = |(origin, seq): &(&Origin, &u64)| **seq > listed.get(origin);
            let new_writes = VersionVector {
                dots: local.dots.iter().filter(is_new).map(|(it, seq)| (*it, *seq)).collect(),
            };
            if !new_writes.dots.is_empty() {
                *listed = local;
                writes_required_before_use.insert(*partition, new_writes);
            }
        }
        let grant = LeaseGrant {
            request_sent_at_us: request.sent_at_us,
            cannot_dial_requester: self
                .peers
                .get(&to)
                .and_then(|peer| peer.link.as_ref())
                .is_some_and(|link| !link.is_dialable),
            times_requester_was_down: neighbor.times_down,
            is_granted,
            acked_partition_ownership_claim_id,
            grantor_partition_claim_id: self.leases.partition_ownership_claim_id,
            layout_version: self.topology.serving_layout_version(),
            region_placement_hash: self.topology.region_placement_hash(),
            writes_required_before_use,
        };
        context.send_message(to, PeerControlMessage::LeaseGrant(grant));
    }

    /// Immediately sends node `to` the writes that it lacks and that were made by failed nodes of this
    /// region. Waiting for gossip would take seconds, during which `to` could not serve reads.
    fn forward_writes_from_failed_nodes(
        &mut self,
        to: ReplicaId,
        lagging_vectors: &PartitionVectors,
        context: &mut EventContext<'_>,
    ) {
        for (partition, peer_vector) in lagging_vectors {
            if !self.topology.is_replica_of(to, *partition) {
                continue;
            }
            for (origin, until) in context.local_state.vector(*partition).dots {
                let is_origin_down = self
                    .leases
                    .same_region_peers
                    .get(&origin.replica)
                    .is_some_and(|neighbor| neighbor.is_down || !self.is_connected(origin.replica));
                if is_origin_down && peer_vector.get(&origin) < until {
                    self.schedule_catch_up(
                        to,
                        (*partition, origin),
                        peer_vector.get(&origin),
                        until,
                        context.now,
                    );
                }
            }
        }
        self.send_queued_entries(to, context);
    }

    pub(super) fn on_lease_grant(
        &mut self,
        from: ReplicaId,
        grant: LeaseGrant,
        context: &mut EventContext<'_>,
    ) {
        let version = self.topology.serving_layout_version();
        let local_claim_id = self.leases.partition_ownership_claim_id;
        let Some(neighbor) = self.leases.same_region_peers.get_mut(&from) else { return };
        let requested_at = Duration::from_micros(grant.request_sent_at_us).min(context.now);
        // Accept either match: neighbors learn of a layout at different times, and most layout changes affect
        // only one region.
        let is_same_placement = grant.layout_version == version
            || grant.region_placement_hash == self.topology.region_placement_hash();
        // Under an older placement the grantor may still write partitions that it no longer owns, unless it claims nothing.
        let is_compatible =
            is_same_placement || grant.layout_version < version && grant.grantor_partition_claim_id == 0;
        let expires_at =
            if grant.is_granted && is_compatible { requested_at + LEASE_DURATION } else { Duration::ZERO };
        neighbor.record_partition_ownership_claim(grant.grantor_partition_claim_id);
        neighbor.neighbor_cannot_dial_us = grant.cannot_dial_requester;
        neighbor.is_down = false;
        neighbor.request_unanswered_since = None;
        neighbor.last_answered_request_sent_at = requested_at;
        // Any difference counts, because the neighbor's count starts over when it restarts.
        if neighbor.times_it_considered_us_down != grant.times_requester_was_down {
            neighbor.times_it_considered_us_down = grant.times_requester_was_down;
            self.leases.reported_failovers += 1;
        }
        // If the grantor has an outdated layout, the unusable grant is its fault, so this node keeps its
        // claim.
        if is_same_placement || grant.layout_version > version {
            neighbor.lease_acquisition_failing_since.get_or_insert(context.now);
        }
        let next = ReceivedLease {
            expires_at,
            acked_partition_ownership_claim_id: grant.acked_partition_ownership_claim_id,
            has_grantor_released_its_partitions: grant.grantor_partition_claim_id == 0,
        };
        let is_full = neighbor.leases_awaiting_catch_up.len() >= PENDING_LEASES_PER_NEIGHBOR_MAX;
        match neighbor.leases_awaiting_catch_up.back_mut().filter(|_| is_full) {
            Some((last, listed)) => {
                *last = next;
                for (partition, vector) in grant.writes_required_before_use {
                    listed.entry(partition).or_default().merge(vector);
                }
            }
            None => neighbor.leases_awaiting_catch_up.push_back((next, grant.writes_required_before_use)),
        }
        // The grantor echoes a new claim only in its second grant, so request that grant immediately.
        if local_claim_id != 0 && grant.acked_partition_ownership_claim_id != local_claim_id {
            self.request_lease(from, context);
        }
        self.activate_pending_leases(context);
    }

    /// Activates the leases that this node has received, once it has all the writes that each lease lists as
    /// a precondition.
    pub(super) fn activate_pending_leases(&mut self, context: &mut EventContext<'_>) {
        let me = self.topology.local_origin().replica;
        let is_lacking = |partition: &Partition, listed: &mut VersionVector| {
            self.topology.serves_reads(me, *partition)
                && context.local_state.count_missing_entries(*partition, listed) > 0
        };
        let mut has_new_lease = false;
        for neighbor in self.leases.same_region_peers.values_mut() {
            // Activate grants strictly in order, because each one lists only the writes that are new since
            // the previous grant.
            while let Some((grant, listed)) = neighbor.leases_awaiting_catch_up.front_mut() {
                listed.retain(is_lacking);
                if !listed.is_empty() && !sojourn_model::injected_bug!(LeaseSkipsListedWrites) {
                    break;
                }
                let grant = *grant;
                neighbor.leases_awaiting_catch_up.pop_front();
                if grant.has_grantor_released_its_partitions {
                    neighbor.partition_ownership_claim_id = Some(0);
                }
                if grant.expires_at > context.now {
                    neighbor.active_read_lease = Some(grant);
                    neighbor.lease_acquisition_failing_since = None;
                }
                has_new_lease = true;
            }
        }
        if has_new_lease {
            self.update_partition_ownership_claim(context);
        }
    }
}

impl SameRegionPeerLeaseState {
    fn mark_down(&mut self) {
        self.times_down += u64::from(!self.is_down);
        self.is_down = true;
    }

    /// Records that the neighboring node claims ownership, which is the right to commit Redis writes. `claim`
    /// is the ID of that claim, or 0 for no claim, in which case nothing changes.
    ///
    /// The claim applies immediately. It overrides any pending lease grant in which that node gave up
    /// ownership.
    fn record_partition_ownership_claim(&mut self, claim: u64) {
        if claim != 0 {
            self.partition_ownership_claim_id = Some(claim);
            self.leases_awaiting_catch_up
                .iter_mut()
                .for_each(|(grant, _)| grant.has_grantor_released_its_partitions = false);
        }
    }
}

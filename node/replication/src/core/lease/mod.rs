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
//! running but cannot reach each other continue independently.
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

pub use acknowledge::WriteAckStatus;

use super::{Core, EventContext, Message, startup_connect_timeout};
use crate::vectors::PartitionVectors;

/// How long a lease is valid. This is also the longest time that a write waits for an unresponsive replica.
pub const LEASE_DURATION: Duration = Duration::from_millis(300);
/// How long a neighbor must be silent before the other nodes consider it down and continue without it.
pub const NEIGHBOR_TIMEOUT: Duration = Duration::from_millis(500);
/// How long leases continue to be renewed after [`super::Event::LeasesNeeded`].
const RENEWAL_IDLE_TIMEOUT: Duration = Duration::from_secs(3);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(100);
/// A timer delay above this threshold means that this process was paused. The neighbors' silence during a
/// pause is not evidence that they are down.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// After a pause longer than this, the node drops its ownership claim, because its neighbors may have closed
/// their links and taken over.
const LONG_PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long a node may fail to get a usable lease from a neighbor before it gives up ownership of its
/// partitions.
const UNUSABLE_GRANTS_TIMEOUT: Duration = Duration::from_millis(400);
/// The maximum number of grants per neighbor that wait for their listed writes. Further grants are merged
/// into the newest one.
const PENDING_GRANTS_MAX: usize = 4;

/// A request to a neighbor for a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    /// The send time on the sender's monotonic clock, in microseconds.
    pub sent_us: u64,
    /// The ID of the sender's ownership claim, or 0 if it claims nothing.
    pub claim_id: u64,
    /// The sender's version vectors for the partitions in which it still lacks writes that an earlier grant
    /// listed.
    pub lagging_vectors: PartitionVectors,
}

/// The response to a [`LeaseRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    /// The request's `sent_us`, from which the lease's validity is measured.
    pub requested_us: u64,
    /// Whether the sender is unable to open connections to the receiver. If so, it could not forward writes
    /// to the receiver as an owner.
    pub cannot_dial: bool,
    /// Whether the lease is granted. It is denied if the receiver is so far behind that the sender's writes
    /// no longer wait for it.
    pub is_granted: bool,
    /// The ID of the receiver's ownership claim that the sender had already accepted before this request.
    pub accepted_claim_id: u64,
    /// The ID of the sender's ownership claim, or 0 if it claims nothing.
    pub claim_id: u64,
    /// The version of the layout that currently serves reads at the sender.
    pub layout_version: u64,
    /// A hash of this region's replicas in the sender's current layout.
    pub placement_hash: u64,
    /// The region's writes that the receiver must have before it uses the lease. Includes only the changes
    /// since the last grant on this link.
    pub required_writes: PartitionVectors,
}

/// A snapshot of this node's read and write permissions, and of the region's ownership claims. Times are on
/// the monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseState {
    /// The time until which this node's replicas are guaranteed to have every acknowledged write of the
    /// region.
    pub read_until: Duration,
    /// The time until which this node may write to the partitions that it owns.
    pub write_until: Duration,
    /// The time until which leases are renewed without further client activity.
    pub renew_until: Duration,
    /// The nodes of the region that claim ownership, in ascending order.
    pub claimants: Vec<ReplicaId>,
    /// The connected neighbors that run an older version without lease support, in ascending order.
    pub nodes_without_lease_support: Vec<ReplicaId>,
}

/// This node's ownership claim, and its lease state with each neighbor.
#[derive(Debug)]
pub(super) struct Leases {
    neighbors: BTreeMap<ReplicaId, NeighborLeaseState>,
    is_serving: bool,
    /// The ID of this node's current ownership claim, or 0 if it claims nothing.
    claim_id: u64,
    last_claim_id: u64,
    renew_until: Duration,
    next_renewal_at: Duration,
    /// When this process started, or last resumed from a pause.
    awake_since: Duration,
    /// The time until which neighbors may still have leases that this node granted before a restart or under
    /// an earlier placement.
    untracked_leases_until: Duration,
}

#[derive(Debug, Default)]
struct NeighborLeaseState {
    lacks_lease_support: bool,
    is_down: bool,
    /// Whether the neighbor's last grant on this link reported that it cannot open connections to this node.
    cannot_dial: bool,
    /// The ID of the neighbor's ownership claim, or 0 if it claims nothing. `None` means unknown, which is
    /// treated as a claim.
    claim_id: Option<u64>,
    /// When this node last granted the neighbor a lease.
    last_granted_at: Option<Duration>,
    /// The writes that this node has already listed in its grants on this link.
    listed_writes: PartitionVectors,
    /// The neighbor's newest grant whose listed writes have all arrived.
    active_lease: Option<ReceivedGrant>,
    /// The grants that are not yet in effect, oldest first, each with the writes that it is waiting for.
    pending_grants: VecDeque<(ReceivedGrant, PartitionVectors)>,
    /// When this node sent its oldest unanswered lease request to the neighbor.
    unanswered_since: Option<Duration>,
    /// The time since which none of the neighbor's grants has resulted in a valid lease.
    grants_unusable_since: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct ReceivedGrant {
    /// When the lease expires, or zero if it was denied.
    expires_at: Duration,
    accepted_claim_id: u64,
    withdraws_claim: bool,
}

impl Leases {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            neighbors: BTreeMap::new(),
            is_serving: false,
            claim_id: 0,
            last_claim_id: 0,
            renew_until: Duration::ZERO,
            next_renewal_at: now,
            awake_since: now,
            untracked_leases_until: now + LEASE_DURATION,
        }
    }

    /// Returns when the next renewal is due, or `Duration::MAX` if no renewal is needed.
    pub(super) fn wake_at(&self) -> Duration {
        if self.needs_renewal(self.next_renewal_at) { self.next_renewal_at } else { Duration::MAX }
    }

    fn needs_renewal(&self, now: Duration) -> bool {
        // A serving node without a claim needs leases even without clients, because it can claim ownership
        // only while it has them.
        !self.neighbors.is_empty() && (now < self.renew_until || self.is_serving && self.claim_id == 0)
    }
}

impl Core {
    /// Returns the other members of this node's region.
    pub(super) fn neighbors(&self) -> impl Iterator<Item = ReplicaId> {
        self.leases.neighbors.keys().copied()
    }

    /// Returns this node's current read and write permissions, and the region's ownership claims.
    #[must_use]
    pub fn lease_state(&self) -> LeaseState {
        let leases = &self.leases;
        // Leases cover only this region's writes. The serving deadline also guards against missed logouts
        // from other regions.
        let current_until = self.serving_deadline();
        let mut state = LeaseState {
            read_until: current_until,
            write_until: if leases.claim_id == 0 { Duration::ZERO } else { current_until },
            renew_until: if leases.neighbors.is_empty() { Duration::MAX } else { leases.renew_until },
            ..LeaseState::default()
        };
        state.claimants.extend((leases.claim_id != 0).then_some(self.topology.me().replica));
        for (id, neighbor) in leases.neighbors.iter().filter(|(_, neighbor)| !neighbor.is_down) {
            if neighbor.lacks_lease_support {
                state.nodes_without_lease_support.extend(self.is_connected(*id).then_some(*id));
                continue;
            }
            if neighbor.claim_id != Some(0) {
                state.claimants.push(*id);
            } else if !self.is_connected(*id) {
                // The neighbor withdrew its claim and shut down cleanly. It acknowledges no more writes, and
                // this node has its last ones.
                continue;
            }
            let until = neighbor.active_lease.map_or(Duration::ZERO, |lease| lease.expires_at);
            let is_claim_accepted =
                neighbor.active_lease.is_some_and(|lease| lease.accepted_claim_id == leases.claim_id);
            state.read_until = state.read_until.min(until);
            state.write_until = state.write_until.min(if is_claim_accepted { until } else { Duration::ZERO });
        }
        state.claimants.sort_unstable();
        state
    }

    /// Updates the set of neighbors from the topology. If the region's placement has changed, invalidates all
    /// leases, because they apply only to the old placement.
    pub(super) fn update_neighbors(&mut self, is_new_placement: bool, now: Duration) {
        let topology = &self.topology;
        let is_neighbor = |id: &ReplicaId| topology.region_of(*id) == Some(topology.region());
        self.leases.neighbors.retain(|id, _| is_neighbor(id));
        for id in topology.peers().into_iter().filter(is_neighbor) {
            let neighbor = self.leases.neighbors.entry(id).or_default();
            if is_new_placement {
                neighbor.listed_writes.clear();
                neighbor.active_lease = None;
                neighbor.pending_grants.iter_mut().for_each(|(grant, _)| grant.expires_at = Duration::ZERO);
                if let Some(granted_at) = neighbor.last_granted_at {
                    self.leases.untracked_leases_until =
                        self.leases.untracked_leases_until.max(granted_at + LEASE_DURATION);
                }
            }
        }
        self.leases.next_renewal_at = now;
    }

    /// Resets a neighbor's per-link lease state after its link has opened or closed. The writes that pending
    /// grants wait for may have been lost with the old link.
    pub(super) fn reset_neighbor(&mut self, id: ReplicaId, is_linked: bool, now: Duration) {
        let Some(neighbor) = self.leases.neighbors.get_mut(&id) else { return };
        neighbor.listed_writes.clear();
        neighbor.pending_grants.clear();
        neighbor.unanswered_since = None;
        neighbor.grants_unusable_since = None;
        neighbor.cannot_dial = false;
        if is_linked {
            // The neighbor may have restarted, and then its claim IDs start from 1 again. Treat its old claim
            // as unknown.
            neighbor.claim_id = neighbor.claim_id.filter(|claim| *claim == 0);
            neighbor.active_lease = None;
            neighbor.is_down = false;
            self.leases.next_renewal_at = now;
        }
    }

    pub(super) fn set_lacks_lease_support(&mut self, id: ReplicaId, lacks_lease_support: bool) {
        if let Some(neighbor) = self.leases.neighbors.get_mut(&id) {
            neighbor.lacks_lease_support = lacks_lease_support;
        }
    }

    pub(super) fn set_serving(&mut self, is_serving: bool, context: &mut EventContext<'_>) {
        self.leases.is_serving = is_serving;
        self.renew_leases(context);
    }

    pub(super) fn on_leases_needed(&mut self, context: &mut EventContext<'_>) {
        self.leases.renew_until = context.now + RENEWAL_IDLE_TIMEOUT;
        self.renew_leases(context);
    }

    /// Detects pauses and unresponsive neighbors, and renews leases. `scheduled_at` is when the timer should
    /// have fired.
    pub(super) fn tick_leases(&mut self, scheduled_at: Duration, context: &mut EventContext<'_>) {
        let timer_delay = context.now.saturating_sub(scheduled_at);
        if timer_delay > PAUSE_MIN {
            self.leases.awake_since = context.now;
        }
        if timer_delay > LONG_PAUSE_MIN && !self.leases.neighbors.is_empty() {
            self.leases.claim_id = 0;
        }
        self.detect_down_neighbors(context.now);
        self.renew_leases(context);
    }

    fn detect_down_neighbors(&mut self, now: Duration) {
        let awake_since = self.leases.awake_since;
        let has_passed = |since: Duration, wait| now.saturating_sub(since.max(awake_since)) >= wait;
        // A node without a claim has just started or resumed. Wait longer, because its neighbors may be
        // running and still connecting.
        let unlinked_wait =
            if self.leases.claim_id == 0 { startup_connect_timeout(&self.config) } else { NEIGHBOR_TIMEOUT };
        let mut silent = Vec::new();
        let mut responsive = 0;
        for (id, neighbor) in &mut self.leases.neighbors {
            let Some(peer) = self.peers.get(id) else { continue };
            match (&peer.link, neighbor.unanswered_since) {
                (None, _) => neighbor.is_down |= has_passed(peer.disconnected_since, unlinked_wait),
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
            silent.into_iter().for_each(|neighbor| neighbor.is_down = true);
        }
    }

    fn renew_leases(&mut self, context: &mut EventContext<'_>) {
        self.update_claim(context);
        if context.now < self.leases.next_renewal_at || !self.leases.needs_renewal(context.now) {
            return;
        }
        self.leases.next_renewal_at = context.now + RENEWAL_INTERVAL;
        for id in self.leases.neighbors.keys().copied().collect::<Vec<_>>() {
            self.request_lease(id, context);
        }
    }

    /// Withdraws this node's ownership claim if it cannot act as an owner. Makes a new claim once it can, and
    /// has read leases from all neighbors.
    pub(super) fn update_claim(&mut self, context: &mut EventContext<'_>) {
        let is_behind = |neighbor: &NeighborLeaseState| {
            let is_long = |since| context.now.saturating_sub(since) > UNUSABLE_GRANTS_TIMEOUT;
            !neighbor.is_down && (neighbor.cannot_dial || neighbor.grants_unusable_since.is_some_and(is_long))
        };
        let may_own = self.leases.is_serving && context.now < self.serving_deadline();
        if !may_own || self.leases.neighbors.values().any(is_behind) {
            self.leases.claim_id = 0;
        } else if self.leases.claim_id == 0 && context.now < self.lease_state().read_until {
            self.leases.last_claim_id += 1;
            self.leases.claim_id = self.leases.last_claim_id;
            for id in self.leases.neighbors.keys().copied().collect::<Vec<_>>() {
                self.request_lease(id, context);
            }
        }
    }

    fn request_lease(&mut self, to: ReplicaId, context: &mut EventContext<'_>) {
        let is_linked = self.is_connected(to);
        let Some(neighbor) = self.leases.neighbors.get_mut(&to) else { return };
        if neighbor.lacks_lease_support || !is_linked {
            return;
        }
        neighbor.unanswered_since.get_or_insert(context.now);
        let lagging_partitions = neighbor.pending_grants.iter().flat_map(|(_, listed)| listed.keys());
        let lagging_vectors = lagging_partitions
            .map(|partition| (*partition, context.local_state.vector(*partition)))
            .collect();
        let sent_us = u64::try_from(context.now.as_micros()).unwrap_or(u64::MAX);
        context.send(
            to,
            Message::LeaseRequest(LeaseRequest { sent_us, claim_id: self.leases.claim_id, lagging_vectors }),
        );
    }

    pub(super) fn grant_lease(
        &mut self,
        to: ReplicaId,
        request: LeaseRequest,
        context: &mut EventContext<'_>,
    ) {
        self.send_writes_of_failed_nodes(to, &request.lagging_vectors, context);
        // Grant a lease only to a neighbor that keeps up, because local writes wait for lease holders. A node
        // without a claim accepts no such writes, so it always grants.
        let is_granted = self.leases.claim_id == 0 || self.is_keeping_up(to, context.now);
        let shared = self.peers.get(&to).map_or(&[][..], |peer| &peer.shared_partitions);
        let Some(neighbor) = self.leases.neighbors.get_mut(&to) else { return };
        // Echo a new claim only in the next grant. By then, the driver has published the claim, and no write
        // under the previous owner is in progress.
        let accepted_claim_id = neighbor.claim_id.unwrap_or(0);
        neighbor.record_claim(request.claim_id);
        neighbor.is_down = false;
        if is_granted {
            neighbor.last_granted_at = Some(context.now);
        }
        let is_local =
            |origin: &Origin| self.topology.region_of(origin.replica) == Some(self.topology.region());
        let mut required_writes = PartitionVectors::new();
        for partition in shared {
            let listed = neighbor.listed_writes.entry(*partition).or_default();
            let mut local = context.local_state.vector(*partition);
            local.dots.retain(|origin, _| is_local(origin));
            let is_new = |(origin, seq): &(&Origin, &u64)| **seq > listed.get(origin);
            let new_writes = VersionVector {
                dots: local.dots.iter().filter(is_new).map(|(it, seq)| (*it, *seq)).collect(),
            };
            if !new_writes.dots.is_empty() {
                *listed = local;
                required_writes.insert(*partition, new_writes);
            }
        }
        let grant = LeaseGrant {
            requested_us: request.sent_us,
            cannot_dial: self
                .peers
                .get(&to)
                .and_then(|peer| peer.link.as_ref())
                .is_some_and(|link| !link.is_dialable),
            is_granted,
            accepted_claim_id,
            claim_id: self.leases.claim_id,
            layout_version: self.topology.serving_layout_version(),
            placement_hash: self.topology.placement_hash(),
            required_writes,
        };
        context.send(to, Message::LeaseGrant(grant));
    }

    /// Sends a neighbor the writes of failed nodes immediately. Gossip would take seconds, during which the
    /// neighbor could not serve reads.
    fn send_writes_of_failed_nodes(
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
                    .neighbors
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
        self.flush(to, context);
    }

    pub(super) fn on_lease_grant(
        &mut self,
        from: ReplicaId,
        grant: LeaseGrant,
        context: &mut EventContext<'_>,
    ) {
        let version = self.topology.serving_layout_version();
        let local_claim_id = self.leases.claim_id;
        let Some(neighbor) = self.leases.neighbors.get_mut(&from) else { return };
        let requested_at = Duration::from_micros(grant.requested_us).min(context.now);
        // Accept either match: neighbors learn of a layout at different times, and most layout changes affect
        // only one region.
        let is_same_placement =
            grant.layout_version == version || grant.placement_hash == self.topology.placement_hash();
        // Under an older placement the grantor may still write partitions that it no longer owns, unless it claims nothing.
        let is_compatible = is_same_placement || grant.layout_version < version && grant.claim_id == 0;
        let expires_at =
            if grant.is_granted && is_compatible { requested_at + LEASE_DURATION } else { Duration::ZERO };
        neighbor.record_claim(grant.claim_id);
        neighbor.cannot_dial = grant.cannot_dial;
        neighbor.is_down = false;
        neighbor.unanswered_since = None;
        // If the grantor has an outdated layout, the unusable grant is its fault, so this node keeps its
        // claim.
        if is_same_placement || grant.layout_version > version {
            neighbor.grants_unusable_since.get_or_insert(context.now);
        }
        let next = ReceivedGrant {
            expires_at,
            accepted_claim_id: grant.accepted_claim_id,
            withdraws_claim: grant.claim_id == 0,
        };
        let is_full = neighbor.pending_grants.len() >= PENDING_GRANTS_MAX;
        match neighbor.pending_grants.back_mut().filter(|_| is_full) {
            Some((last, listed)) => {
                *last = next;
                for (partition, vector) in grant.required_writes {
                    listed.entry(partition).or_default().merge(vector);
                }
            }
            None => neighbor.pending_grants.push_back((next, grant.required_writes)),
        }
        // The grantor echoes a new claim only in its second grant, so request that grant immediately.
        if local_claim_id != 0 && grant.accepted_claim_id != local_claim_id {
            self.request_lease(from, context);
        }
        self.activate_pending_grants(context);
    }

    /// Activates the pending grants whose listed writes have all arrived.
    pub(super) fn activate_pending_grants(&mut self, context: &mut EventContext<'_>) {
        let me = self.topology.me().replica;
        let is_lacking = |partition: &Partition, listed: &mut VersionVector| {
            self.topology.serves(me, *partition) && context.local_state.count_missing(*partition, listed) > 0
        };
        let mut has_new_lease = false;
        for neighbor in self.leases.neighbors.values_mut() {
            // Activate grants strictly in order, because each one lists only the writes that are new since
            // the previous grant.
            while let Some((grant, listed)) = neighbor.pending_grants.front_mut() {
                listed.retain(is_lacking);
                if !listed.is_empty() && !sojourn_model::injected_bug!(LeaseSkipsListedWrites) {
                    break;
                }
                let grant = *grant;
                neighbor.pending_grants.pop_front();
                if grant.withdraws_claim {
                    neighbor.claim_id = Some(0);
                }
                if grant.expires_at > context.now {
                    neighbor.active_lease = Some(grant);
                    neighbor.grants_unusable_since = None;
                }
                has_new_lease = true;
            }
        }
        if has_new_lease {
            self.update_claim(context);
        }
    }
}

impl NeighborLeaseState {
    /// Records the neighbor's ownership claim, which takes effect immediately and cancels pending
    /// withdrawals. Ignores a `claim` of 0.
    fn record_claim(&mut self, claim: u64) {
        if claim != 0 {
            self.claim_id = Some(claim);
            self.pending_grants.iter_mut().for_each(|(grant, _)| grant.withdraws_claim = false);
        }
    }
}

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

pub use acknowledge::Awaiting;

use super::{Context, Core, Message, dialled_within};
use crate::vectors::PartitionVectors;

/// How long a lease is valid. This is also the longest time that a write waits for an unresponsive replica.
pub const LEASE: Duration = Duration::from_millis(300);
/// How long a neighbor must be silent before the other nodes consider it down and continue without it.
pub const GONE_AFTER: Duration = Duration::from_millis(500);
/// How long leases continue to be renewed after [`super::Event::LeasesNeeded`].
const WANTED_FOR: Duration = Duration::from_secs(3);
const RENEW_EVERY: Duration = Duration::from_millis(100);
/// A timer delay above this threshold means that this process was paused. The neighbors' silence during a
/// pause is not evidence that they are down.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// After a pause longer than this, the node drops its ownership claim, because its neighbors may have closed
/// their links and taken over.
const LONG_PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long a node may fail to get a usable lease from a neighbor before it gives up ownership of its
/// partitions.
const BEHIND_MAX: Duration = Duration::from_millis(400);
/// The maximum number of grants per neighbor that wait for their listed writes. Further grants are merged
/// into the newest one.
const PENDING_MAX: usize = 4;

/// A request to a neighbor for a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    /// The send time on the sender's monotonic clock, in microseconds.
    pub sent_us: u64,
    /// The ID of the sender's ownership claim, or 0 if it claims nothing.
    pub claim: u64,
    /// The sender's version vectors for the partitions in which it still lacks writes that an earlier grant
    /// listed.
    pub lacking: PartitionVectors,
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
    pub respected_claim: u64,
    /// The ID of the sender's ownership claim, or 0 if it claims nothing.
    pub claim: u64,
    /// The version of the layout that currently serves reads at the sender.
    pub layout_version: u64,
    /// A hash of this region's replicas in the sender's current layout.
    pub placement: u64,
    /// The region's writes that the receiver must have before it uses the lease. Includes only the changes
    /// since the last grant on this link.
    pub held: PartitionVectors,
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
    pub wanted_until: Duration,
    /// The nodes of the region that claim ownership, in ascending order.
    pub claimants: Vec<ReplicaId>,
    /// The connected neighbors that run an older version without lease support, in ascending order.
    pub outdated: Vec<ReplicaId>,
}

/// This node's ownership claim, and its lease state with each neighbor.
#[derive(Debug)]
pub(super) struct Leases {
    neighbors: BTreeMap<ReplicaId, Neighbor>,
    is_serving: bool,
    /// The ID of this node's current ownership claim, or 0 if it claims nothing.
    claim: u64,
    claims_made: u64,
    wanted_until: Duration,
    next_renewal: Duration,
    /// When this process started, or last resumed from a pause.
    awake_since: Duration,
    /// The time until which neighbors may still have leases that this node granted before a restart or under
    /// an earlier placement.
    unknown_leases_until: Duration,
}

#[derive(Debug, Default)]
struct Neighbor {
    is_outdated: bool,
    is_gone: bool,
    /// Whether the neighbor's last grant on this link reported that it cannot open connections to this node.
    cannot_dial: bool,
    /// The ID of the neighbor's ownership claim, or 0 if it claims nothing. `None` means unknown, which is
    /// treated as a claim.
    claim: Option<u64>,
    /// When this node last granted the neighbor a lease.
    granted_at: Option<Duration>,
    /// The writes that this node has already listed in its grants on this link.
    listed: PartitionVectors,
    /// The neighbor's newest grant whose listed writes have all arrived.
    lease: Option<Grant>,
    /// The grants that are not yet in effect, oldest first, each with the writes that it is waiting for.
    pending: VecDeque<(Grant, PartitionVectors)>,
    /// When this node sent its oldest unanswered lease request to the neighbor.
    asked_since: Option<Duration>,
    /// The time since which none of the neighbor's grants has resulted in a valid lease.
    behind_since: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    /// When the lease expires, or zero if it was denied.
    until: Duration,
    respected_claim: u64,
    is_withdrawal: bool,
}

impl Leases {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            neighbors: BTreeMap::new(),
            is_serving: false,
            claim: 0,
            claims_made: 0,
            wanted_until: Duration::ZERO,
            next_renewal: now,
            awake_since: now,
            unknown_leases_until: now + LEASE,
        }
    }

    /// Returns when the next renewal is due, or `Duration::MAX` if no renewal is needed.
    pub(super) fn wake_at(&self) -> Duration {
        if self.are_wanted(self.next_renewal) { self.next_renewal } else { Duration::MAX }
    }

    fn are_wanted(&self, now: Duration) -> bool {
        // A serving node without a claim needs leases even without clients, because it can claim ownership
        // only while it has them.
        !self.neighbors.is_empty() && (now < self.wanted_until || self.is_serving && self.claim == 0)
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
        let current_until = self.current_until();
        let mut state = LeaseState {
            read_until: current_until,
            write_until: if leases.claim == 0 { Duration::ZERO } else { current_until },
            wanted_until: if leases.neighbors.is_empty() { Duration::MAX } else { leases.wanted_until },
            ..LeaseState::default()
        };
        state.claimants.extend((leases.claim != 0).then_some(self.topology.me().replica));
        for (id, neighbor) in leases.neighbors.iter().filter(|(_, neighbor)| !neighbor.is_gone) {
            if neighbor.is_outdated {
                state.outdated.extend(self.is_connected(*id).then_some(*id));
                continue;
            }
            if neighbor.claim != Some(0) {
                state.claimants.push(*id);
            } else if !self.is_connected(*id) {
                // The neighbor withdrew its claim and shut down cleanly. It acknowledges no more writes, and
                // this node has its last ones.
                continue;
            }
            let until = neighbor.lease.map_or(Duration::ZERO, |lease| lease.until);
            let is_respected = neighbor.lease.is_some_and(|lease| lease.respected_claim == leases.claim);
            state.read_until = state.read_until.min(until);
            state.write_until = state.write_until.min(if is_respected { until } else { Duration::ZERO });
        }
        state.claimants.sort_unstable();
        state
    }

    /// Updates the set of neighbors from the topology. If the region's placement has changed, invalidates all
    /// leases, because they apply only to the old placement.
    pub(super) fn sync_neighbors(&mut self, is_new_placement: bool, now: Duration) {
        let topology = &self.topology;
        let is_neighbor = |id: &ReplicaId| topology.region_of(*id) == Some(topology.region());
        self.leases.neighbors.retain(|id, _| is_neighbor(id));
        for id in topology.peers().into_iter().filter(is_neighbor) {
            let neighbor = self.leases.neighbors.entry(id).or_default();
            if is_new_placement {
                neighbor.listed.clear();
                neighbor.lease = None;
                neighbor.pending.iter_mut().for_each(|(grant, _)| grant.until = Duration::ZERO);
                if let Some(granted_at) = neighbor.granted_at {
                    self.leases.unknown_leases_until =
                        self.leases.unknown_leases_until.max(granted_at + LEASE);
                }
            }
        }
        self.leases.next_renewal = now;
    }

    /// Resets a neighbor's per-link lease state after its link has opened or closed. The writes that pending
    /// grants wait for may have been lost with the old link.
    pub(super) fn reset_neighbor(&mut self, id: ReplicaId, is_linked: bool, now: Duration) {
        let Some(neighbor) = self.leases.neighbors.get_mut(&id) else { return };
        neighbor.listed.clear();
        neighbor.pending.clear();
        neighbor.asked_since = None;
        neighbor.behind_since = None;
        neighbor.cannot_dial = false;
        if is_linked {
            // The neighbor may have restarted, and then its claim IDs start from 1 again. Treat its old claim
            // as unknown.
            neighbor.claim = neighbor.claim.filter(|claim| *claim == 0);
            neighbor.lease = None;
            neighbor.is_gone = false;
            self.leases.next_renewal = now;
        }
    }

    pub(super) fn set_outdated(&mut self, id: ReplicaId, is_outdated: bool) {
        if let Some(neighbor) = self.leases.neighbors.get_mut(&id) {
            neighbor.is_outdated = is_outdated;
        }
    }

    pub(super) fn set_serving(&mut self, is_serving: bool, context: &mut Context<'_>) {
        self.leases.is_serving = is_serving;
        self.renew_leases(context);
    }

    pub(super) fn want_leases(&mut self, context: &mut Context<'_>) {
        self.leases.wanted_until = context.now + WANTED_FOR;
        self.renew_leases(context);
    }

    /// Detects pauses and unresponsive neighbors, and renews leases. `scheduled_at` is when the timer should
    /// have fired.
    pub(super) fn tick_leases(&mut self, due: Duration, context: &mut Context<'_>) {
        let late = context.now.saturating_sub(due);
        if late > PAUSE_MIN {
            self.leases.awake_since = context.now;
        }
        if late > LONG_PAUSE_MIN && !self.leases.neighbors.is_empty() {
            self.leases.claim = 0;
        }
        self.find_gone(context.now);
        self.renew_leases(context);
    }

    fn find_gone(&mut self, now: Duration) {
        let awake_since = self.leases.awake_since;
        let has_passed = |since: Duration, wait| now.saturating_sub(since.max(awake_since)) >= wait;
        // A node without a claim has just started or resumed. Wait longer, because its neighbors may be
        // running and still connecting.
        let unlinked_wait = if self.leases.claim == 0 { dialled_within(&self.config) } else { GONE_AFTER };
        let mut silent = Vec::new();
        let mut responsive = 0;
        for (id, neighbor) in &mut self.leases.neighbors {
            let Some(peer) = self.peers.get(id) else { continue };
            match (&peer.link, neighbor.asked_since) {
                (None, _) => neighbor.is_gone |= has_passed(peer.disconnected_since, unlinked_wait),
                (Some(link), Some(asked)) if has_passed(asked.max(link.last_heard), GONE_AFTER) => {
                    silent.push(neighbor);
                }
                (Some(_), _) => responsive += 1,
            }
        }
        // If most open links are silent, the fault is probably on this node. In that case, only disconnected
        // neighbors count as down.
        if responsive >= silent.len() {
            silent.into_iter().for_each(|neighbor| neighbor.is_gone = true);
        }
    }

    fn renew_leases(&mut self, context: &mut Context<'_>) {
        self.review_claim(context);
        if context.now < self.leases.next_renewal || !self.leases.are_wanted(context.now) {
            return;
        }
        self.leases.next_renewal = context.now + RENEW_EVERY;
        for id in self.leases.neighbors.keys().copied().collect::<Vec<_>>() {
            self.request_lease(id, context);
        }
    }

    /// Withdraws this node's ownership claim if it cannot act as an owner. Makes a new claim once it can, and
    /// has read leases from all neighbors.
    pub(super) fn review_claim(&mut self, context: &mut Context<'_>) {
        let is_behind = |neighbor: &Neighbor| {
            let is_long = |since| context.now.saturating_sub(since) > BEHIND_MAX;
            !neighbor.is_gone && (neighbor.cannot_dial || neighbor.behind_since.is_some_and(is_long))
        };
        let may_own = self.leases.is_serving && context.now < self.current_until();
        if !may_own || self.leases.neighbors.values().any(is_behind) {
            self.leases.claim = 0;
        } else if self.leases.claim == 0 && context.now < self.lease_state().read_until {
            self.leases.claims_made += 1;
            self.leases.claim = self.leases.claims_made;
            for id in self.leases.neighbors.keys().copied().collect::<Vec<_>>() {
                self.request_lease(id, context);
            }
        }
    }

    fn request_lease(&mut self, to: ReplicaId, context: &mut Context<'_>) {
        let is_linked = self.is_connected(to);
        let Some(neighbor) = self.leases.neighbors.get_mut(&to) else { return };
        if neighbor.is_outdated || !is_linked {
            return;
        }
        neighbor.asked_since.get_or_insert(context.now);
        let awaited = neighbor.pending.iter().flat_map(|(_, listed)| listed.keys());
        let lacking = awaited.map(|partition| (*partition, context.held.vector(*partition))).collect();
        let sent_us = u64::try_from(context.now.as_micros()).unwrap_or(u64::MAX);
        context.send(to, Message::LeaseRequest(LeaseRequest { sent_us, claim: self.leases.claim, lacking }));
    }

    pub(super) fn grant_lease(&mut self, to: ReplicaId, request: LeaseRequest, context: &mut Context<'_>) {
        self.feed_orphans(to, &request.lacking, context);
        // Grant a lease only to a neighbor that keeps up, because local writes wait for lease holders. A node
        // without a claim accepts no such writes, so it always grants.
        let is_granted = self.leases.claim == 0 || self.keeps_up(to, context.now);
        let shared = self.peers.get(&to).map_or(&[][..], |peer| &peer.shared);
        let Some(neighbor) = self.leases.neighbors.get_mut(&to) else { return };
        // Echo a new claim only in the next grant. By then, the driver has published the claim, and no write
        // under the previous owner is in progress.
        let respected_claim = neighbor.claim.unwrap_or(0);
        neighbor.note_claim(request.claim);
        neighbor.is_gone = false;
        if is_granted {
            neighbor.granted_at = Some(context.now);
        }
        let is_local =
            |origin: &Origin| self.topology.region_of(origin.replica) == Some(self.topology.region());
        let mut held = PartitionVectors::new();
        for partition in shared {
            let listed = neighbor.listed.entry(*partition).or_default();
            let mut local = context.held.vector(*partition);
            local.dots.retain(|origin, _| is_local(origin));
            let is_new = |(origin, seq): &(&Origin, &u64)| **seq > listed.get(origin);
            let news = VersionVector {
                dots: local.dots.iter().filter(is_new).map(|(it, seq)| (*it, *seq)).collect(),
            };
            if !news.dots.is_empty() {
                *listed = local;
                held.insert(*partition, news);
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
            respected_claim,
            claim: self.leases.claim,
            layout_version: self.topology.serving_version(),
            placement: self.topology.placement(),
            held,
        };
        context.send(to, Message::LeaseGrant(grant));
    }

    /// Sends a neighbor the writes of failed nodes immediately. Gossip would take seconds, during which the
    /// neighbor could not serve reads.
    fn feed_orphans(&mut self, to: ReplicaId, lacking: &PartitionVectors, context: &mut Context<'_>) {
        for (partition, theirs) in lacking {
            if !self.topology.holds(to, *partition) {
                continue;
            }
            for (origin, until) in context.held.vector(*partition).dots {
                let is_gone = self
                    .leases
                    .neighbors
                    .get(&origin.replica)
                    .is_some_and(|neighbor| neighbor.is_gone || !self.is_connected(origin.replica));
                if is_gone && theirs.get(&origin) < until {
                    self.feed_range(to, (*partition, origin), theirs.get(&origin), until, context.now);
                }
            }
        }
        self.flush(to, context);
    }

    pub(super) fn take_grant(&mut self, from: ReplicaId, grant: LeaseGrant, context: &mut Context<'_>) {
        let version = self.topology.serving_version();
        let own_claim = self.leases.claim;
        let Some(neighbor) = self.leases.neighbors.get_mut(&from) else { return };
        let requested_at = Duration::from_micros(grant.requested_us).min(context.now);
        // Accept either match: neighbors learn of a layout at different times, and most layout changes affect
        // only one region.
        let is_same_placement =
            grant.layout_version == version || grant.placement == self.topology.placement();
        // Under an older placement the grantor may still write partitions that it no longer owns, unless it claims nothing.
        let is_compatible = is_same_placement || grant.layout_version < version && grant.claim == 0;
        let until = if grant.is_granted && is_compatible { requested_at + LEASE } else { Duration::ZERO };
        neighbor.note_claim(grant.claim);
        neighbor.cannot_dial = grant.cannot_dial;
        neighbor.is_gone = false;
        neighbor.asked_since = None;
        // If the grantor has an outdated layout, the unusable grant is its fault, so this node keeps its
        // claim.
        if is_same_placement || grant.layout_version > version {
            neighbor.behind_since.get_or_insert(context.now);
        }
        let next = Grant { until, respected_claim: grant.respected_claim, is_withdrawal: grant.claim == 0 };
        let is_full = neighbor.pending.len() >= PENDING_MAX;
        match neighbor.pending.back_mut().filter(|_| is_full) {
            Some((last, listed)) => {
                *last = next;
                for (partition, vector) in grant.held {
                    listed.entry(partition).or_default().merge(vector);
                }
            }
            None => neighbor.pending.push_back((next, grant.held)),
        }
        // The grantor echoes a new claim only in its second grant, so request that grant immediately.
        if own_claim != 0 && grant.respected_claim != own_claim {
            self.request_lease(from, context);
        }
        self.cover_grants(context);
    }

    /// Activates the pending grants whose listed writes have all arrived.
    pub(super) fn cover_grants(&mut self, context: &mut Context<'_>) {
        let me = self.topology.me().replica;
        let is_lacking = |partition: &Partition, listed: &mut VersionVector| {
            self.topology.serves(me, *partition) && context.held.lacking(*partition, listed) > 0
        };
        let mut has_new_lease = false;
        for neighbor in self.leases.neighbors.values_mut() {
            // Activate grants strictly in order, because each one lists only the writes that are new since
            // the previous grant.
            while let Some((grant, listed)) = neighbor.pending.front_mut() {
                listed.retain(is_lacking);
                if !listed.is_empty() && !sojourn_model::injected_bug!(LeaseSkipsListedWrites) {
                    break;
                }
                let grant = *grant;
                neighbor.pending.pop_front();
                if grant.is_withdrawal {
                    neighbor.claim = Some(0);
                }
                if grant.until > context.now {
                    neighbor.lease = Some(grant);
                    neighbor.behind_since = None;
                }
                has_new_lease = true;
            }
        }
        if has_new_lease {
            self.review_claim(context);
        }
    }
}

impl Neighbor {
    /// Records the neighbor's ownership claim, which takes effect immediately and cancels pending
    /// withdrawals. Ignores a `claim` of 0.
    fn note_claim(&mut self, claim: u64) {
        if claim != 0 {
            self.claim = Some(claim);
            self.pending.iter_mut().for_each(|(grant, _)| grant.is_withdrawal = false);
        }
    }
}

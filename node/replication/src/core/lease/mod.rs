//! PURE. Leases and ownership claims among the nodes of a region, which let the region act as one Redis server.
//!
//! **Reads.** A node reads its own replica only while it has a lease from every neighbor. A grant lists what the grantor
//! holds of the region's writes, and counts once this node holds all of that. It is valid for [`LEASE`] from the moment
//! at which it was *requested*, so neither a slow link nor a paused process can extend it.
//!
//! **Writes.** A writer acknowledges a write once each neighbor has applied it, or once every lease that the writer had
//! granted before the write has expired. Any later grant lists the write.
//!
//! **Owners.** The owner of a partition is its first replica in the region that *claims* ownership. A node acts on its
//! claim only under leases that echo the claim, so the previous owner has stopped and its writes have arrived. A
//! neighbor's withdrawal counts once the grant that reported it is covered, for the same reason.
//!
//! **Failures.** A neighbor that stays silent for [`GONE_AFTER`] is left out. That is longer than its own leases last, so
//! a node that was only paused finds them expired. Nodes that are alive but cannot reach each other each continue alone.
//!
//! Leases are renewed only while somebody uses them, so a cluster without Redis clients sends nothing here after a start.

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

/// How long a lease is valid, and so the longest that a write waits for a silent replica.
pub const LEASE: Duration = Duration::from_millis(300);
/// How long a neighbor must be silent before the others continue without it.
pub const GONE_AFTER: Duration = Duration::from_millis(500);
/// How long leases are renewed after [`super::Event::LeasesWanted`].
const WANTED_FOR: Duration = Duration::from_secs(3);
const RENEW_EVERY: Duration = Duration::from_millis(100);
/// A timer that is later than this means that the process was paused, so the silence of others proves nothing.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// After a longer pause the neighbors may have closed their links and taken over.
const LONG_PAUSE_MIN: Duration = Duration::from_secs(1);
/// A node that cannot get a neighbor's lease for this long leaves its partitions to the others.
const BEHIND_MAX: Duration = Duration::from_millis(400);
/// Grants that are not covered yet, per neighbor. Further ones are merged into the newest.
const PENDING_MAX: usize = 4;

/// Asks a neighbor for a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    /// The sender's monotonic clock, in microseconds.
    pub sent_us: u64,
    /// The number of the sender's claim; 0: it claims nothing.
    pub claim: u64,
    /// The sender's vectors of the partitions in which it still lacks something that an earlier grant listed.
    pub lacking: PartitionVectors,
}

/// The response to a [`LeaseRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    /// From the request.
    pub requested_us: u64,
    /// The sender cannot open connections to the receiver, so it could not send writes to it as an owner.
    pub cannot_dial: bool,
    /// False if the receiver is so far behind that the sender's writes do not wait for it.
    pub is_granted: bool,
    /// The receiver's claim that the sender already respected before this request.
    pub respected_claim: u64,
    /// The number of the sender's claim; 0: it claims nothing.
    pub claim: u64,
    /// The version of the layout that serves at the sender.
    pub layout_version: u64,
    /// A hash of that layout's replicas in this region.
    pub placement: u64,
    /// What the sender holds of the region's writes, as far as it has changed since the last grant on this link.
    pub held: PartitionVectors,
}

/// What this node may do now, and who owns partitions. Times are on the monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseState {
    /// Until then this node's replicas have every acknowledged write of the region.
    pub read_until: Duration,
    /// Until then this node may write the partitions that it owns.
    pub write_until: Duration,
    /// Until then leases are renewed without a further request.
    pub wanted_until: Duration,
    /// The nodes of the region that claim ownership, ascending.
    pub claimants: Vec<ReplicaId>,
    /// The linked nodes of the region that run the last release, which knows no leases; ascending.
    pub outdated: Vec<ReplicaId>,
}

/// The leases of one node.
#[derive(Debug)]
pub(super) struct Leases {
    neighbors: BTreeMap<ReplicaId, Neighbor>,
    is_serving: bool,
    /// The number of this node's claim; 0: none.
    claim: u64,
    claims_made: u64,
    wanted_until: Duration,
    next_renewal: Duration,
    /// Since the start or the last pause.
    awake_since: Duration,
    /// Until then nodes may hold leases from an earlier start of this node, or under an earlier placement.
    unknown_leases_until: Duration,
}

#[derive(Debug, Default)]
struct Neighbor {
    is_outdated: bool,
    is_gone: bool,
    /// As its last grant on this link reported.
    cannot_dial: bool,
    /// The number of its claim; 0: none. `None`: unknown, so it may have one.
    claim: Option<u64>,
    /// When this node last granted it a lease.
    granted_at: Option<Duration>,
    /// What grants on this link have listed.
    listed: PartitionVectors,
    /// The newest grant from it that is covered.
    lease: Option<Grant>,
    pending: VecDeque<(Grant, PartitionVectors)>,
    /// Since when requests are unanswered.
    asked_since: Option<Duration>,
    /// Since when its grants were of no use.
    behind_since: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    /// Zero if the lease was denied.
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

    /// When the next renewal is due.
    pub(super) fn wake_at(&self) -> Duration {
        if self.are_wanted(self.next_renewal) { self.next_renewal } else { Duration::MAX }
    }

    fn are_wanted(&self, now: Duration) -> bool {
        !self.neighbors.is_empty() && (now < self.wanted_until || self.is_serving && self.claim == 0)
    }
}

impl Core {
    /// The other members of this region.
    pub(super) fn neighbors(&self) -> impl Iterator<Item = ReplicaId> {
        self.leases.neighbors.keys().copied()
    }

    /// What this node may do now.
    #[must_use]
    pub fn lease_state(&self) -> LeaseState {
        let leases = &self.leases;
        // Leases cover only the writes of this region. Logouts from other regions need this bound.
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
                // It stopped in order: it acknowledges no writes, and this node has its last ones.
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

    /// Follows the topology. Leases under another placement of this region say nothing about this one.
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

    /// A link has opened or closed. What the old link promised may be lost with it.
    pub(super) fn reset_neighbor(&mut self, id: ReplicaId, is_linked: bool, now: Duration) {
        let Some(neighbor) = self.leases.neighbors.get_mut(&id) else { return };
        neighbor.listed.clear();
        neighbor.pending.clear();
        neighbor.asked_since = None;
        neighbor.behind_since = None;
        neighbor.cannot_dial = false;
        if is_linked {
            // It may have started again, and then numbers its claims from 1.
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

    /// `due` is when the timer should have fired.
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
        // A node without a claim has just started or resumed. Its neighbors may be alive and still dialing.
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
        // If most open links are silent, the fault is probably here. Then only closed links count.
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
        let is_granted = self.leases.claim == 0 || self.keeps_up(to, context.now);
        let shared = self.peers.get(&to).map_or(&[][..], |peer| &peer.shared);
        let Some(neighbor) = self.leases.neighbors.get_mut(&to) else { return };
        // A new claim is echoed only in the next grant. By then the driver has published it, and no write under the
        // previous owner is in progress.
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

    /// Sends the writes of dead nodes immediately. Gossip would take seconds, and the neighbor cannot read meanwhile.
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
        // Neighbors may learn of a layout at different times, and most layouts change only one region.
        let is_same_placement =
            grant.layout_version == version || grant.placement == self.topology.placement();
        // Under an older placement the grantor may still write partitions that it no longer owns, unless it claims nothing.
        let is_compatible = is_same_placement || grant.layout_version < version && grant.claim == 0;
        let until = if grant.is_granted && is_compatible { requested_at + LEASE } else { Duration::ZERO };
        neighbor.note_claim(grant.claim);
        neighbor.cannot_dial = grant.cannot_dial;
        neighbor.is_gone = false;
        neighbor.asked_since = None;
        // A grantor that lags behind the layout is the one that has to yield.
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
        if own_claim != 0 && grant.respected_claim != own_claim {
            self.request_lease(from, context);
        }
        self.cover_grants(context);
    }

    /// Turns the grants whose writes have all arrived into leases.
    pub(super) fn cover_grants(&mut self, context: &mut Context<'_>) {
        let me = self.topology.me().replica;
        let is_lacking = |partition: &Partition, listed: &mut VersionVector| {
            self.topology.serves(me, *partition) && context.held.lacking(*partition, listed) > 0
        };
        let mut has_new_lease = false;
        for neighbor in self.leases.neighbors.values_mut() {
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
    /// A claim counts immediately, and cancels the withdrawals before it.
    fn note_claim(&mut self, claim: u64) {
        if claim != 0 {
            self.claim = Some(claim);
            self.pending.iter_mut().for_each(|(grant, _)| grant.is_withdrawal = false);
        }
    }
}

//! What one replica knows about the recent keyed writes to one partition. This module is pure: it uses no
//! clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use sojourn_model::session::{Dot, Origin};

/// A request that a replica has executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AppliedWrite {
    /// `None` if the request changed nothing.
    pub(super) dot: Option<Dot>,
}

struct PeerClaim {
    request_hash: u128,
    /// The lowest dot that the claimed write can get. Its origin holds the claim.
    earliest_dot: Dot,
    recorded_at: Duration,
}

/// Claims, and applied or forwarded requests, by request hash, limited by count and by age.
pub(super) struct ClaimTable {
    /// Each of these belongs to a request in flight, so they need no limit and must not expire.
    own_claims: BTreeSet<u128>,
    /// Oldest first. A claim normally lasts one round trip, so there are too few to need an index.
    peer_claims: VecDeque<PeerClaim>,
    /// `None` stands for a request that this node has forwarded, without learning of its write.
    outcomes: BTreeMap<u128, Option<AppliedWrite>>,
    /// The keys of `outcomes` and when they were added, oldest first.
    outcome_order: VecDeque<(u128, Duration)>,
    entries_max: usize,
    window: Duration,
}

impl ClaimTable {
    pub(super) fn new(entries_max: usize, window: Duration) -> Self {
        Self {
            own_claims: BTreeSet::new(),
            peer_claims: VecDeque::new(),
            outcomes: BTreeMap::new(),
            outcome_order: VecDeque::new(),
            entries_max,
            window,
        }
    }

    pub(super) fn knows(&self, request_hash: u128) -> bool {
        self.outcomes.contains_key(&request_hash)
            || self.has_own_claim(request_hash)
            || self.peer_claims(request_hash).next().is_some()
    }

    pub(super) fn applied_write(&self, request_hash: u128) -> Option<AppliedWrite> {
        self.outcomes.get(&request_hash).copied().flatten()
    }

    pub(super) fn has_own_claim(&self, request_hash: u128) -> bool {
        self.own_claims.contains(&request_hash)
    }

    /// Returns the earliest dot of each claim that another node has on the request.
    pub(super) fn peer_claims(&self, request_hash: u128) -> impl Iterator<Item = Dot> {
        let claims = self.peer_claims.iter().filter(move |claim| claim.request_hash == request_hash);
        claims.map(|claim| claim.earliest_dot)
    }

    /// Returns `false` if another attempt at this node has the claim.
    pub(super) fn try_add_own_claim(&mut self, request_hash: u128) -> bool {
        self.own_claims.insert(request_hash)
    }

    pub(super) fn remove_own_claim(&mut self, request_hash: u128) {
        self.own_claims.remove(&request_hash);
    }

    pub(super) fn add_peer_claim(&mut self, request_hash: u128, earliest_dot: Dot, now: Duration) {
        self.remove_peer_claim(request_hash, earliest_dot.origin);
        self.peer_claims.push_back(PeerClaim { request_hash, earliest_dot, recorded_at: now });
        self.trim(now);
    }

    pub(super) fn remove_peer_claim(&mut self, request_hash: u128, holder: Origin) {
        self.peer_claims
            .retain(|claim| claim.request_hash != request_hash || claim.earliest_dot.origin != holder);
    }

    pub(super) fn record_applied(&mut self, request_hash: u128, write: AppliedWrite, now: Duration) {
        self.peer_claims.retain(|claim| claim.request_hash != request_hash);
        self.record_outcome(request_hash, Some(write), now);
    }

    pub(super) fn record_forwarded(&mut self, request_hash: u128, now: Duration) {
        self.record_outcome(request_hash, self.applied_write(request_hash), now);
    }

    fn record_outcome(&mut self, request_hash: u128, write: Option<AppliedWrite>, now: Duration) {
        if self.outcomes.insert(request_hash, write).is_none() {
            self.outcome_order.push_back((request_hash, now));
        }
        self.trim(now);
    }

    /// Forgets the entries that are too old or too many.
    pub(super) fn trim(&mut self, now: Duration) {
        let is_excess =
            |count, recorded_at| count > self.entries_max || now.saturating_sub(recorded_at) > self.window;
        while self
            .peer_claims
            .front()
            .is_some_and(|claim| is_excess(self.peer_claims.len(), claim.recorded_at))
        {
            self.peer_claims.pop_front();
        }
        while let Some(&(request_hash, recorded_at)) = self.outcome_order.front()
            && is_excess(self.outcome_order.len(), recorded_at)
        {
            self.outcome_order.pop_front();
            self.outcomes.remove(&request_hash);
        }
    }
}

//! Leases and ownership claims.
//!
//! A lease is valid for [`LEASE_DURATION`] from the moment at which it was *requested*, so neither a slow link
//! nor a paused process can extend it.
//!
//! The owner of a partition is its first replica that is a member and *claims* ownership. Claims let a member
//! hand over its partitions while it finishes its writes. A node acts on its claim only under leases that echo
//! the claim, which proves that the previous owner has stopped and that its writes have arrived. For the same
//! reason, a withdrawal counts only once the grant that reported it has taken effect.

use std::collections::VecDeque;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::ReplicaId;

use super::{InSyncMachine, InSyncSet, LeaseGrant, LeaseRequest, Message, Outbox, Surroundings};
use crate::vectors::PartitionVectors;

/// How long a lease permits a node to serve Redis requests from its own replicas.
pub const LEASE_DURATION: Duration = Duration::from_millis(300);
/// The number of grants per neighbor that may wait for their listed writes. A further one is merged into the last.
const PENDING_GRANTS_MAX: usize = 4;

/// The leases between this node and one neighbor, in both directions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Leases {
    /// The ID of the neighbor's claim, or 0 if it has none or is no member.
    claim: u64,
    /// How many sets without the neighbor this node has been a member of.
    exclusions: u64,
    /// The neighbor's count of the same about this node.
    reported_exclusions: u64,
    /// The set under which this node last granted a lease, and when that lease expires.
    granted: Option<(InSyncSet, Duration)>,
    active: Lease,
    last_answered_request_at: Option<Duration>,
    /// The `set_number` of the last grant whose listed writes have arrived.
    applied_set_number: u64,
    link: LinkLeases,
}

/// The state that starts over with each link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct LinkLeases {
    /// The writes that this node's grants have listed. Later grants list only newer ones.
    listed: PartitionVectors,
    /// This node's claim and the echoed claim, as of its last lease under the current set and placement.
    listed_under_claims: Option<(u64, u64)>,
    pending: VecDeque<PendingGrant>,
    has_applied_first_list: bool,
    needs_request: bool,
    /// The last request that was denied only because of rule 2. It gets a second response as soon as possible.
    held_request: Option<LeaseRequest>,
    unanswered_since: Option<Duration>,
    round_trip: Option<Duration>,
    has_other_placement: bool,
    cannot_dial_us: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Lease {
    /// Zero if the lease was denied, or belongs to another set or placement.
    expires_at: Duration,
    accepted_claim: u64,
}

/// A grant that takes effect once this node has the listed writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingGrant {
    lease: Lease,
    withdraws_claim: bool,
    /// The number of the grantor's set, or 0 if the list cannot settle a backlog.
    set_number: u64,
    missing: PartitionVectors,
    awaited_layout_version: u64,
    received_at: Duration,
}

impl Leases {
    pub(super) fn has_claim(&self) -> bool {
        self.claim != 0
    }

    pub(super) fn expires_at(&self) -> Duration {
        self.active.expires_at
    }

    pub(super) fn accepted_claim(&self) -> u64 {
        self.active.accepted_claim
    }

    pub(super) fn granted_until(&self) -> Duration {
        self.granted.as_ref().map_or(Duration::ZERO, |(_, until)| *until)
    }

    pub(super) fn was_granted_under(&self, set: &InSyncSet) -> bool {
        self.granted.as_ref().is_some_and(|(granted_under, _)| granted_under == set)
    }

    pub(super) fn applied_set_number(&self) -> u64 {
        self.applied_set_number
    }

    pub(super) fn last_answered_request_at(&self) -> Option<Duration> {
        self.last_answered_request_at
    }

    /// Returns how long the neighbor currently takes to respond, not counting the time before `awake_since`.
    pub(super) fn delay(&self, awake_since: Duration, now: Duration) -> Duration {
        let waited = self.link.unanswered_since.map(|since| now.saturating_sub(since.max(awake_since)));
        self.link.round_trip.max(waited).unwrap_or_default()
    }

    pub(super) fn has_responded(&self) -> bool {
        self.link.round_trip.is_some()
    }

    /// Returns whether this node cannot use the neighbor's grants, because their data or layouts differ.
    pub(super) fn is_out_of_sync(&self, now: Duration) -> bool {
        let is_overdue = |grant: &PendingGrant| now >= grant.received_at + LEASE_DURATION;
        !self.link.has_applied_first_list
            || self.link.has_other_placement
            || self.link.pending.front().is_some_and(is_overdue)
    }

    pub(super) fn reset_for_link(&mut self, is_linked: bool) {
        self.link = LinkLeases { needs_request: true, ..LinkLeases::default() };
        // The grantor may have restarted. It then relies on this node to drop the lease.
        if is_linked {
            self.active = Lease::default();
        }
    }

    pub(super) fn reset_for_restart(&mut self) {
        self.reported_exclusions = 0;
        self.granted = None;
    }

    pub(super) fn reset_for_new_placement(&mut self) {
        self.link.listed.clear();
        self.invalidate();
    }

    pub(super) fn reset_for_new_set(&mut self, is_member: bool, is_local_member: bool) {
        if !is_member {
            self.claim = 0;
            self.exclusions += u64::from(is_local_member);
        }
        self.invalidate();
    }

    fn invalidate(&mut self) {
        self.active = Lease::default();
        self.link.pending.iter_mut().for_each(|grant| grant.lease = Lease::default());
        self.link.listed_under_claims = None;
        self.link.held_request = None;
        self.link.needs_request = true;
    }

    /// A neighbor that reports a later set has dropped its lease, so nobody needs to wait for that to expire.
    pub(super) fn record_reported_set(&mut self, reported: &InSyncSet) {
        self.granted.take_if(|(granted_under, _)| *granted_under < *reported);
    }

    /// A claim applies immediately, and overrides any withdrawal that has not taken effect.
    fn record_claim(&mut self, claim: u64) {
        if claim != 0 {
            self.claim = claim;
            self.link.pending.iter_mut().for_each(|grant| grant.withdraws_claim = false);
        }
    }

    fn take_unlisted(&mut self, mut writes: PartitionVectors) -> PartitionVectors {
        writes.retain(|partition, vector| {
            let listed = self.link.listed.insert(*partition, vector.clone()).unwrap_or_default();
            vector.dots.retain(|origin, seq| *seq > listed.get(origin));
            !vector.dots.is_empty()
        });
        writes
    }

    fn enqueue(&mut self, mut grant: PendingGrant) {
        if self.link.pending.len() >= PENDING_GRANTS_MAX
            && let Some(last) = self.link.pending.pop_back()
        {
            for (partition, vector) in last.missing {
                grant.missing.entry(partition).or_default().merge(vector);
            }
        }
        self.link.pending.push_back(grant);
    }
}

impl InSyncMachine {
    /// Returns whether a grant is waiting for writes, so that applying entries can change the machine's state.
    pub(crate) fn awaits_writes(&self) -> bool {
        self.neighbors.values().any(|neighbor| !neighbor.leases.link.pending.is_empty())
    }

    /// Returns a neighbor whose grant has waited for a newer layout for longer than Raft normally takes.
    pub(crate) fn neighbor_with_newer_layout(&self) -> Option<ReplicaId> {
        let is_overdue = |grant: &PendingGrant| {
            grant.awaited_layout_version > self.roster.layout_version
                && self.now >= grant.received_at + LEASE_DURATION / 2
        };
        self.neighbors
            .iter()
            .find(|(_, neighbor)| neighbor.leases.link.pending.iter().any(is_overdue))
            .map(|(id, _)| *id)
    }

    /// Grants are not stored on disk, so any neighbor may have one from just before this process started.
    pub(super) fn assume_leases_of_previous_process(&mut self) {
        for neighbor in self.neighbors.values_mut() {
            neighbor.leases.granted = Some((InSyncSet::default(), self.now + LEASE_DURATION));
        }
    }

    /// Returns whether a node outside the set may still be serving under a lease from this node.
    pub(crate) fn has_outstanding_lease(&self) -> bool {
        self.now < self.removed_lease_expires_at
            || self
                .neighbors
                .iter()
                .any(|(id, neighbor)| self.now < neighbor.leases.granted_until() && !self.is_member(*id))
    }

    pub(super) fn request_leases(&mut self, surroundings: &dyn Surroundings, outbox: &mut Outbox) {
        let is_due = self.now >= self.next_tick_at();
        if is_due {
            self.renewed_at = self.now;
        }
        for (id, neighbor) in self.neighbors.iter_mut().filter(|(_, neighbor)| neighbor.is_linked) {
            let link = &mut neighbor.leases.link;
            if !std::mem::take(&mut link.needs_request) && !is_due {
                continue;
            }
            link.unanswered_since.get_or_insert(self.now);
            let lagging = link.pending.iter().flat_map(|grant| grant.missing.keys());
            let request = LeaseRequest {
                sent_at_us: u64::try_from(self.now.as_micros()).unwrap_or(u64::MAX),
                partition_ownership_claim_id: self.claim,
                vectors_of_lagging_partitions: lagging
                    .map(|partition| (*partition, surroundings.vector(*partition)))
                    .collect(),
            };
            outbox.push((*id, Message::Request(request)));
        }
    }

    pub(super) fn on_lease_request(
        &mut self,
        from: ReplicaId,
        request: &LeaseRequest,
        surroundings: &dyn Surroundings,
        outbox: &mut Outbox,
    ) {
        let is_member = self.is_member(from);
        let is_local_member = self.is_member(self.me);
        let has_outstanding_lease = self.has_outstanding_lease();
        let Some(neighbor) = self.neighbors.get_mut(&from) else { return };
        let is_granted = is_member && is_local_member && !has_outstanding_lease;
        let leases = &mut neighbor.leases;
        // Echo a new claim only in the next grant. By then, the caller has published the claim, and no write
        // under the previous owner is in progress. An excluded node owns nothing, so it need not wait.
        let claim = request.partition_ownership_claim_id;
        let echoed_claim = if claim == leases.claim || !is_local_member { claim } else { 0 };
        if is_member {
            leases.record_claim(claim);
        }
        leases.link.held_request = (!is_granted && is_member).then(|| request.clone());
        if is_granted {
            leases.granted = Some((self.set.clone(), self.now + LEASE_DURATION));
        }
        // A plain renewal lists nothing, because every write since the last list has waited for the requester.
        // A denial always has a list, which shows an excluded node whether it has caught up.
        let claims = is_granted.then_some((self.claim, echoed_claim));
        let previous_claims = std::mem::replace(&mut leases.link.listed_under_claims, claims);
        let writes_required_before_use = match claims.is_some() && claims == previous_claims {
            true => PartitionVectors::new(),
            false => leases.take_unlisted(surroundings.writes_for(from)),
        };
        let grant = LeaseGrant {
            request_sent_at_us: request.sent_at_us,
            cannot_dial_requester: is_local_member && surroundings.dial_delay(from) == Duration::MAX,
            times_requester_was_down: leases.exclusions,
            is_granted,
            acked_partition_ownership_claim_id: echoed_claim,
            grantor_partition_claim_id: self.claim,
            layout_version: self.roster.layout_version,
            region_placement_hash: self.roster.placement_hash,
            writes_required_before_use,
        };
        outbox.push((from, Message::Grant(grant)));
    }

    /// Renews the leases of the members that had to wait for an evicted node's lease.
    pub(super) fn answer_held_requests(&mut self, surroundings: &dyn Surroundings, outbox: &mut Outbox) {
        if self.has_outstanding_lease() || !self.is_member(self.me) {
            return;
        }
        let held: Vec<_> = self
            .neighbors
            .iter_mut()
            .filter_map(|(id, neighbor)| Some((*id, neighbor.leases.link.held_request.take()?)))
            .collect();
        for (id, request) in held {
            // The claim may have been withdrawn since.
            let request = LeaseRequest { partition_ownership_claim_id: 0, ..request };
            self.on_lease_request(id, &request, surroundings, outbox);
        }
    }

    pub(super) fn on_lease_grant(&mut self, from: ReplicaId, grant: LeaseGrant) {
        let is_member = self.is_member(from);
        // Any set that served without this node shares a member with the current one, which has reported it.
        let knows_all_failovers = !is_member && self.has_majority() && self.now < self.leased_until();
        let Some(neighbor) = self.neighbors.get_mut(&from) else { return };
        let is_same_set = neighbor.report.as_ref().is_none_or(|report| report.set == self.set);
        // Accept either match: neighbors learn of a layout at different times, and most layout changes affect
        // only one region.
        let is_same_placement = grant.layout_version == self.roster.layout_version
            || grant.region_placement_hash == self.roster.placement_hash;
        let is_usable = grant.is_granted && is_same_set && is_same_placement;
        let set_number = match &neighbor.report {
            Some(report) if is_same_placement && !self.roster.separable_groups.is_empty() => {
                report.set.number
            }
            _ => 0,
        };
        let requested_at = Duration::from_micros(grant.request_sent_at_us).min(self.now);
        let leases = &mut neighbor.leases;
        let exclusions = grant.times_requester_was_down;
        if std::mem::replace(&mut leases.reported_exclusions, exclusions) != exclusions
            && !knows_all_failovers
        {
            self.failovers += 1;
        }
        if is_member {
            leases.record_claim(grant.grantor_partition_claim_id);
        }
        leases.last_answered_request_at = Some(requested_at);
        let accepted_claim = grant.acked_partition_ownership_claim_id;
        let link = &mut leases.link;
        link.unanswered_since = None;
        link.round_trip = Some(self.now - requested_at.max(self.awake_since));
        link.has_other_placement = !is_same_placement;
        link.cannot_dial_us = grant.cannot_dial_requester;
        // The grantor echoes a new claim only in its second grant, so request that grant immediately.
        link.needs_request |= is_usable && self.claim != 0 && accepted_claim != self.claim;
        let lease = Lease { expires_at: requested_at + LEASE_DURATION, accepted_claim };
        leases.enqueue(PendingGrant {
            lease: if is_usable { lease } else { Lease::default() },
            withdraws_claim: grant.grantor_partition_claim_id == 0,
            set_number,
            missing: grant.writes_required_before_use,
            awaited_layout_version: if is_same_placement { 0 } else { grant.layout_version },
            received_at: self.now,
        });
    }

    pub(super) fn activate_leases(&mut self, surroundings: &dyn Surroundings) {
        let layout_version = self.roster.layout_version;
        for leases in self.neighbors.values_mut().map(|neighbor| &mut neighbor.leases) {
            // Grants take effect strictly in order, because each lists only the writes since the previous one.
            while let Some(grant) = leases.link.pending.front_mut() {
                // Under a newer layout, the list covers partitions that this node does not know it serves.
                if grant.awaited_layout_version > layout_version {
                    break;
                }
                grant.missing.retain(|partition, writes| surroundings.lacks(*partition, writes));
                if !grant.missing.is_empty() && !sojourn_model::injected_bug!(LeaseSkipsListedWrites) {
                    break;
                }
                if grant.withdraws_claim {
                    leases.claim = 0;
                }
                if grant.lease.expires_at > self.now {
                    leases.active = grant.lease;
                }
                leases.applied_set_number = grant.set_number;
                leases.link.has_applied_first_list = true;
                leases.link.pending.pop_front();
            }
        }
    }

    /// Withdraws this node's claim whenever it cannot commit writes, and makes a new one when it can again.
    pub(super) fn update_claim(&mut self, surroundings: &dyn Surroundings) {
        // An undialable node remains a member if the majority needs it, but no command could reach it.
        let is_undialable = self.other_members().next().is_some()
            && self.other_members().all(|(_, member)| member.leases.link.cannot_dial_us);
        let may_own = self.is_serving && self.is_member(self.me) && surroundings.is_caught_up();
        if !may_own || is_undialable {
            self.claim = 0;
        } else if self.claim == 0 && self.now < self.leased_until() {
            self.last_claim += 1;
            self.claim = self.last_claim;
            self.neighbors.values_mut().for_each(|neighbor| neighbor.leases.link.needs_request = true);
        }
    }
}

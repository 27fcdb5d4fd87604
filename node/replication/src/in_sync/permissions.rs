//! What a node may do: read its replicas, commit and acknowledge writes, and serve other requests.

use std::time::Duration;

use sojourn_model::session::ReplicaId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{InSyncMachine, Nodes};

/// How long after its last contact with a majority a node serves gRPC and HTTP requests, unless a minority may
/// serve. Those interfaces replicate asynchronously, so they need no leases.
const MAJORITY_CONTACT_TTL: Duration = Duration::from_millis(1_250);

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
    /// The time after which this node renews its leases less often, unless clients use them again.
    pub renew_leases_until: Duration,
    /// The nodes of the region that have claimed the right to commit Redis writes, in ascending order.
    pub nodes_claiming_partition_ownership: Vec<ReplicaId>,
    #[deprecated(note = "always empty, because nodes without lease support are rejected")]
    #[doc(hidden)]
    pub nodes_without_lease_support: Vec<ReplicaId>,
}

/// What this node knows about failovers away from it. An in-sync set without this node takes over its
/// partitions, possibly without its latest writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct FailoverStatus {
    /// Increases whenever this node learns that it was excluded.
    reported_count: u64,
    /// The monotonic time before which no unreported failover can happen.
    none_before: Duration,
}

impl FailoverStatus {
    /// Returns whether a failover may have happened between the time of this status and the time `until`.
    /// Returns `None` if the neighbors must respond again before `current` can settle that.
    #[must_use]
    pub fn has_failed_over(self, until: Duration, current: Self) -> Option<bool> {
        if current.reported_count == self.reported_count {
            (until < current.none_before).then_some(false)
        } else {
            Some(true)
        }
    }

    /// Unstable. Returns the monotonic time until which `current` rules out a failover since this status.
    #[doc(hidden)]
    #[must_use]
    pub fn no_failover_until(self, current: Self) -> Duration {
        if current.reported_count == self.reported_count { current.none_before } else { Duration::ZERO }
    }
}

impl InSyncMachine {
    pub(crate) fn lease_state(&self) -> RedisLeaseState {
        let leased_until = self.leased_until();
        let is_claim_accepted = self.claim != 0
            && self.other_members().all(|(_, member)| member.leases.accepted_claim() == self.claim);
        RedisLeaseState {
            may_serve_local_reads_until: leased_until,
            may_commit_writes_until: if is_claim_accepted { leased_until } else { Duration::ZERO },
            ownership_term: self.last_claim + self.failovers,
            failover: self.failover_status(),
            renew_leases_until: if self.neighbors.is_empty() { Duration::MAX } else { self.busy_until },
            nodes_claiming_partition_ownership: self.claiming_members(),
            ..RedisLeaseState::default()
        }
    }

    pub(super) fn claiming_members(&self) -> Vec<ReplicaId> {
        let has_claim = |id: &ReplicaId| match self.neighbors.get(id) {
            Some(neighbor) => neighbor.leases.has_claim(),
            None => *id == self.me && self.claim != 0,
        };
        self.set.members.iter().copied().filter(has_claim).collect()
    }

    pub(crate) fn has_leases(&self) -> bool {
        self.now < self.leased_until()
    }

    pub(crate) fn failover_status(&self) -> FailoverStatus {
        FailoverStatus { reported_count: self.failovers, none_before: self.leased_until() }
    }

    /// Two nodes with equal hashes agree on which members must apply a write.
    pub(crate) fn set_and_placement_hash(&self) -> u64 {
        let members = self.set.members.iter().map(|id| u64::from(id.0));
        let words = [self.set.number, self.set.is_forced.into()].into_iter().chain(members);
        words.fold(self.roster.placement_hash, |hash, word| xxh3_64_with_seed(&word.to_le_bytes(), hash))
    }

    /// Returns whether a write must wait for `replica`, given whether the replica has acknowledged receiving it.
    ///
    /// The client may get its reply at a moment when the write waits for no replica, and
    /// [`FailoverStatus::has_failed_over`] rules out a failover.
    pub(crate) fn must_wait_for(&self, replica: ReplicaId, has_received: bool) -> bool {
        let report = self.neighbors.get(&replica).and_then(|neighbor| neighbor.report.as_ref());
        self.is_member(replica) && (!has_received || report.is_some_and(|report| report.has_deferred_entries))
    }

    /// Returns the time until which this node's set is the only one that serves, and this node has every write
    /// that the region has acknowledged.
    pub(super) fn leased_until(&self) -> Duration {
        if !self.is_member(self.me) || self.has_outstanding_lease() {
            return Duration::ZERO;
        }
        // Two minorities need not overlap, so one serves only with the consent of the nodes that it can ask.
        let is_unopposed = || self.reports().all(|(_, report)| report.set == self.set);
        if !(self.has_majority() || self.may_minority_serve() && is_unopposed()) {
            return Duration::ZERO;
        }
        self.other_members().map(|(_, member)| member.leases.expires_at()).min().unwrap_or(Duration::MAX)
    }

    /// Returns the time until which this node may serve gRPC and HTTP requests from its own replicas.
    pub(crate) fn in_sync_until(&self) -> Duration {
        self.in_sync_until
    }

    pub(super) fn compute_in_sync_until(&self) -> Duration {
        if !self.is_member(self.me) || self.roster.awaits_first_partitions {
            return Duration::ZERO;
        }
        if self.may_minority_serve() {
            return Duration::MAX;
        }
        let mut contacts: Vec<(Duration, ReplicaId)> = self
            .other_members()
            .filter_map(|(id, member)| Some((member.leases.last_answered_request_at()?, id)))
            .collect();
        contacts.sort_unstable();
        let mut contacted = Nodes::from([self.me]);
        let mut until = Duration::MAX;
        while !self.roster.is_majority(&contacted) {
            let Some((contacted_at, id)) = contacts.pop() else { return Duration::ZERO };
            contacted.insert(id);
            until = contacted_at + MAJORITY_CONTACT_TTL;
        }
        until
    }

    pub(super) fn may_minority_serve(&self) -> bool {
        let is_in_contact = |id| {
            self.neighbors.get(&id).is_none_or(|neighbor| {
                neighbor.is_linked
                    && neighbor
                        .leases
                        .last_answered_request_at()
                        .is_some_and(|at| self.now < at + MAJORITY_CONTACT_TTL)
            })
        };
        let is_allowed = self.is_minority_allowed
            || self.set.is_forced
            || self.roster.is_exempt_from_majority(is_in_contact);
        is_allowed && self.now >= self.majority_elsewhere_until
    }
}

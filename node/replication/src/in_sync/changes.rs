//! Decides when the in-sync set changes. Only progress depends on these decisions, not safety.

use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::selection::{Complaint, Complaints};
use super::{InSyncMachine, InSyncSet, LEASE_DURATION, NodeFault, Nodes, Renewal, Report};

/// How long an eviction that rests on one report waits for further reports, which may show another cause.
const CORROBORATION_WAIT: Duration = Duration::from_millis(300);
/// How long a connected majority must be unable to serve before its healthy part continues as a minority.
const BLOCKED_MAJORITY_WAIT: Duration = Duration::from_secs(1);
/// Keeps two nodes with different information from replacing each other's sets in a tight loop.
const PROPOSAL_INTERVAL_MIN: Duration = Duration::from_millis(20);

impl InSyncMachine {
    pub(super) fn on_report(&mut self, from: ReplicaId, report: Report) {
        self.count_disk_fault(from, &report);
        let Some(neighbor) = self.neighbors.get_mut(&from) else { return };
        let set = report.set.clone();
        neighbor.leases.record_reported_set(&set);
        neighbor.admitted_fault = report.faults.get(&from).copied();
        neighbor.report = Some(report);
        if set <= self.set {
            return;
        }
        // A minority that returns with a higher number must not displace a working majority.
        let others = &(&self.set.members & &self.reachable_nodes()) - &set.members;
        if others.contains(&self.me) && self.roster.is_majority(&others) {
            self.adopt(InSyncSet { number: set.number.saturating_add(1), members: others, is_forced: false });
        } else {
            self.adopt(set);
        }
    }

    pub(super) fn propose(&mut self, members: Nodes) {
        self.propose_above(0, members);
    }

    pub(super) fn propose_above(&mut self, number: u64, members: Nodes) {
        let is_forced = self.set.is_forced && !self.roster.is_majority(&members);
        // Numbers start over when the whole region restarts, and only a higher one can settle a saved backlog.
        let highest = self.backlogs.missed.values().copied().fold(self.set.number.max(number), u64::max);
        self.adopt(InSyncSet { number: highest.saturating_add(1), members, is_forced });
    }

    fn adopt(&mut self, set: InSyncSet) {
        let previous = std::mem::replace(&mut self.set, set).members;
        let was_local_member = previous.contains(&self.me);
        let is_local_member = self.is_member(self.me);
        for (id, neighbor) in &mut self.neighbors {
            let was_member = previous.contains(id);
            let is_member = self.set.members.contains(id);
            neighbor.leases.reset_for_new_set(is_member, is_local_member);
            neighbor.suspicion.record_change(
                was_member && was_local_member,
                is_local_member,
                is_member,
                self.now,
            );
        }
        self.own_suspicion.record_change(was_local_member, is_local_member, is_local_member, self.now);
        if was_local_member && !is_local_member {
            self.failovers += 1;
        }
        self.intended = None;
        self.renewal = Renewal::default();
        self.unblocked_at = self.now;
        self.update_reported_faults();
    }

    /// A member that has restarted may have sent its last writes to only some replicas. Any new set makes the
    /// members exchange them.
    pub(super) fn evict_restarted(&mut self, id: ReplicaId) {
        if self.is_member(self.me) && self.is_member(id) {
            let others = &self.set.members - &Nodes::from([id]);
            let may_serve = self.roster.is_majority(&others) || self.may_minority_serve();
            self.propose(if may_serve { others } else { self.set.members.clone() });
        }
    }

    pub(super) fn leave(&mut self) {
        self.local_fault = Some(NodeFault::Stopped);
        if self.is_member(self.me) {
            self.propose(&self.set.members - &Nodes::from([self.me]));
        }
    }

    /// Returns whether every neighbor that responds knows that this node is no member.
    pub(crate) fn has_left(&self) -> bool {
        let responsive = self.responsive_nodes();
        self.reports().all(|(id, report)| !report.set.members.contains(&self.me) || !responsive.contains(&id))
    }

    pub(super) fn serve_alone(&mut self) {
        if !self.knows_of_majority() {
            let members = self.complaints().admit(Nodes::from([self.me]), &self.responsive_nodes());
            self.adopt(InSyncSet { number: self.set.number.saturating_add(1), members, is_forced: true });
        }
    }

    /// Returns whether a majority is in sync, as far as this node knows.
    pub(crate) fn knows_of_majority(&self) -> bool {
        let complaints = self.complaints();
        let mut healthy = self.responsive_nodes();
        healthy.retain(|id| !complaints.admits_fault(*id));
        let is_in_working_majority = |(id, report): (ReplicaId, &Report)| {
            let members = &report.set.members;
            members.contains(&id)
                && self.roster.is_majority(members)
                && report.faults.keys().all(|faulty| !members.contains(faulty))
        };
        self.now < self.majority_elsewhere_until
            || self.roster.is_majority(&healthy)
            || !self.is_member(self.me) && self.reports().any(is_in_working_majority)
    }

    pub(super) fn review_set(&mut self) {
        let mut complaints = self.complaints();
        self.suspect_all_disks_while_probing(&mut complaints);
        let Some(members) =
            self.select_members(&complaints).filter(|members| *members != self.known_members())
        else {
            self.intended = None;
            return;
        };
        let since = match self.intended.take() {
            Some((intended, since)) if intended == members => since.max(self.awake_since),
            _ => self.now,
        };
        let evicted = &self.known_members() - &members;
        let wait = evicted
            .iter()
            .map(|id| self.eviction_wait(*id, &complaints))
            .max()
            .unwrap_or_else(|| self.admission_wait(&members));
        // A node that gets no timely responses has outdated reports, and is probably the faulty one.
        let is_informed = match evicted.is_empty() {
            true => members.iter().all(|id| self.has_responded(*id)),
            false => members.is_subset(&self.responsive_nodes()),
        };
        // The reports that caused the last eviction may still be on their way to this node.
        let is_premature = !members.is_subset(&self.set.members)
            && self.reports().any(|(id, report)| members.contains(&id) && report.set != self.set);
        // A node learns of its own fault first. Only the others know whether they have the same one.
        let is_up_to_others = evicted.contains(&self.me) && self.reaches_deciding_member();
        if is_informed
            && !is_premature
            && !is_up_to_others
            && self.now >= self.next_proposal_at.max(since + wait)
        {
            self.next_proposal_at = self.now + PROPOSAL_INTERVAL_MIN;
            self.propose(members);
        } else {
            self.intended = Some((members, since));
        }
    }

    /// Returns the best members that this node can find, or `None` if it must leave the set as it is.
    fn select_members(&self, complaints: &Complaints) -> Option<Nodes> {
        let is_member = self.is_member(self.me);
        let is_settled = complaints.0.is_empty() && self.set.members == self.roster.nodes;
        // An excluded node leaves the decision to the members, unless all that it reaches are faulty.
        let is_sound_member = |(id, _)| self.is_member(id) && !complaints.admits_fault(id);
        if is_settled || !is_member && self.reports().any(is_sound_member) {
            return None;
        }
        let reachable = self.reachable_nodes();
        let remaining = &self.set.members & &reachable;
        let healthy = complaints.admit(complaints.evict(remaining.clone()), &reachable);
        if self.roster.is_majority(&healthy) {
            // A node that takes no new clients must not keep out one that does, for example across a cut link.
            let idle = &self.idle_or_stopping_nodes();
            let mut candidates = &reachable - idle;
            // The links of a returning node open one by one, so a missing one does not show a fault yet.
            candidates.retain(|id| !self.has_just_returned(*id));
            let serving = complaints.admit(&healthy - idle, &candidates);
            let preferred = complaints.admit(serving, &healthy);
            return Some(if self.roster.is_majority(&preferred) { preferred } else { healthy });
        }
        // No healthy majority exists, so tolerate slow nodes. This is why overload evicts nobody.
        let fatal = complaints.fatal();
        let connected = complaints.admit(fatal.evict(remaining), &reachable);
        // The fault of this node may be the reason why its links have closed.
        let may_be_minority = self.may_minority_serve()
            && self.local_fault.is_none()
            && !self.disk.is_stalled
            && (is_member || self.has_waited_for_links());
        let is_blocked = self.now >= self.unblocked_at.max(self.awake_since) + BLOCKED_MAJORITY_WAIT;
        if may_be_minority && is_member && is_blocked && healthy.contains(&self.me) && healthy != connected {
            return Some(healthy);
        }
        let is_serving_as_minority = may_be_minority && is_member && !self.has_majority();
        let mut enlarged = connected.clone();
        for id in reachable.iter().filter(|id| !is_serving_as_minority && !complaints.admits_fault(**id)) {
            if !self.roster.is_majority(&enlarged) && self.has_responded(*id) && fatal.fits(*id, &enlarged) {
                enlarged.insert(*id);
            }
        }
        if self.roster.is_majority(&enlarged) {
            return Some(enlarged);
        }
        (may_be_minority && connected.contains(&self.me)).then_some(connected)
    }

    /// A node to which nobody responds in time waits, because a set of better informed nodes may be on its way.
    fn admission_wait(&self, members: &Nodes) -> Duration {
        match members.len() > 1 && self.responsive_nodes().len() == 1 {
            true => CORROBORATION_WAIT,
            false => Duration::ZERO,
        }
    }

    fn eviction_wait(&self, id: ReplicaId, complaints: &Complaints) -> Duration {
        let opponents = complaints.opponents(id);
        let reaches_third_member = self.reports().any(|(other, _)| other != id && self.is_member(other));
        let suspects_opponent = opponents
            .iter()
            .filter_map(|other| self.neighbors.get(other))
            .any(|it| it.suspicion.is_undialable());
        match self.faults.get(&id) {
            _ if opponents.intersection(&self.set.members).count() >= 2 => Duration::ZERO,
            Some(NodeFault::Disconnected) if !self.reaches_deciding_member() => Duration::ZERO,
            // Each end of a cut link would evict the other, so let a node that reaches both decide.
            Some(NodeFault::Disconnected) => 2 * CORROBORATION_WAIT,
            // A blocked port looks like one silent link, until the probe of a third node has added up to a report.
            Some(NodeFault::Slow) if reaches_third_member => 2 * CORROBORATION_WAIT,
            None if suspects_opponent => 2 * CORROBORATION_WAIT,
            _ => CORROBORATION_WAIT,
        }
    }

    pub(super) fn complaints(&self) -> Complaints {
        let reported =
            self.reports().map(|(id, report)| (id, &report.faults)).chain([(self.me, &self.faults)]);
        let reported = reported.flat_map(|(by, faults)| {
            faults.iter().map(move |(&about, &fault)| Complaint { by, about, fault })
        });
        // A report from before an admission judges the new member as strictly as an excluded node.
        let is_outdated = |complaint: &Complaint| {
            let report = self.neighbors.get(&complaint.by).and_then(|neighbor| neighbor.report.as_ref());
            let includes_both = |set: &InSyncSet| {
                set.members.contains(&complaint.by) && set.members.contains(&complaint.about)
            };
            includes_both(&self.set) && report.is_some_and(|report| !includes_both(&report.set))
        };
        Complaints(reported.filter(|complaint| !is_outdated(complaint)).collect())
    }

    /// Returns whether another member is linked.
    fn reaches_deciding_member(&self) -> bool {
        self.reports().any(|(id, _)| self.is_member(id))
    }

    fn idle_or_stopping_nodes(&self) -> Nodes {
        let stopping = self.reports().filter(|(_, report)| report.is_stopping).map(|(id, _)| id);
        stopping.chain(self.is_stopping.then_some(self.me)).chain(self.roster.idle.iter().copied()).collect()
    }

    fn known_members(&self) -> Nodes {
        &self.set.members & &self.roster.nodes
    }

    /// Returns this node, and the neighbors that it does not report as disconnected.
    fn reachable_nodes(&self) -> Nodes {
        let is_reachable = |id: &ReplicaId| self.faults.get(id) != Some(&NodeFault::Disconnected);
        self.roster.nodes.iter().copied().filter(is_reachable).collect()
    }

    /// Returns this node, and the neighbors that respond quickly enough to grant it leases.
    fn responsive_nodes(&self) -> Nodes {
        let responsive = self
            .neighbors
            .iter()
            .filter(|(_, neighbor)| neighbor.leases.has_responded() && self.delay(neighbor) < LEASE_DURATION);
        responsive.map(|(id, _)| *id).chain([self.me]).collect()
    }

    /// Returns whether the node has responded on its open link, so that this node knows its set and its faults.
    fn has_responded(&self, id: ReplicaId) -> bool {
        self.neighbors.get(&id).is_none_or(|neighbor| neighbor.leases.has_responded())
    }

    /// A link that opened before this node's own admission shows only that this node was absent.
    fn has_just_returned(&self, id: ReplicaId) -> bool {
        self.neighbors.get(&id).is_some_and(|neighbor| {
            self.own_suspicion.admitted_at < neighbor.link_changed_at
                && self.now < neighbor.link_changed_at + self.connect_timeout
        })
    }

    /// Returns whether every neighbor that is running has had the time to connect and respond.
    fn has_waited_for_links(&self) -> bool {
        self.neighbors.iter().all(|(id, neighbor)| {
            self.has_responded(*id) || self.now >= neighbor.link_changed_at + self.connect_timeout
        })
    }
}

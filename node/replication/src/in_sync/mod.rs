//! The state machine that lets a region act as one Redis server, although one of its nodes may be faulty.
//!
//! The region has a numbered **in-sync set**. Its members are a majority, serve requests and own the partitions.
//! Four rules (`leases`, `permissions`) make that safe, whichever sets are proposed and whenever:
//!
//! 1. A member serves only under a lease from every other member, granted under the same set.
//! 2. A node neither grants a lease nor serves while a node outside its set may still have a lease from it. Any
//!    two majorities share a node, so only one set serves at a time.
//! 3. A write is acknowledged under those leases, once every member that replicates it has applied it.
//! 4. The first lease under a set lists the grantor's writes, and takes effect when they have arrived.
//!
//! Rule 4 needs a member that has the writes. `backlogs` finds the partitions for which there may be none.
//!
//! Progress depends on which sets are proposed. Each node reports the faults that it observes (`detector`).
//! Members then evict the nodes that explain the reports, and admit those that have recovered (`selection`,
//! `changes`). Nothing here needs a disk, Raft or another region.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod backlogs;
mod changes;
mod detector;
mod disk_stalls;
mod leases;
mod messages;
mod permissions;
mod renewal;
mod selection;
mod set;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_model::session::{Origin, Partition, ReplicaId, VersionVector};
pub(crate) use sojourn_proto::cluster::v1::NodeFault;

pub(crate) use self::backlogs::{Backlogs, MissedWrites};
pub use self::detector::NEIGHBOR_TIMEOUT;
use self::detector::Suspicion;
pub(crate) use self::detector::delay_tolerance;
use self::disk_stalls::DiskState;
pub use self::leases::LEASE_DURATION;
use self::leases::Leases;
use self::messages::Faults;
pub use self::messages::{LeaseGrant, LeaseRequest};
pub(crate) use self::messages::{Message, Report};
pub use self::permissions::{FailoverStatus, RedisLeaseState};
use self::renewal::Renewal;
pub(crate) use self::renewal::Standing;
pub(crate) use self::set::{InSyncSet, Nodes, Roster};
use crate::vectors::PartitionVectors;

/// How often leases are renewed while Redis clients use them, or while the set may have to change.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(100);
/// How often they are renewed otherwise, only to detect faults.
const IDLE_RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
/// How long after [`Input::LeasesNeeded`] a node counts as busy.
const BUSY_PERIOD: Duration = Duration::from_secs(3);
/// How long [`Input::MajorityElsewhere`] applies. The majority repeats its notice several times in this period.
const MAJORITY_NOTICE_TTL: Duration = Duration::from_secs(2);

/// What the machine needs to know about this node's replicas and connections.
pub(crate) trait Surroundings {
    /// Returns the region's writes that this node has, in the partitions that `neighbor` serves.
    fn writes_for(&self, neighbor: ReplicaId) -> PartitionVectors;
    /// Returns whether this node serves the partition, and has not applied all of `writes`.
    fn lacks(&self, partition: Partition, writes: &VersionVector) -> bool;
    fn vector(&self, partition: Partition) -> VersionVector;
    /// Returns whether this node holds back writes of `neighbor`, because they are dated in the future.
    fn has_deferred_entries(&self, neighbor: ReplicaId) -> bool;
    /// Returns whether `neighbor` delays this node's writes, or would if it were a member.
    fn is_lagging(&self, neighbor: ReplicaId, is_member: bool) -> bool;
    /// Returns how long this node has waited for a response on a connection that it opened to `neighbor`.
    /// `Duration::MAX` means that it has no such connection.
    fn dial_delay(&self, neighbor: ReplicaId) -> Duration;
    /// Returns whether this node has caught up with its peers in all regions.
    fn is_caught_up(&self) -> bool;

    /// Returns whether this node is short of CPU time.
    fn is_busy(&self) -> bool {
        false
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    Roster(Roster),
    /// What the previous process of this node knew.
    SavedBacklogs(MissedWrites),
    Connected(Origin),
    Disconnected(ReplicaId),
    Received(ReplicaId, Message),
    /// Time has passed, or the [`Surroundings`] have changed.
    Recheck,
    /// Whether this node wants to own partitions.
    Serving(bool),
    LocalFault(Option<NodeFault>),
    DiskStalled(bool),
    /// Whether a write is outstanding that tests this node's disk.
    ProbingDisk(bool),
    /// Whether the configuration lets a minority serve.
    MinorityAllowed(bool),
    /// A Redis client is using this node.
    LeasesNeeded,
    /// Another region, or the response to a probe, reports that a majority is serving without this node.
    MajorityElsewhere,
    /// An operator states that the unreachable nodes are down.
    ServeAlone,
    /// This node has begun to shut down, but still serves its remaining clients.
    Stopping,
    /// This node has finished its last request before a shutdown.
    Leave,
    /// This node is about to prepare a commit.
    PinOwners,
    /// Asks for a set with the same members, and a number above both this one and the current one.
    RenewSet {
        above: u64,
    },
}

/// The messages to send, in order. The caller must first publish the new [`InSyncMachine::lease_state`], and
/// wait for the requests that use the previous one.
pub(crate) type Outbox = Vec<(ReplicaId, Message)>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct InSyncMachine {
    me: ReplicaId,
    roster: Roster,
    set: InSyncSet,
    renewal: Renewal,
    backlogs: Backlogs,
    neighbors: BTreeMap<ReplicaId, Neighbor>,
    /// The monotonic time of the last input.
    now: Duration,
    /// The machine is passive until the first [`Input::Serving`] or [`Input::LeasesNeeded`].
    is_started: bool,
    is_serving: bool,
    is_stopping: bool,
    is_minority_allowed: bool,
    /// The longest time that a running neighbor needs to connect.
    connect_timeout: Duration,

    /// The ID of this node's claim to own partitions, or 0 if it has none.
    claim: u64,
    last_claim: u64,
    /// How often this node has learned that it was excluded.
    failovers: u64,
    /// When the last lease expires that this node granted to a node that has since left the roster.
    removed_lease_expires_at: Duration,
    renewed_at: Duration,
    busy_until: Duration,
    in_sync_until: Duration,
    majority_elsewhere_until: Duration,

    local_fault: Option<NodeFault>,
    disk: DiskState,
    own_suspicion: Suspicion,
    /// The faults that this node reports.
    faults: Faults,
    /// When this process started, or last resumed after a pause.
    awake_since: Duration,
    /// The last time at which this node had its leases, and no member delayed its writes.
    unblocked_at: Duration,
    /// The members that this node intends to propose, and since when.
    intended: Option<(Nodes, Duration)>,
    next_proposal_at: Duration,
    /// The members of the last set in which this node served. Empty while it is excluded.
    served_with: Nodes,
    evictions: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Neighbor {
    incarnation: Option<u32>,
    is_linked: bool,
    link_changed_at: Duration,
    /// The neighbor's last report on the open link.
    report: Option<Report>,
    sent_report: Option<Report>,
    /// The fault that the neighbor last reported about itself. It outlasts the link, which the fault may close.
    admitted_fault: Option<NodeFault>,
    leases: Leases,
    suspicion: Suspicion,
}

impl InSyncMachine {
    pub(crate) fn new(me: ReplicaId, roster: Roster, connect_timeout: Duration, now: Duration) -> Self {
        let mut machine = Self {
            me,
            now,
            connect_timeout,
            is_minority_allowed: true,
            awake_since: now,
            in_sync_until: Duration::MAX,
            ..Self::default()
        };
        machine.change_roster(roster);
        machine.assume_leases_of_previous_process();
        if machine.neighbors.is_empty() {
            machine.propose(Nodes::from([me]));
        }
        machine
    }

    pub(crate) fn handle(
        &mut self,
        input: Input,
        now: Duration,
        surroundings: &dyn Surroundings,
        outbox: &mut Outbox,
    ) {
        self.advance_clock(now);
        match input {
            Input::Roster(roster) => self.change_roster(roster),
            Input::Connected(origin) => self.on_connected(origin),
            Input::Disconnected(id) => self.reset_link(id, false),
            Input::Received(from, Message::Report(report)) => self.on_report(from, report),
            Input::Received(from, Message::Request(request)) => {
                self.on_lease_request(from, &request, surroundings, outbox);
            }
            Input::Received(from, Message::Grant(grant)) => self.on_lease_grant(from, grant),
            Input::SavedBacklogs(saved) => self.restore_backlogs(saved),
            Input::Recheck => {}
            Input::Serving(is_serving) => {
                self.is_started = true;
                self.is_serving = is_serving;
            }
            Input::LocalFault(_) if self.local_fault == Some(NodeFault::Stopped) => {}
            Input::LocalFault(fault) => self.local_fault = fault,
            Input::DiskStalled(is_stalled) => self.disk.is_stalled = is_stalled,
            Input::ProbingDisk(is_probing) => self.disk.is_probing = is_probing,
            Input::MinorityAllowed(is_allowed) => self.is_minority_allowed = is_allowed,
            Input::LeasesNeeded => {
                self.is_started = true;
                self.busy_until = self.now + BUSY_PERIOD;
            }
            Input::MajorityElsewhere => self.majority_elsewhere_until = self.now + MAJORITY_NOTICE_TTL,
            Input::ServeAlone => self.serve_alone(),
            Input::Stopping => self.is_stopping = true,
            Input::Leave => self.leave(),
            Input::PinOwners => self.pin_owners(),
            Input::RenewSet { above } => {
                self.renewal.requested_above = self.renewal.requested_above.max(Some(above))
            }
        }
        // Grants come before any change of the claim, because they must not report one that is unpublished.
        self.answer_held_requests(surroundings, outbox);
        self.activate_leases(surroundings);
        self.update_backlogs();
        self.detect_faults(surroundings);
        if self.is_started {
            self.review_set();
            self.update_claim(surroundings);
            self.in_sync_until = self.compute_in_sync_until();
            self.count_evictions();
        }
        self.renew_set_if_needed();
        self.send_reports(surroundings, outbox);
        if self.is_started {
            self.request_leases(surroundings, outbox);
        }
    }

    /// Returns when the machine needs its next input, which can be [`Input::Recheck`].
    pub(crate) fn next_tick_at(&self) -> Duration {
        if !self.is_started || self.neighbors.is_empty() && !self.has_outstanding_lease() {
            return Duration::MAX;
        }
        let may_change =
            self.intended.is_some() || self.other_members().any(|(_, member)| member.suspicion.has_symptom());
        self.renewed_at + if self.is_busy() || may_change { RENEWAL_INTERVAL } else { IDLE_RENEWAL_INTERVAL }
    }

    /// Returns whether Redis clients are using this node.
    pub(crate) fn is_busy(&self) -> bool {
        self.now < self.busy_until
    }

    pub(crate) fn is_minority_allowed(&self) -> bool {
        self.is_minority_allowed
    }

    pub(crate) fn last_input_at(&self) -> Duration {
        self.now
    }

    pub(crate) fn members(&self) -> &Nodes {
        &self.set.members
    }

    pub(crate) fn is_member(&self, id: ReplicaId) -> bool {
        self.set.members.contains(&id)
    }

    /// Returns whether this node is in a set that `id` is not in.
    pub(crate) fn has_evicted(&self, id: ReplicaId) -> bool {
        self.is_started && self.is_member(self.me) && !self.is_member(id)
    }

    /// Returns the other nodes of the region.
    pub(crate) fn neighbors(&self) -> impl Iterator<Item = ReplicaId> {
        self.neighbors.keys().copied()
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.is_majority(&self.set.members)
    }

    pub(crate) fn is_majority(&self, nodes: &Nodes) -> bool {
        self.roster.is_majority(nodes)
    }

    /// Omits a member that is not in the roster yet. That node cannot serve, because it has no lease from this one.
    fn other_members(&self) -> impl Iterator<Item = (ReplicaId, &Neighbor)> {
        self.neighbors.iter().map(|(id, neighbor)| (*id, neighbor)).filter(|(id, _)| self.is_member(*id))
    }

    fn reports(&self) -> impl Iterator<Item = (ReplicaId, &Report)> {
        self.neighbors.iter().filter_map(|(id, neighbor)| Some((*id, neighbor.report.as_ref()?)))
    }

    fn change_roster(&mut self, roster: Roster) {
        let is_new_placement = roster.placement_hash != self.roster.placement_hash;
        let mut previous = std::mem::take(&mut self.neighbors);
        for id in roster.nodes.iter().filter(|id| **id != self.me) {
            let mut neighbor =
                previous.remove(id).unwrap_or(Neighbor { link_changed_at: self.now, ..Neighbor::default() });
            if is_new_placement {
                neighbor.leases.reset_for_new_placement();
            }
            self.neighbors.insert(*id, neighbor);
        }
        self.roster = roster;
        for removed in previous.values() {
            self.removed_lease_expires_at = self.removed_lease_expires_at.max(removed.leases.granted_until());
        }
        if previous.keys().any(|id| self.is_member(*id)) {
            self.propose(self.set.members.iter().copied().filter(|id| !previous.contains_key(id)).collect());
        }
    }

    fn on_connected(&mut self, Origin { replica, incarnation }: Origin) {
        self.reset_link(replica, true);
        let Some(neighbor) = self.neighbors.get_mut(&replica) else { return };
        if neighbor.incarnation.replace(incarnation).is_some_and(|previous| previous != incarnation) {
            neighbor.leases.reset_for_restart();
            neighbor.suspicion = Suspicion::default();
            neighbor.admitted_fault = None;
            self.evict_restarted(replica);
        }
    }

    fn reset_link(&mut self, id: ReplicaId, is_linked: bool) {
        let Some(neighbor) = self.neighbors.get_mut(&id) else { return };
        neighbor.is_linked = is_linked;
        neighbor.link_changed_at = self.now;
        neighbor.report = None;
        neighbor.sent_report = None;
        neighbor.leases.reset_for_link(is_linked);
    }

    fn send_reports(&mut self, surroundings: &dyn Surroundings, outbox: &mut Outbox) {
        for (id, neighbor) in self.neighbors.iter_mut().filter(|(_, neighbor)| neighbor.is_linked) {
            let has_deferred_entries = surroundings.has_deferred_entries(*id);
            let is_current = |sent: &Report| {
                sent.set == self.set
                    && sent.faults == self.faults
                    && sent.backlogs == self.backlogs
                    && sent.has_deferred_entries == has_deferred_entries
                    && sent.is_stopping == self.is_stopping
            };
            if !neighbor.sent_report.as_ref().is_some_and(is_current) {
                let report = Report {
                    set: self.set.clone(),
                    faults: self.faults.clone(),
                    backlogs: self.backlogs.clone(),
                    has_deferred_entries,
                    is_stopping: self.is_stopping,
                };
                neighbor.sent_report = Some(report.clone());
                outbox.push((*id, Message::Report(report)));
            }
        }
    }
}

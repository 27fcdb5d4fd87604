//! Derives the readiness verdict from what was observed.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::NodeFault;

use super::problem::Problem;

/// How long a node stays ready while it is excluded or behind. It forwards requests meanwhile, which hurts
/// clients less than closing their connections.
pub(super) const OUT_OF_SYNC_GRACE_PERIOD: Duration = Duration::from_millis(700);
/// A gap this long between two observations means that the process was frozen, and already out of sync meanwhile.
pub(super) const FREEZE_DURATION_MIN: Duration = Duration::from_secs(3);

/// The state of the node at one moment.
#[derive(Default)]
pub(super) struct Observation {
    /// The problems that the node has regardless of its region's in-sync set.
    pub(super) local_problems: Vec<Problem>,
    /// Why the node may not serve its own data, if it is excluded or behind.
    pub(super) sync_problem: Option<Problem>,
    pub(super) is_disk_stalled: bool,
    /// Set while the node rejects audited requests: for each peer that serves its region, whether that peer does too.
    pub(super) audit_failures_of_peers: Option<Vec<bool>>,
    /// Whether admission control, which follows the verdict, still rejects requests.
    pub(super) is_rejecting_requests: bool,
    pub(super) region: RegionView,
}

/// A node's view of its region's in-sync set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionView {
    /// This node's replica ID, once it is known.
    pub local_replica: Option<ReplicaId>,
    /// Whether this node is outside every set that serves requests.
    pub is_excluded: bool,
    /// Whether this node is a member of a set that has a majority.
    pub has_majority: bool,
    /// The set's other members.
    pub in_sync_peers: BTreeSet<ReplicaId>,
    /// The region's other nodes that are not members.
    pub excluded_peers: BTreeSet<ReplicaId>,
}

/// Whether the node is ready, and what it does if it is not. The default has no problems.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub(super) problems: Vec<Problem>,
    /// The fault to report to the region. It decides the in-sync set, so it never depends on that set.
    pub local_fault: Option<NodeFault>,
    /// A stall is only reported. The region evicts the node if it can spare it, so a region whose disks are all
    /// busy keeps serving.
    pub is_disk_stalled: bool,
    /// Whether the node offers to own partitions. Like `local_fault`, it never depends on the in-sync set.
    pub may_own_partitions: bool,
    /// The in-sync set at the time of the verdict.
    pub region: RegionView,
}

impl Verdict {
    /// Returns whether clients should use this node.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.problems.is_empty()
    }

    /// Returns why the node is not ready, for operators.
    #[must_use]
    pub fn reasons(&self) -> Vec<String> {
        self.problems.iter().map(ToString::to_string).collect()
    }

    /// Returns whether the node admits requests. It may do so although it is not ready.
    #[must_use]
    pub fn accepts_requests(&self) -> bool {
        !self.problems.iter().any(Problem::rejects_requests)
    }

    /// Returns whether to close the connections of clients that fail over only when they reconnect. They stay
    /// if this node is still of some use and its region has no other.
    #[must_use]
    pub fn disconnects_clients(&self) -> bool {
        !self.accepts_requests() || (!self.is_ready() && !self.region.in_sync_peers.is_empty())
    }
}

/// Turns successive observations into verdicts.
#[derive(Default)]
pub(super) struct ReadinessEvaluator {
    /// The time of the previous verdict, if the node was ready then.
    ready_at: Option<Duration>,
    out_of_sync_since: Option<Duration>,
}

impl ReadinessEvaluator {
    pub(super) fn evaluate(&mut self, observation: Observation, now: Duration) -> Verdict {
        let mut problems = observation.local_problems;
        let local_fault = problems.iter().find_map(Problem::local_fault);
        let may_own_partitions = problems.is_empty();

        // The node still replicates and owns partitions. It sends its clients elsewhere only if at least half of the
        // region can take them, because their reads and logouts must not depend on the audit log.
        if let Some(peers) = observation.audit_failures_of_peers
            && 2 * peers.iter().filter(|has_failed| !**has_failed).count() > peers.len()
        {
            problems.push(Problem::AuditLogFailed);
        }

        self.out_of_sync_since =
            observation.sync_problem.as_ref().map(|_| self.out_of_sync_since.unwrap_or(now));
        let is_brief = self.out_of_sync_since.is_some_and(|since| now < since + OUT_OF_SYNC_GRACE_PERIOD);
        let is_tolerated = is_brief && self.ready_at.is_some_and(|at| now < at + FREEZE_DURATION_MIN);
        // A node that rejects requests anyway is expected to be out of sync.
        if !is_tolerated && !problems.iter().any(Problem::rejects_requests) {
            problems.extend(observation.sync_problem);
        }
        // No probe may succeed before a request would.
        if problems.is_empty() && observation.is_rejecting_requests {
            problems.push(Problem::Starting);
        }
        self.ready_at = problems.is_empty().then_some(now);
        Verdict {
            problems,
            local_fault,
            is_disk_stalled: observation.is_disk_stalled,
            may_own_partitions,
            region: observation.region,
        }
    }
}

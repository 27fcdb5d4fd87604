//! Observes the running node, and publishes its readiness verdict.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::security::NodeTls;
use sojourn_base::telemetry::Readiness;
use sojourn_membership::NodeState;
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::{ExcludedNode, InSyncState, InSyncStatus, NodeFault};
use sojourn_replication::Replication;
use sojourn_storage::engine::EngineError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::problem::Problem;
use super::verdict::{Observation, ReadinessEvaluator, RegionView, Verdict};
use crate::access::AccessControl;
use crate::audit::AuditLog;
use crate::coordinator::RequestCoordinator;

/// How often to check the conditions that send no notification, such as the certificate's expiry.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The only source of the node's readiness verdict.
pub struct ReadinessMonitor {
    coordinator: Arc<RequestCoordinator>,
    replication: Arc<Replication>,
    access_control: Arc<AccessControl>,
    tls: NodeTls,
    stopping: CancellationToken,
    /// The flag that `/readyz` reports. A task that copied the verdict could lag by seconds on a starved node.
    serving: Arc<Readiness>,
    evaluator: Mutex<ReadinessEvaluator>,
    verdicts: watch::Sender<Verdict>,
}

impl ReadinessMonitor {
    /// Starts to monitor a node. Once `stopping` is canceled, the node is never ready again.
    pub fn start(
        coordinator: Arc<RequestCoordinator>,
        replication: Arc<Replication>,
        access_control: Arc<AccessControl>,
        tls: NodeTls,
        stopping: CancellationToken,
        serving: Arc<Readiness>,
    ) -> Arc<Self> {
        let verdicts =
            watch::Sender::new(Verdict { problems: vec![Problem::Starting], ..Verdict::default() });
        let monitor = Arc::new(Self {
            coordinator,
            replication,
            access_control,
            tls,
            stopping,
            serving,
            evaluator: Mutex::default(),
            verdicts,
        });
        monitor.refresh();
        let task = Box::pin(monitor.clone().run());
        monitor.coordinator.env.spawn.spawn_worker("readiness.monitor", monitor.stopping.clone(), task);
        monitor
    }

    /// Returns a receiver of the latest verdict.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Verdict> {
        self.verdicts.subscribe()
    }

    /// Observes the node now, and publishes and returns the verdict.
    pub fn refresh(&self) -> Verdict {
        // Hold the lock throughout, so that an older observation cannot replace a newer one.
        let mut evaluator = self.evaluator.lock();
        let verdict = evaluator.evaluate(self.observe(), self.coordinator.env.clock.monotonic());
        if *self.verdicts.borrow() != verdict {
            self.serving.set(verdict.is_ready());
            let was_ready = self.verdicts.send_replace(verdict.clone()).is_ready();
            if verdict.is_ready() && !was_ready {
                sojourn_base::info!("this node is ready");
            } else if was_ready && !verdict.is_ready() && !self.stopping.is_cancelled() {
                sojourn_base::warn!(reasons = verdict.reasons().join("; "), "this node is no longer ready");
            }
        }
        verdict
    }

    async fn run(self: Arc<Self>) {
        let engine = &self.coordinator.engine;
        let mut membership = self.coordinator.router.membership_watch();
        let mut clock = engine.subscribe_to_clock_skew_checks();
        let mut connectivity = self.replication.watch_region_connectivity();
        let mut in_sync = self.replication.watch_in_sync_status();
        let mut admission = self.coordinator.readiness.watch();
        while !self.stopping.is_cancelled() {
            let is_caught_up = engine.monitor().is_caught_up();
            let is_writable = engine.monitor().check_writable().is_ok();
            self.refresh();
            tokio::select! {
                () = self.stopping.cancelled() => {}
                Ok(()) = membership.changed() => {}
                Ok(()) = clock.changed() => {}
                Ok(()) = connectivity.changed() => {}
                Ok(()) = in_sync.changed() => {}
                Ok(()) = admission.changed() => {}
                () = engine.monitor().wait_until_caught_up_or_behind(!is_caught_up) => {}
                () = engine.monitor().wait_for_failure(), if is_writable => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
        self.refresh();
    }

    fn observe(&self) -> Observation {
        let in_sync = self.replication.watch_in_sync_status().borrow().clone();
        let rebuilding = self.coordinator.engine.is_rebuilding().then_some(Problem::Rebuilding);
        let local_problems = [
            rebuilding,
            self.find_lifecycle_problem(),
            self.find_certificate_problem(),
            self.find_failed_component(),
        ];
        let region = region_view(&in_sync, self.coordinator.router.local_replica());
        Observation {
            local_problems: local_problems.into_iter().flatten().collect(),
            sync_problem: self.find_sync_problem(&in_sync).or_else(|| {
                (!self.access_control.has_cluster_rules()).then_some(Problem::MissingAccessRules)
            }),
            is_disk_stalled: self.coordinator.engine.monitor().is_disk_stalled(),
            is_rejecting_requests: !self.coordinator.readiness.is_ready(),
            audit_failures_of_peers: self.find_audit_failures_of_peers(&region),
            region,
        }
    }

    fn find_audit_failures_of_peers(&self, region: &RegionView) -> Option<Vec<bool>> {
        self.access_control.audit_log().is_some_and(AuditLog::rejects_requests).then(|| {
            let membership = self.coordinator.router.membership();
            let peers = region.in_sync_peers.iter().filter(|peer| membership.serves_traffic(**peer));
            let usages = peers.filter_map(|peer| self.replication.peer_resource_usage(*peer));
            usages.map(|usage| usage.rejects_audited_requests).collect()
        })
    }

    /// Returns the first unmet condition for serving as a member of the cluster.
    fn find_lifecycle_problem(&self) -> Option<Problem> {
        if self.stopping.is_cancelled() {
            return Some(Problem::ShuttingDown);
        }
        let me = self.coordinator.router.local_replica();
        let membership = self.coordinator.router.membership();
        if let Some((local, majority)) = membership.find_cluster_key_mismatch(me) {
            return Some(Problem::WrongClusterKey { local, majority });
        }
        if let Err(error) = self.coordinator.engine.trusted_wall_ms() {
            return Some(Problem::Clock(error));
        }
        let connectivity = self.replication.watch_region_connectivity().borrow().clone();
        if connectivity.is_awaited {
            let missing = connectivity.missing.iter().filter_map(|replica| membership.nodes.get(replica));
            let names: Vec<&str> = missing.map(|node| node.name.as_str()).collect();
            return Some(Problem::AwaitingRegion(names.join(", ")));
        }
        (!membership.serves_traffic(me)).then(|| match membership.nodes.get(&me).map(|node| node.state) {
            Some(NodeState::Draining) => Problem::Drained,
            _ => Problem::NotActive,
        })
    }

    /// Checks the certificate against the unverified clock. A node whose clock is far off rejects its peers'
    /// certificates, so it cannot compare clocks, and this is the only sign of the problem.
    fn find_certificate_problem(&self) -> Option<Problem> {
        let validity = self.tls.certificate_validity_ms();
        match self.coordinator.env.clock.wall_ms() {
            now_ms if now_ms < *validity.start() => Some(Problem::CertificateNotYetValid),
            now_ms if now_ms > *validity.end() => Some(Problem::CertificateExpired),
            _ => None,
        }
    }

    fn find_failed_component(&self) -> Option<Problem> {
        // A disk failure also stops the workers that write to the disk. Check it last, so that it is seen
        // whenever such a worker is.
        let worker = self.coordinator.env.spawn.failed_worker();
        match self.coordinator.engine.monitor().check_writable() {
            Err(EngineError::NotReady { detail }) => Some(Problem::DiskFailed(detail)),
            Err(error) => Some(Problem::DiskFailed(error.to_string())),
            Ok(()) => worker.map(Problem::WorkerStopped),
        }
    }

    fn find_sync_problem(&self, in_sync: &InSyncStatus) -> Option<Problem> {
        match in_sync.state() {
            // A failed disk closes the links, and serving alone would be no remedy.
            InSyncState::NoMajority if self.coordinator.engine.monitor().check_writable().is_err() => {
                Some(Problem::Excluded(NodeFault::Disk))
            }
            InSyncState::NoMajority => Some(Problem::NoMajority),
            InSyncState::Excluded | InSyncState::Unspecified => {
                let me = u32::from(self.coordinator.router.local_replica().0);
                let exclusion = in_sync.excluded.iter().find(|node| node.replica_id == me);
                Some(Problem::Excluded(exclusion.map(ExcludedNode::fault).unwrap_or_default()))
            }
            InSyncState::Member | InSyncState::ServingAsMinority => {
                (!self.coordinator.engine.monitor().is_caught_up()).then(|| {
                    match self.replication.missing_entry_count() {
                        0 => Problem::AwaitingPeers,
                        count => Problem::MissingWrites(count),
                    }
                })
            }
        }
    }
}

fn region_view(in_sync: &InSyncStatus, me: ReplicaId) -> RegionView {
    let to_peer = |id: u32| u16::try_from(id).ok().map(ReplicaId).filter(|replica| *replica != me);
    RegionView {
        local_replica: Some(me),
        is_excluded: !matches!(in_sync.state(), InSyncState::Member | InSyncState::ServingAsMinority),
        has_majority: in_sync.state() == InSyncState::Member,
        in_sync_peers: in_sync.member_replica_ids.iter().copied().filter_map(to_peer).collect(),
        excluded_peers: in_sync.excluded.iter().filter_map(|node| to_peer(node.replica_id)).collect(),
    }
}

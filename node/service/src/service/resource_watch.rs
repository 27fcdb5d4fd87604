//! Reports the disk and memory usage of this node and its region to the growth guard.

use std::sync::Arc;
use std::time::Duration;

use sojourn_membership::NodeState;
use sojourn_proto::replication::v1::ResourceUsage;
use sojourn_replication::Replication;

use crate::access::AccessControl;
use crate::admission::shortage::{Restriction, Shortage};
use crate::audit::AuditLog;
use crate::coordinator::RequestCoordinator;

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps the coordinator's guard up to date. Never returns.
pub(crate) async fn watch_resources(
    coordinator: Arc<RequestCoordinator>,
    replication: Arc<Replication>,
    access_control: Arc<AccessControl>,
) {
    let engine = &coordinator.engine;
    let region = coordinator.router.local_region();
    let disk_timeout = Duration::from_millis(engine.config().disk_timeout_ms);
    loop {
        let usage = ResourceUsage {
            disk_percent: engine.monitor().disk_percent(),
            memory_percent: engine.monitor().memory_percent(),
            rejects_audited_requests: access_control.audit_log().is_some_and(AuditLog::rejects_requests),
        };
        let node_count = coordinator
            .router
            .membership()
            .nodes
            .values()
            .filter(|it| it.state != NodeState::Removed)
            .count();
        let space = Shortage::of_space(&replication.exchange_resource_usage(usage), region, node_count);
        let mut is_full = space.as_ref().is_some_and(|it| it.restriction >= Restriction::OnlySmallUpdates);
        // A node of any region may be the one that expires a partition's sessions.
        engine.maintenance().hurry_sweeps(space.is_some());
        let mut stall = Shortage::of_stall(engine.monitor().log_write_age(), disk_timeout, region);
        if let Some(stall) = stall.as_mut().filter(|_| !engine.monitor().has_spare_log_buffer()) {
            // Writes would only wait, and block the reads behind them in a Redis pipeline.
            stall.restriction = Restriction::NoWrites;
            is_full = true;
        }
        replication.shed_remote_writes(is_full);
        // A full disk also stalls, so it must win a tie.
        let worst = stall.into_iter().chain(space).max_by_key(|shortage| shortage.restriction);
        if coordinator.growth.shortage() != worst {
            match &worst {
                Some(shortage) => sojourn_base::warn!(%shortage, "rejecting some writes"),
                None => sojourn_base::info!("accepting all writes again"),
            }
            *coordinator.growth.shortage.write() = worst;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

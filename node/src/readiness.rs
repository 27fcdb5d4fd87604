//! Background tasks that decide whether a node is ready to serve traffic, and whether it may own partitions.

use std::sync::Arc;

use sojourn_base::env::Environment;
use sojourn_base::telemetry::Readiness;
use sojourn_membership::MembershipWatch;
use sojourn_model::session::ReplicaId;
use sojourn_replication::{RegionConnectivity, Replication};
use sojourn_storage::engine::{ClockSkewCheckResult, ClockState, Engine};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Spawns the task that keeps `readiness` up to date.
///
/// A node is ready while its membership state allows it to serve requests, its clock is usable, and it has
/// the same cluster key as its peers. After startup, the node also waits to reconnect to most nodes in its
/// region, if they are reachable. Losing those connections later does not affect readiness.
pub(crate) fn spawn_readiness_task(
    local_id: ReplicaId,
    mut membership: MembershipWatch,
    (mut clock, mut connectivity): (
        watch::Receiver<ClockSkewCheckResult>,
        watch::Receiver<RegionConnectivity>,
    ),
    readiness: &Arc<Readiness>,
    stopping: &CancellationToken,
    env: &Environment,
) {
    let readiness = readiness.clone();
    let stopping = stopping.clone();
    let task = async move {
        loop {
            let current = membership.borrow_and_update().clone();
            let is_waiting_for_region = connectivity.borrow_and_update().is_awaited;
            let may_serve = current.serves_traffic(local_id)
                && current.find_cluster_key_mismatch(local_id).is_none()
                && !is_waiting_for_region;
            let clock_state = clock.borrow_and_update().state;
            let is_clock_usable = !matches!(clock_state, ClockState::Off | ClockState::Waiting);
            readiness.set(may_serve && is_clock_usable && !stopping.is_cancelled());
            tokio::select! {
                () = stopping.cancelled() => break,
                changed = membership.changed() => if changed.is_err() { break },
                changed = clock.changed() => if changed.is_err() { break },
                changed = connectivity.changed() => if changed.is_err() { break },
            }
        }
        readiness.set(false);
    };
    env.spawn.spawn("run.readiness", Box::pin(task));
}

/// Spawns a task that reports this node's health to the replication layer. Healthy means ready, with a
/// writable disk. Only a healthy node may be chosen to commit Redis writes.
pub(crate) fn start_sending_health_to_replication(
    readiness: &Readiness,
    engine: Arc<Engine>,
    replication: Arc<Replication>,
    stopping: &CancellationToken,
    env: &Environment,
) {
    let mut is_ready = readiness.watch();
    let stopping = stopping.clone();
    let task = async move {
        while !stopping.is_cancelled() {
            let is_healthy = engine.check_writable().is_ok();
            replication.set_serving_requests(*is_ready.borrow_and_update() && is_healthy);
            tokio::select! {
                () = stopping.cancelled() => {}
                () = engine.wait_for_failure(), if is_healthy => {}
                changed = is_ready.changed() => if changed.is_err() { break },
            }
        }
        replication.set_serving_requests(false);
    };
    env.spawn.spawn("run.serving", Box::pin(task));
}

//! Background tasks that decide whether a node is ready to serve traffic, and whether it may own partitions.

use std::sync::Arc;

use sojourn_base::env::Environment;
use sojourn_base::telemetry::Readiness;
use sojourn_membership::MembershipWatch;
use sojourn_model::session::ReplicaId;
use sojourn_replication::{Company, Replication};
use sojourn_storage::engine::{ClockState, ClockVerdict, Engine};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Spawns the task that keeps `readiness` up to date.
///
/// A node is ready while the membership lets it serve requests, its clock has been checked against its peers,
/// and it has the same cluster key as they do. After a start, it first reconnects to most nodes in its
/// region, if they are reachable. Losing those links later does not affect readiness.
pub(crate) fn follow_readiness(
    own: ReplicaId,
    mut membership: MembershipWatch,
    (mut clock, mut company): (watch::Receiver<ClockVerdict>, watch::Receiver<Company>),
    readiness: &Arc<Readiness>,
    stopping: &CancellationToken,
    env: &Environment,
) {
    let (readiness, stopping) = (readiness.clone(), stopping.clone());
    let follow = async move {
        loop {
            let now = membership.borrow_and_update().clone();
            let is_awaited = company.borrow_and_update().is_awaited;
            let takes_calls = now.takes_calls(own) && now.foreign_key(own).is_none() && !is_awaited;
            let clock_state = clock.borrow_and_update().state;
            let is_clock_usable = !matches!(clock_state, ClockState::Off | ClockState::Waiting);
            readiness.set(takes_calls && is_clock_usable && !stopping.is_cancelled());
            tokio::select! {
                () = stopping.cancelled() => break,
                changed = membership.changed() => if changed.is_err() { break },
                changed = clock.changed() => if changed.is_err() { break },
                changed = company.changed() => if changed.is_err() { break },
            }
        }
        readiness.set(false);
    };
    env.spawn.spawn("run.readiness", Box::pin(follow));
}

/// Spawns the task that lets this node own partitions only while it is ready and its disk is writable.
pub(crate) fn follow_serving(
    readiness: &Readiness,
    engine: Arc<Engine>,
    replication: Arc<Replication>,
    stopping: &CancellationToken,
    env: &Environment,
) {
    let mut is_ready = readiness.watch();
    let stopping = stopping.clone();
    let follow = async move {
        while !stopping.is_cancelled() {
            let is_healthy = engine.health().is_ok();
            replication.set_serving(*is_ready.borrow_and_update() && is_healthy);
            tokio::select! {
                () = stopping.cancelled() => {}
                () = engine.failed(), if is_healthy => {}
                changed = is_ready.changed() => if changed.is_err() { break },
            }
        }
        replication.set_serving(false);
    };
    env.spawn.spawn("run.serving", Box::pin(follow));
}

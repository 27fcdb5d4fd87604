//! Handles a disk rollback, which the node detects when its peers show that it started from an old disk
//! snapshot.

use sojourn_membership::MembershipHandle;
use sojourn_storage::engine::{Engine, RollbackAction};

use crate::run_error::RunError;

/// Waits for the storage engine to detect that this node was started from an old disk snapshot. Then records
/// that on disk, and keeps the node out of Raft elections until it has caught up. Returns only if the node
/// must stop or restart.
pub(crate) async fn watch_for_disk_rollback(engine: &Engine, members: &MembershipHandle) -> RunError {
    let mut rollbacks = engine.maintenance().subscribe_disk_rollbacks();
    loop {
        let detected = *rollbacks.borrow_and_update();
        if let Some(rollback) = detected {
            tracing::warn!(
                ?rollback,
                "this node started from an old snapshot of its disk; writes that existed only on the newer \
                 disk are lost"
            );
            // The Raft log was rolled back too, so this node must stay out of elections until it has the
            // committed entries again.
            members.avoid_elections_until_caught_up();
            if let Err(error) = engine.maintenance().record_start_from_old_snapshot(rollback).await {
                return error.into();
            }
            if rollback != RollbackAction::CatchUpFromPeers {
                return RunError::RestartAfterDiskRollback;
            }
        }
        if rollbacks.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

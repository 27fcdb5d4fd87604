//! Handles a disk rollback, which the node detects when its peers show that it started from an old disk
//! snapshot.

use sojourn_membership::Members;
use sojourn_storage::engine::{Engine, Rollback};

use crate::run::RunError;

/// Handles each disk rollback that the engine detects. Returns only if the node must stop or restart.
pub(crate) async fn watch(engine: &Engine, members: &Members) -> RunError {
    let mut rollbacks = engine.rollbacks();
    loop {
        let found = *rollbacks.borrow_and_update();
        if let Some(rollback) = found {
            tracing::warn!(
                ?rollback,
                "this node started from an old snapshot of its disk; writes that existed only on the newer \
                 disk are lost"
            );
            // The Raft log was rolled back too, so this node must stay out of elections until it has the
            // committed entries again.
            members.abstain_until_caught_up();
            if let Err(error) = engine.store_rollback(rollback).await {
                return error.into();
            }
            if rollback != Rollback::CatchUp {
                return RunError::Restart;
            }
        }
        if rollbacks.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

//! Chooses and waits for the point at which a node process is killed.

use sojourn_node::env::{Rng, StdRng};
use tokio::sync::watch;

use super::process::NodeProcess;
use crate::support::nodes::WAIT_TIMEOUT;

/// The number of acknowledged writes after which the test stops waiting for a compaction.
const COMPACTION_WRITES_MAX: u64 = 200;

/// The point at which a process is killed. It is defined by observable events instead of by elapsed time.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KillPoint {
    /// During startup, after `lines` log lines or as soon as the node is up.
    Starting { lines: usize },
    /// After `writes` writes have been acknowledged.
    Writing { writes: u64 },
    /// At the start of a checkpoint, after `skipped` earlier checkpoints.
    Checkpointing { skipped: usize },
    /// After a compaction has started and `writes` more writes have been acknowledged. If no compaction
    /// starts, after [`COMPACTION_WRITES_MAX`] writes.
    Compacting { writes: u64 },
}

impl KillPoint {
    pub(crate) fn random(rng: &mut StdRng) -> Self {
        match rng.random_range(0..8) {
            0 => Self::Starting { lines: rng.random_range(0..12) },
            1..4 => Self::Writing { writes: rng.random_range(1..60) },
            4..6 => Self::Checkpointing { skipped: rng.random_range(0..6) },
            _ => Self::Compacting { writes: rng.random_range(0..10) },
        }
    }

    /// Waits until a running process reaches this kill point. `written` counts the acknowledged writes.
    pub(crate) async fn wait_until_reached(
        self,
        process: &mut NodeProcess,
        written: &mut watch::Receiver<u64>,
    ) {
        let initial = process.log_events();
        match self {
            Self::Starting { .. } => {}
            Self::Writing { writes } => wait_for_writes(written, writes).await,
            Self::Checkpointing { skipped } => {
                let checkpoint_threshold = initial.checkpoints + skipped;
                process
                    .wait_for_log("in a checkpoint", |events| events.checkpoints > checkpoint_threshold)
                    .await;
            }
            Self::Compacting { writes } => {
                let began = tokio::select! {
                    () = process.wait_for_log("in a compaction", |events| events.compactions > initial.compactions) => true,
                    () = wait_for_writes(written, COMPACTION_WRITES_MAX) => false,
                };
                if began {
                    let target_count = *written.borrow() + writes;
                    wait_for_writes(written, target_count).await;
                }
            }
        }
    }
}

async fn wait_for_writes(written: &mut watch::Receiver<u64>, writes: u64) {
    let waited = tokio::time::timeout(WAIT_TIMEOUT, written.wait_for(|written| *written >= writes)).await;
    waited.expect("timed out waiting for writes").expect("the writers must still be running");
}

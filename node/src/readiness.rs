//! Applies the readiness verdict to admission control and to replication.

use std::sync::Arc;

use sojourn_base::telemetry::Readiness;
use sojourn_replication::Replication;
use sojourn_service::internal::readiness::Verdict;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Applies each verdict until `stopping` is canceled.
pub(crate) async fn apply_verdicts(
    mut verdicts: watch::Receiver<Verdict>,
    accepts_requests: Arc<Readiness>,
    replication: Arc<Replication>,
    stopping: CancellationToken,
) {
    while !stopping.is_cancelled() {
        let verdict = verdicts.borrow_and_update().clone();
        accepts_requests.set(verdict.accepts_requests() && !stopping.is_cancelled());
        replication.set_local_fault(verdict.local_fault);
        replication.set_disk_stalled(verdict.is_disk_stalled);
        replication.set_serving_requests(verdict.may_own_partitions);
        tokio::select! {
            () = stopping.cancelled() => {}
            changed = verdicts.changed() => if changed.is_err() { break },
        }
    }
    accepts_requests.set(false);
    replication.set_serving_requests(false);
}

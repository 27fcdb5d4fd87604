//! Applies the cluster record to the engine and to replication.

use std::sync::Arc;

use sojourn_membership::internal::{ClusterRecord, MinorityPolicy};
use sojourn_replication::Replication;
use sojourn_storage::engine::Engine;
use tokio::sync::watch;

/// Applies the current record before it returns. The future applies later ones.
pub(crate) fn apply(
    mut records: watch::Receiver<ClusterRecord>,
    configured_minority: Option<MinorityPolicy>,
    engine: Arc<Engine>,
    replication: Arc<Replication>,
) -> impl Future<Output = ()> {
    let apply_one = move |record: ClusterRecord| {
        replication
            .set_minority_may_serve(record.effective_minority(configured_minority) == MinorityPolicy::Serve);
        replication.require_data_format(record.cluster_format);
        if record.is_finalized() {
            engine.mark_upgrade_finalized();
        }
    };
    apply_one(*records.borrow_and_update());
    async move {
        while records.changed().await.is_ok() {
            apply_one(*records.borrow_and_update());
        }
    }
}

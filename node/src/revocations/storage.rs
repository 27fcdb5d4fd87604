//! Keeps a copy of the revocations on disk, so that they apply to a restarted node's first connection.

use std::sync::Arc;

use prost::Message;
use sojourn_base::env::Spawn;
use sojourn_base::internal::{CertificateRegistry, RevocationSet};
use sojourn_proto::replication::v1::GetRevocationsResponse;
use sojourn_storage::internal::{read_revoked_certificates, save_revoked_certificates};
use sojourn_storage::store::{Store, StoreError};
use tokio::sync::watch;

/// Applies the saved revocations, and returns a receiver of later ones.
pub(crate) fn load(
    store: &dyn Store,
    registry: &CertificateRegistry,
) -> Result<watch::Receiver<RevocationSet>, StoreError> {
    let saved = GetRevocationsResponse::decode(&read_revoked_certificates(store)?[..]).map_err(|error| {
        StoreError::Corrupt { place: "the revoked certificates".to_owned(), detail: error.to_string() }
    })?;
    registry.revoke(saved.revocations);
    Ok(registry.watch())
}

/// Saves the revocations whenever they change.
pub(crate) async fn save_changes(
    mut changes: watch::Receiver<RevocationSet>,
    store: Arc<dyn Store>,
    spawn: Arc<dyn Spawn>,
) {
    while changes.changed().await.is_ok() {
        let encoded =
            GetRevocationsResponse { revocations: changes.borrow_and_update().to_vec() }.encode_to_vec();
        let store = store.clone();
        // A store that has failed stays so until a restart, after which the rules or a peer supply the revocations again.
        if let Some(Err(error)) =
            spawn.run_blocking(move || save_revoked_certificates(&*store, encoded)).await
        {
            tracing::error!(%error, "cannot save the revoked certificates");
        }
    }
}

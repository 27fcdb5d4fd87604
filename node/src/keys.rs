//! Gives each part of the node its keys: at startup, and when a rotation changes the key files.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_base::internal::{IndexKeyCipher, KeyKind};
use sojourn_base::security::KeyFingerprint;
use sojourn_config::internal::{NodeKeys, Settings};
use sojourn_grpc::internal::KeyUsers;
use sojourn_membership::{MembershipError, MembershipHandle};
use sojourn_model::tokens::TokenIssuer;
use sojourn_service::access::AccessControl;
use sojourn_service::service::SessionRequestService;
use sojourn_storage::store::keys::{ClusterKeyFingerprint, StoreMetadataValue};
use sojourn_storage::store::{EncryptedStore, Store};
use tower::BoxError;

use crate::run_error::RunError;

/// Wraps a database in a store that encrypts it with the node's keys.
///
/// # Errors
/// The keys do not fit the database, or the disk fails.
pub fn encrypt_store(
    database: Arc<dyn Store>,
    keys: &NodeKeys,
    config: &Settings,
    env: &Environment,
) -> Result<Arc<dyn Store>, RunError> {
    let ours = keys.cluster.first_key().fingerprint();
    let stored = ClusterKeyFingerprint::get(&*database)?;
    // Opening can wrap the data keys. With another cluster's key, that would replace them with wrong ones.
    if let Some(on_disk) = stored.and_then(|it| KeyFingerprint::from_bytes(&it.0)).filter(|it| *it != ours) {
        let key_file = config.keys.cluster_key_file.display().to_string();
        return Err(MembershipError::OtherKeyOnDisk { on_disk, ours, key_file }.into());
    }
    Ok(Arc::new(EncryptedStore::open_with_keys(database, &keys.store_keys(), &env.rng)?))
}

pub(crate) fn build_token_issuer(keys: &NodeKeys, config: &Settings) -> TokenIssuer {
    TokenIssuer::new(keys.signing_secrets(), &config.node.cluster_id, config.api.token_algorithm)
        .with_issuer(&config.api.token_issuer)
}

/// Makes the service hash session IDs with the cluster's index keys, from the moment that the upgrade is finalized. Until
/// then it uses the configured ID keys, like the previous release.
///
/// Applies the current keys before it returns. The future applies later ones.
pub(crate) fn follow_index_keys(
    membership: &MembershipHandle,
    cipher: IndexKeyCipher,
    service: Arc<SessionRequestService>,
) -> impl Future<Output = ()> + use<> {
    let mut record = membership.watch_cluster_record();
    let mut index_keys = membership.watch_index_keys();
    let apply = move |is_finalized: bool, keys: &[String]| {
        if is_finalized && !sojourn_model::injected_bug!(IndexKeyFollowsTheFile) {
            service.set_index_secrets(&keys.iter().filter_map(|key| cipher.unwrap(key)).collect::<Vec<_>>());
        }
    };
    apply(record.borrow_and_update().is_finalized(), &index_keys.borrow_and_update());
    async move {
        // Every change of the index keys also notifies the receivers of the record.
        while record.changed().await.is_ok() {
            let is_finalized = record.borrow_and_update().is_finalized();
            apply(is_finalized, &index_keys.borrow());
        }
    }
}

/// Applies changed key files to a running node.
pub(crate) struct KeyReloader {
    pub(crate) loaded: Mutex<NodeKeys>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) users: KeyUsers,
    pub(crate) access_control: Arc<AccessControl>,
    /// The revision that joining nodes must have.
    pub(crate) revision: Arc<AtomicU64>,
}

impl KeyReloader {
    /// Returns the new keys if they have changed. Blocks on disk I/O.
    pub(crate) fn reload(&self, config: &Settings, env: &Environment) -> Result<Option<NodeKeys>, BoxError> {
        let loaded = self.loaded.lock().clone();
        let Some(keys) = loaded.reload(&config.keys)? else { return Ok(None) };
        // The disk comes first and the status last, because the next step may remove a key once all nodes report this one.
        self.store.rotate_keys(&keys.store_keys(), &env.rng)?;
        self.revision.store(keys.cluster.revision(), Ordering::Relaxed);
        self.access_control.set_audit_key(keys.cluster.active_key().audit_key());
        let signing_key =
            |keys: &NodeKeys| keys.cluster.accepted_entries(KeyKind::Signing).next()?.fingerprint();
        self.users.replace_token_issuer(
            build_token_issuer(&keys, config),
            signing_key(&keys) != signing_key(&loaded),
        );
        self.users.apply(&keys);
        tracing::info!(
            revision = keys.cluster.revision(),
            cluster_key = %keys.cluster.active_key().fingerprint(),
            "reloaded the key files"
        );
        *self.loaded.lock() = keys.clone();
        Ok(Some(keys))
    }
}

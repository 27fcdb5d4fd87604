//! Switches the request service to rotated keys while it runs.

use std::sync::Arc;

use sojourn_base::internal::{KeyFile, KeyKind};
use sojourn_base::security::ClusterKey;

use super::SessionRequestService;

impl SessionRequestService {
    /// Unstable. Replaces the secrets that hash session IDs. The first one hashes new IDs.
    #[doc(hidden)]
    pub fn set_index_secrets(&self, secrets: &[[u8; 32]]) {
        self.index_secrets.replace(secrets);
    }

    /// Unstable. Uses the cluster keys in `file` for forwarded session IDs and for exports.
    #[doc(hidden)]
    pub fn set_cluster_keys(&self, file: &KeyFile) {
        let accepted = file.accepted_entries(KeyKind::Cluster).filter_map(|entry| entry.key.as_deref());
        self.id_cipher.replace_keys(accepted.map(ClusterKey::session_id_hash_secret));
        // Retired keys still verify the backups from their time.
        let keys = std::iter::once(file.active_key()).chain(file.keys().rev());
        self.export_secrets.store(Arc::new(keys.map(ClusterKey::session_id_hash_secret).collect()));
    }
}

//! Passes rotated keys to the API, and describes them for the node's status without any secret.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use sojourn_base::internal::{IndexKeyCipher, KeyFile, KeyKind};
use sojourn_base::security::SessionIdKeys;
use sojourn_config::KeyFiles;
use sojourn_config::internal::NodeKeys;
use sojourn_membership::MembershipHandle;
use sojourn_model::tokens::TokenIssuer;
use sojourn_proto::cluster::v1 as pb;
use sojourn_service::service::SessionRequestService;
use sojourn_service::service::tokens::AccessTokenService;

/// The parts of the API that use the node's keys.
pub struct KeyUsers {
    pub(super) service: Arc<SessionRequestService>,
    pub(super) reporter: Arc<KeyReporter>,
}

impl KeyUsers {
    /// Switches to the signing keys of `issuer`.
    pub fn replace_token_issuer(&self, issuer: TokenIssuer, signs_with_another_key: bool) {
        self.reporter.tokens.replace_issuer(issuer, signs_with_another_key);
    }

    /// Switches to the cluster keys in `keys`, and reports that all of `keys` are in use.
    pub fn apply(&self, keys: &NodeKeys) {
        self.service.set_cluster_keys(&keys.cluster);
        self.reporter.set_loaded(keys);
    }
}

pub(super) struct KeyReporter {
    pub(super) disk_key_kind: pb::DiskKey,
    pub(super) id_key_fingerprints: Vec<String>,
    loaded: Mutex<Option<pb::KeyStatus>>,
    tokens: AccessTokenService,
}

impl KeyReporter {
    pub(super) fn new(files: &KeyFiles, id_keys: &SessionIdKeys, tokens: AccessTokenService) -> Self {
        let is_set = |file: &Path| !file.as_os_str().is_empty();
        let disk_key_kind = match (is_set(&files.disk_key_file), is_set(&files.previous_disk_key_file)) {
            (false, _) => pb::DiskKey::Cluster,
            (true, false) => pb::DiskKey::Own,
            (true, true) => pb::DiskKey::OwnAndPrevious,
        };
        Self { disk_key_kind, id_key_fingerprints: id_keys.fingerprints(), loaded: Mutex::default(), tokens }
    }

    fn set_loaded(&self, keys: &NodeKeys) {
        *self.loaded.lock() = Some(pb::KeyStatus {
            revision: keys.cluster.revision(),
            cluster_keys: describe_keys(&keys.cluster, KeyKind::Cluster),
            signing_keys: describe_keys(&keys.cluster, KeyKind::Signing),
            disk_keys: keys.disk.iter().flat_map(|file| describe_keys(file, KeyKind::Disk)).collect(),
            accepts_tokens_of_first_cluster_key: keys.accepts_tokens_of_first_cluster_key(),
            ..pb::KeyStatus::default()
        });
    }

    pub(super) fn status(&self, membership: &MembershipHandle) -> Option<pb::KeyStatus> {
        let mut status = self.loaded.lock().clone()?;
        if membership.watch_cluster_record().borrow().is_finalized() {
            let keys = membership.watch_index_keys();
            status.index_keys =
                keys.borrow().iter().map(|it| IndexKeyCipher::fingerprint_of(it).to_owned()).collect();
        }
        status.previous_signing_key_needed_ms = self.tokens.previous_key_needed_ms();
        Some(status)
    }
}

/// Returns the keys of one kind as a node's status lists them.
#[must_use]
pub fn describe_keys(file: &KeyFile, kind: KeyKind) -> Vec<pb::KeyInfo> {
    let keys = file.entries(kind).iter().map(|entry| pb::KeyInfo {
        fingerprint: entry.fingerprint().map(String::from).unwrap_or_default(),
        state: entry.state.as_str().to_owned(),
    });
    keys.collect()
}

//! Records in an export which keys it needs, and ensures that the importing cluster has them.

use bytes::Bytes;
use sojourn_base::internal::IndexKeyCipher;
use sojourn_base::status::{Failure, Reason};
use sojourn_membership::internal::AddIndexKeysError;
use sojourn_proto::export::v1 as pb;

use super::RecordExportService;
use super::tag::RecordAuthenticator;

/// How an export's index keys compare with the one that hashes this cluster's new sessions.
pub(super) enum IndexKeyMatch {
    Same,
    Other,
    /// An earlier release has written the export.
    Unknown,
}

impl RecordExportService {
    pub(super) fn keys_for_export(&self) -> (RecordAuthenticator, Option<pb::ExportKeys>) {
        let authenticator = self.authenticator();
        let keys = authenticator.key_fingerprints().next().map(|fingerprint| pb::ExportKeys {
            active_key_fingerprint: Bytes::copy_from_slice(&fingerprint),
            index_keys: self.membership.index_keys_in_use(),
        });
        (authenticator, keys)
    }

    /// Rejects records that this cluster could not verify, and adds the index keys without which it would not find them.
    pub(super) async fn keys_for_import(
        &self,
        request: &pb::ImportRequest,
    ) -> Result<(RecordAuthenticator, IndexKeyMatch), Failure> {
        let foreign = |message: &str| Failure::new(Reason::ForeignClusterKey, message.to_owned());
        let authenticator = self.authenticator();
        if request.fingerprint[..] != authenticator.cluster_key_fingerprint {
            return Err(foreign(
                "the records were exported from a cluster with a different cluster key, so this cluster could not \
                 look them up by session ID",
            ));
        }
        let Some(keys) = &request.keys else { return Ok((authenticator, IndexKeyMatch::Unknown)) };
        if authenticator.key_fingerprints().all(|known| keys.active_key_fingerprint[..] != known) {
            return Err(foreign(
                "the records were exported after a rotation of the cluster key that this cluster lacks; install the \
                 latest keys.cluster_key_file",
            ));
        }
        let cipher = IndexKeyCipher::new(&self.first_key_secret);
        let mut missing = Vec::new();
        let mut key_match =
            if keys.index_keys.is_empty() { IndexKeyMatch::Unknown } else { IndexKeyMatch::Same };
        for key in &keys.index_keys {
            let secret = cipher
                .unwrap(key)
                .ok_or_else(|| Failure::invalid_field("keys", "the value from the export"))?;
            let own_secrets = self.service.index_secrets.load();
            if secret != own_secrets.current {
                key_match = IndexKeyMatch::Other;
            }
            if own_secrets.iter().all(|known| *known != secret) {
                missing.push(key.clone());
            }
        }
        if !missing.is_empty() {
            self.membership.add_index_keys(&missing).await.map_err(|error| match error {
                AddIndexKeysError::Disk(error) => sojourn_storage::engine::EngineError::from(error).into(),
                error => foreign(&error.to_string()),
            })?;
        }
        Ok((authenticator, key_match))
    }

    fn authenticator(&self) -> RecordAuthenticator {
        RecordAuthenticator::new(&self.first_key_secret, &self.service.export_secrets.load())
    }
}

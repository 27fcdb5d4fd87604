//! Maps a session ID to the key of its record.
//!
//! The secret that hashes session IDs can be rotated, and a session keeps the key that it was created with.
//! While there are several secrets, the record is therefore searched for under each secret's key. All of
//! these keys map to the same partition.

use sojourn_base::status::Failure;
use sojourn_model::session::{Key, SecretHash};
use sojourn_model::step::StepError;
use sojourn_storage::engine::EngineError;

use super::ids::{self, ParsedSessionId};
use super::{Permit, Service};
use crate::coordinator::{SessionTarget, check_namespace};

/// The secrets with which [`Key::derive`] hashes session IDs.
#[derive(Clone)]
pub(super) struct IdHashSecrets {
    /// The secret that hashes the IDs of new sessions.
    pub(super) current_secret: [u8; 32],
    /// The secrets that are used only to find existing sessions, such as the previous secret after a key
    /// rotation.
    pub(super) alternate_secrets: Vec<[u8; 32]>,
}

impl IdHashSecrets {
    pub(super) fn new((current_secret, alternate_secrets): ([u8; 32], Vec<[u8; 32]>)) -> Self {
        Self { current_secret, alternate_secrets }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8; 32]> {
        std::iter::once(&self.current_secret).chain(&self.alternate_secrets)
    }

    /// Returns the secret from which `key` was derived, or the current secret if none matches.
    pub(super) fn secret_for_key(&self, key: &Key, namespace: &str, original_id: &str) -> &[u8; 32] {
        self.iter()
            .find(|secret| Key::derive(secret, namespace, original_id) == *key)
            .unwrap_or(&self.current_secret)
    }
}

impl Service {
    /// Validates a namespace and a session ID, and hashes them to find the session's key and partition.
    ///
    /// While the hash secret is being rotated, each secret gives a different key. This returns the first key
    /// whose record is in memory, or else the current secret's key. [`Self::resolve_target_checking_disk`]
    /// also searches the disk.
    pub(super) fn resolve_target(&self, namespace: &str, id: &str) -> Result<SessionTarget, Failure> {
        check_namespace(namespace)?;
        let id = ids::parse_session_id(id)?;
        let current = self.derive_target_with_secret(&self.id_secrets.current_secret, namespace, id);
        if self.id_secrets.alternate_secrets.is_empty() || self.is_record_in_memory(&current) {
            return Ok(current);
        }
        let mut others = self
            .id_secrets
            .alternate_secrets
            .iter()
            .map(|secret| self.derive_target_with_secret(secret, namespace, id));
        Ok(others.find(|other| self.is_record_in_memory(other)).unwrap_or(current))
    }

    /// Maps a session ID to its key and partition if the request can be served on this node without waiting.
    /// Returns `None` if the ID is invalid, if this node cannot serve the session now, or if a disk read is
    /// needed to find out which of several secrets hashed the ID.
    pub(super) fn resolve_target_for_fast_path(&self, namespace: &str, id: &str) -> Option<SessionTarget> {
        let target = self.resolve_target(namespace, id).ok()?;
        let is_secret_known =
            self.id_secrets.alternate_secrets.is_empty() || self.is_record_in_memory(&target);
        let is_served = self.coordinator.router.serves_partition(target.partition)
            && self.coordinator.engine.is_caught_up();
        (is_secret_known && is_served).then_some(target)
    }

    /// Maps a session ID to its storage key and partition. The key is a keyed hash of the ID. If several hash
    /// secrets are configured, this method may read the disk to find out which of the possible keys has a
    /// record.
    pub(super) async fn resolve_target_checking_disk(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<SessionTarget, Failure> {
        let found = self.resolve_target(namespace, id)?;
        if self.id_secrets.alternate_secrets.is_empty() || self.is_record_in_memory(&found) {
            return Ok(found);
        }
        for target in self.derive_target_per_id_hash_secret(namespace, id)? {
            match self.coordinator.engine.read(target.key).await {
                Ok(None) => {}
                // A record that the disk has lost still counts, because other replicas have it.
                Ok(Some(_)) | Err(EngineError::Refused(StepError::Partial)) => return Ok(target),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(found)
    }

    /// Hashes a session ID with each configured secret, and returns the resulting session keys and
    /// partitions.
    fn derive_target_per_id_hash_secret(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Vec<SessionTarget>, Failure> {
        check_namespace(namespace)?;
        let id = ids::parse_session_id(id)?;
        Ok(self
            .id_secrets
            .iter()
            .map(|secret| self.derive_target_with_secret(secret, namespace, id))
            .collect())
    }

    /// Maps the ID of a new session to its key and partition, using the current hash secret.
    pub(super) fn derive_target_for_new_session(&self, namespace: &str, original_id: &str) -> SessionTarget {
        self.derive_target_with_secret(
            &self.id_secrets.current_secret,
            namespace,
            ParsedSessionId { original_id, rotation_secret: None },
        )
    }

    /// Returns the storage keys that the session with this ID may have, with the most likely first.
    ///
    /// A key is a keyed hash of the ID. The hash secret can be rotated, so each configured secret gives one
    /// candidate. If the current secret's key has a record in memory, only that key is returned.
    pub(super) async fn list_targets_to_try(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Vec<SessionTarget>, Failure> {
        let target = self.resolve_target(namespace, id)?;
        if self.id_secrets.alternate_secrets.is_empty() || self.is_record_in_memory(&target) {
            return Ok(vec![target]);
        }
        self.list_targets_existing_record_first(namespace, id).await
    }

    /// Returns the storage keys that the session with this ID may have, in the namespace that `permit`
    /// authorizes.
    ///
    /// A key is a keyed hash of the ID. The hash secret can be rotated, so each configured secret gives one
    /// candidate. A key that has a record on this node comes first.
    pub async fn list_possible_targets_for_id(
        &self,
        permit: &Permit<'_>,
        id: &str,
    ) -> Result<Vec<SessionTarget>, Failure> {
        self.list_targets_existing_record_first(permit.namespace(), id).await
    }

    async fn list_targets_existing_record_first(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Vec<SessionTarget>, Failure> {
        let stored = self.resolve_target_checking_disk(namespace, id).await?;
        let others = self
            .derive_target_per_id_hash_secret(namespace, id)?
            .into_iter()
            .filter(|other| *other != stored);
        Ok(std::iter::once(stored).chain(others).collect())
    }

    fn derive_target_with_secret(
        &self,
        secret: &[u8; 32],
        namespace: &str,
        id: ParsedSessionId<'_>,
    ) -> SessionTarget {
        let key = Key::derive(secret, namespace, id.original_id);
        let hash_rotation_secret = |shown| SecretHash::derive(secret, namespace, id.original_id, &shown);
        let shown = id.rotation_secret.map_or(SecretHash::ORIGINAL_ID, hash_rotation_secret);
        SessionTarget { key, partition: key.partition(self.coordinator.partition_count), shown }
    }

    fn is_record_in_memory(&self, target: &SessionTarget) -> bool {
        matches!(self.coordinator.engine.try_read_encoded_state(target.key), Some(Some(_)))
    }
}

//! Maps a session ID to the key of its record.
//!
//! The secret that hashes session IDs can be rotated, and a session keeps the key that it was created with.
//! While there are several secrets, the record is therefore searched for under each secret's key. All of
//! these keys map to the same partition.

use sojourn_base::status::Failure;
use sojourn_model::session::{Key, SessionIdSecretHash};
use sojourn_model::step::SessionCommandError;
use sojourn_storage::engine::EngineError;

use super::ids::{self, ParsedSessionId};
use super::{RequestPermit, SessionRequestService};
use crate::coordinator::{RequestedSession, check_namespace};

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

impl SessionRequestService {
    /// Validates a namespace and a session ID, and hashes them to find the session's key and partition.
    ///
    /// While the hash secret is being rotated, each secret gives a different key. This returns the first key
    /// whose record is in memory, or else the current secret's key. [`Self::locate_session_checking_disk`]
    /// also searches the disk.
    pub(super) fn locate_session(&self, namespace: &str, id: &str) -> Result<RequestedSession, Failure> {
        check_namespace(namespace)?;
        let id = ids::parse_session_id(id)?;
        let current =
            self.hash_session_id_with_secret(&self.session_id_hash_secrets.current_secret, namespace, id);
        if self.session_id_hash_secrets.alternate_secrets.is_empty() || self.is_record_in_memory(&current) {
            return Ok(current);
        }
        let mut others = self
            .session_id_hash_secrets
            .alternate_secrets
            .iter()
            .map(|secret| self.hash_session_id_with_secret(secret, namespace, id));
        Ok(others.find(|other| self.is_record_in_memory(other)).unwrap_or(current))
    }

    /// Maps a session ID to its key and partition if the request can be served on this node without waiting.
    /// Returns `None` if the ID is invalid, if this node cannot serve the session now, or if a disk read is
    /// needed to find out which of several secrets hashed the ID.
    pub(super) fn try_locate_session_without_waiting(
        &self,
        namespace: &str,
        id: &str,
    ) -> Option<RequestedSession> {
        let target = self.locate_session(namespace, id).ok()?;
        let is_secret_known =
            self.session_id_hash_secrets.alternate_secrets.is_empty() || self.is_record_in_memory(&target);
        let is_served = self.coordinator.router.serves_partition(target.partition)
            && self.coordinator.engine.is_caught_up();
        (is_secret_known && is_served).then_some(target)
    }

    /// Maps a session ID to its storage key and partition. The key is a keyed hash of the ID. If several hash
    /// secrets are configured, this method may read the disk to find out which of the possible keys has a
    /// record.
    pub(super) async fn locate_session_checking_disk(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<RequestedSession, Failure> {
        let found = self.locate_session(namespace, id)?;
        if self.session_id_hash_secrets.alternate_secrets.is_empty() || self.is_record_in_memory(&found) {
            return Ok(found);
        }
        for target in self.hash_session_id_with_each_secret(namespace, id)? {
            match self.coordinator.engine.read(target.key).await {
                Ok(None) => {}
                // A record that the disk has lost still counts, because other replicas have it.
                Ok(Some(_)) | Err(EngineError::Refused(SessionCommandError::Partial)) => return Ok(target),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(found)
    }

    /// Hashes a session ID with each configured secret, and returns the resulting session keys and
    /// partitions.
    fn hash_session_id_with_each_secret(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Vec<RequestedSession>, Failure> {
        check_namespace(namespace)?;
        let id = ids::parse_session_id(id)?;
        Ok(self
            .session_id_hash_secrets
            .iter()
            .map(|secret| self.hash_session_id_with_secret(secret, namespace, id))
            .collect())
    }

    /// Maps the ID of a new session to its key and partition, using the current hash secret.
    pub(super) fn key_and_partition_for_new_session(
        &self,
        namespace: &str,
        id_at_creation: &str,
    ) -> RequestedSession {
        self.hash_session_id_with_secret(
            &self.session_id_hash_secrets.current_secret,
            namespace,
            ParsedSessionId { id_at_creation, rotation_secret: None },
        )
    }

    /// Returns the storage keys that the session with this ID may have, with the most likely first.
    ///
    /// A key is a keyed hash of the ID. The hash secret can be rotated, so each configured secret gives one
    /// candidate. If the current secret's key has a record in memory, only that key is returned.
    pub(super) async fn list_storage_keys_to_try(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Vec<RequestedSession>, Failure> {
        let target = self.locate_session(namespace, id)?;
        if self.session_id_hash_secrets.alternate_secrets.is_empty() || self.is_record_in_memory(&target) {
            return Ok(vec![target]);
        }
        self.list_possible_session_locations(namespace, id).await
    }

    /// Returns the storage keys that the session with this ID may have, in the namespace that `permit`
    /// authorizes.
    ///
    /// A key is a keyed hash of the ID. The hash secret can be rotated, so each configured secret gives one
    /// candidate. A key that has a record on this node comes first.
    pub async fn list_possible_storage_keys_for_id(
        &self,
        permit: &RequestPermit<'_>,
        id: &str,
    ) -> Result<Vec<RequestedSession>, Failure> {
        self.list_possible_session_locations(permit.namespace(), id).await
    }

    async fn list_possible_session_locations(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Vec<RequestedSession>, Failure> {
        let stored = self.locate_session_checking_disk(namespace, id).await?;
        let others = self
            .hash_session_id_with_each_secret(namespace, id)?
            .into_iter()
            .filter(|other| *other != stored);
        Ok(std::iter::once(stored).chain(others).collect())
    }

    fn hash_session_id_with_secret(
        &self,
        secret: &[u8; 32],
        namespace: &str,
        id: ParsedSessionId<'_>,
    ) -> RequestedSession {
        let key = Key::derive(secret, namespace, id.id_at_creation);
        let hash_rotation_secret =
            |shown| SessionIdSecretHash::derive(secret, namespace, id.id_at_creation, &shown);
        let shown = id.rotation_secret.map_or(SessionIdSecretHash::FOR_UNROTATED_ID, hash_rotation_secret);
        RequestedSession { key, partition: key.partition(self.coordinator.partition_count), shown }
    }

    fn is_record_in_memory(&self, target: &RequestedSession) -> bool {
        matches!(self.coordinator.engine.try_read_record_from_cache(target.key), Some(Some(_)))
    }
}

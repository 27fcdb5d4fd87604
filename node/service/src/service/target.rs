//! Maps a session ID to the key of its record.
//!
//! If the cluster has several index secrets, the record is searched for under each secret's key. See `index_secrets`.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Key, SessionIdSecretHash, SessionView};
use sojourn_model::step::SessionCommandError;
use sojourn_storage::engine::EngineError;

use super::ids::{self, ParsedSessionId};
use super::index_secrets::sort_duplicates;
use super::{RequestPermit, SessionRequestService};
use crate::coordinator::{RequestedSession, check_namespace};

/// What this node stores under the possible keys of one ID.
#[derive(Default)]
struct Candidates {
    /// The records, starting with the one that is the session.
    stored: Vec<(RequestedSession, Bytes)>,
    /// The keys whose records the disk has lost. They still count, because other replicas have them.
    lost: Vec<RequestedSession>,
    absent: Vec<RequestedSession>,
}

impl Candidates {
    /// Returns all keys, with the most likely first.
    fn into_keys(self) -> impl Iterator<Item = RequestedSession> {
        self.stored.into_iter().map(|(target, _)| target).chain(self.lost).chain(self.absent)
    }
}

impl SessionRequestService {
    /// Validates a namespace and a session ID, and hashes them to find the session's key and partition.
    ///
    /// Of several possible keys, this considers only the records in memory, and otherwise returns the current secret's
    /// key. [`Self::locate_session_checking_disk`] also searches the disk.
    pub(super) fn locate_session(&self, namespace: &str, id: &str) -> Result<RequestedSession, Failure> {
        check_namespace(namespace)?;
        let id = ids::parse_session_id(id)?;
        let secrets = self.index_secrets.load();
        let current = self.hash_session_id_with_secret(&secrets.current, namespace, id);
        if secrets.others.is_empty() {
            return Ok(current);
        }
        let targets = secrets.iter().map(|secret| self.hash_session_id_with_secret(secret, namespace, id));
        let read = |target: RequestedSession| {
            Some((target, self.coordinator.engine.try_read_record_from_cache(target.key)??))
        };
        let mut in_memory: Vec<_> = targets.filter_map(read).collect();
        sort_duplicates(&mut in_memory, |target| target.key, &self.coordinator.decode_limits);
        Ok(in_memory.first().map_or(current, |(target, _)| *target))
    }

    /// Maps a session ID to its key and partition if the request can be served on this node without waiting.
    /// Returns `None` if the ID is invalid, if this node cannot serve the session now, or unless memory shows that
    /// exactly one of several possible keys has a record.
    pub(super) fn try_locate_session_without_waiting(
        &self,
        namespace: &str,
        id: &str,
    ) -> Option<RequestedSession> {
        let target = self.locate_session(namespace, id).ok()?;
        let engine = &self.coordinator.engine;
        if self.index_secrets.has_several() {
            for candidate in self.hash_session_id_with_each_secret(namespace, id).ok()? {
                if engine.try_read_record_from_cache(candidate.key)?.is_some() != (candidate == target) {
                    return None;
                }
            }
        }
        (self.coordinator.router.serves_partition(target.partition) && engine.monitor().is_caught_up())
            .then_some(target)
    }

    /// Maps a session ID to its key and partition. If it has several possible keys, this may read the disk.
    pub(super) async fn locate_session_checking_disk(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<RequestedSession, Failure> {
        if !self.index_secrets.has_several() {
            return self.locate_session(namespace, id);
        }
        Box::pin(self.read_candidates(namespace, id)).await?.into_keys().next().ok_or_else(Failure::not_found)
    }

    /// Maps the ID of a new session to its key and partition, using the current secret.
    pub(super) fn key_and_partition_for_new_session(
        &self,
        namespace: &str,
        id_at_creation: &str,
    ) -> RequestedSession {
        let id = ParsedSessionId { id_at_creation, rotation_secret: None };
        self.hash_session_id_with_secret(&self.index_secrets.load().current, namespace, id)
    }

    /// Returns the keys under which a request looks for the session, in order. It never falls back to a duplicate.
    pub(super) async fn list_storage_keys_to_try(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Vec<RequestedSession>, Failure> {
        if !self.index_secrets.has_several() {
            return Ok(vec![self.locate_session(namespace, id)?]);
        }
        let mut candidates = Box::pin(self.read_candidates(namespace, id)).await?;
        candidates.stored.truncate(1);
        let is_tombstone = |record: &Bytes| {
            SessionView::open(record, &self.coordinator.decode_limits)
                .is_ok_and(|it| it.revocation().is_some())
        };
        let count =
            if candidates.stored.iter().any(|(_, record)| is_tombstone(record)) { 1 } else { usize::MAX };
        Ok(candidates.into_keys().take(count).collect())
    }

    /// Returns the storage keys that the session with this ID may have, in the namespace that `permit`
    /// authorizes.
    ///
    /// A key is a keyed hash of the ID, and each of the cluster's secrets gives one candidate. A key that has a record
    /// on this node comes first.
    pub async fn list_possible_storage_keys_for_id(
        &self,
        permit: &RequestPermit<'_>,
        id: &str,
    ) -> Result<Vec<RequestedSession>, Failure> {
        if !self.index_secrets.has_several() {
            return Ok(vec![self.locate_session(permit.namespace(), id)?]);
        }
        Ok(Box::pin(self.read_candidates(permit.namespace(), id)).await?.into_keys().collect())
    }

    /// Ends the duplicates of a session that has ended.
    pub(super) async fn end_duplicates(&self, namespace: &str, id: &str) {
        if let Ok(candidates) = self.read_candidates(namespace, id).await
            && let [(_, chosen), duplicates @ ..] = &candidates.stored[..]
        {
            let duplicates: Vec<_> = duplicates.iter().map(|(target, record)| (target.key, record)).collect();
            self.coordinator.endings().end_duplicates(chosen, duplicates.into_iter()).await;
        }
    }

    async fn read_candidates(&self, namespace: &str, id: &str) -> Result<Candidates, Failure> {
        let mut candidates = Candidates::default();
        for target in self.hash_session_id_with_each_secret(namespace, id)? {
            match self.coordinator.engine.read(target.key).await {
                Ok(Some(record)) => candidates.stored.push((target, record.state)),
                Ok(None) => candidates.absent.push(target),
                Err(EngineError::Refused(SessionCommandError::Partial)) => candidates.lost.push(target),
                Err(error) => return Err(error.into()),
            }
        }
        sort_duplicates(&mut candidates.stored, |target| target.key, &self.coordinator.decode_limits);
        Ok(candidates)
    }

    fn hash_session_id_with_each_secret(
        &self,
        namespace: &str,
        id: &str,
    ) -> Result<Vec<RequestedSession>, Failure> {
        check_namespace(namespace)?;
        let id = ids::parse_session_id(id)?;
        let secrets = self.index_secrets.load();
        Ok(secrets.iter().map(|secret| self.hash_session_id_with_secret(secret, namespace, id)).collect())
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
}

//! Maps a session ID to the key of its record.
//!
//! The secret that hashes session IDs can be rotated, and a session keeps the key that it was created with.
//! While there are several secrets, the record is therefore searched for under each secret's key. All of
//! these keys map to the same partition.

use sojourn_base::status::Failure;
use sojourn_model::session::{Key, SecretHash};
use sojourn_model::step::StepError;
use sojourn_storage::engine::EngineError;

use super::ids::{self, ShownId};
use super::{Permit, Service};
use crate::coordinator::{Target, check_namespace};

/// The secrets with which [`Key::derive`] hashes session IDs.
#[derive(Clone)]
pub(super) struct IdSecrets {
    /// The secret for new sessions.
    pub(super) current: [u8; 32],
    /// The secrets that existing sessions may have been created with.
    pub(super) others: Vec<[u8; 32]>,
}

impl IdSecrets {
    pub(super) fn new((current, others): ([u8; 32], Vec<[u8; 32]>)) -> Self {
        Self { current, others }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &[u8; 32]> {
        std::iter::once(&self.current).chain(&self.others)
    }

    /// Returns the secret from which `key` was derived, or the current secret if none matches.
    pub(super) fn of(&self, key: &Key, namespace: &str, first_id: &str) -> &[u8; 32] {
        self.all().find(|secret| Key::derive(secret, namespace, first_id) == *key).unwrap_or(&self.current)
    }
}

impl Service {
    /// Validates the namespace and the ID, and returns the session's target without reading the disk. If no
    /// record is in memory, uses the current secret. [`Self::resolve_stored_target`] also checks the disk.
    pub(super) fn target(&self, namespace: &str, id: &str) -> Result<Target, Failure> {
        check_namespace(namespace)?;
        let id = ids::parse(id)?;
        let current = self.target_by(&self.id_secrets.current, namespace, id);
        if self.id_secrets.others.is_empty() || self.is_in_memory(&current) {
            return Ok(current);
        }
        let mut others = self.id_secrets.others.iter().map(|secret| self.target_by(secret, namespace, id));
        Ok(others.find(|other| self.is_in_memory(other)).unwrap_or(current))
    }

    /// Returns the session's target for the fast path. Returns `None` if the ID is invalid, this node cannot
    /// serve the session now, or a disk read is needed to find the right secret.
    pub(super) fn target_here(&self, namespace: &str, id: &str) -> Option<Target> {
        let target = self.target(namespace, id).ok()?;
        let is_told = self.id_secrets.others.is_empty() || self.is_in_memory(&target);
        let is_served =
            self.coordinator.router.is_here(target.partition) && self.coordinator.engine.is_current();
        (is_told && is_served).then_some(target)
    }

    /// Returns the session's target, reading the disk if necessary to find the secret that the session was
    /// created with.
    pub(super) async fn held_target(&self, namespace: &str, id: &str) -> Result<Target, Failure> {
        let found = self.target(namespace, id)?;
        if self.id_secrets.others.is_empty() || self.is_in_memory(&found) {
            return Ok(found);
        }
        for target in self.targets(namespace, id)? {
            match self.coordinator.engine.read(target.key).await {
                Ok(None) => {}
                // A record that the disk has lost still counts, because other replicas have it.
                Ok(Some(_)) | Err(EngineError::Refused(StepError::Partial)) => return Ok(target),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(found)
    }

    /// Returns the session's possible targets, one for each secret.
    fn targets(&self, namespace: &str, id: &str) -> Result<Vec<Target>, Failure> {
        check_namespace(namespace)?;
        let id = ids::parse(id)?;
        Ok(self.id_secrets.all().map(|secret| self.target_by(secret, namespace, id)).collect())
    }

    /// Returns the target of a new session, which uses the current secret.
    pub(super) fn locate(&self, namespace: &str, first_id: &str) -> Target {
        self.target_by(&self.id_secrets.current, namespace, ShownId { first: first_id, secret: None })
    }

    /// Returns the session's possible targets, most likely first. Returns only one if the record is in
    /// memory.
    pub(super) async fn candidates(&self, namespace: &str, id: &str) -> Result<Vec<Target>, Failure> {
        let target = self.target(namespace, id)?;
        if self.id_secrets.others.is_empty() || self.is_in_memory(&target) {
            return Ok(vec![target]);
        }
        self.targets_from_held(namespace, id).await
    }

    /// Returns the possible targets of a session in the permit's namespace, one for each secret. A target
    /// with a local record comes first.
    pub async fn find(&self, permit: &Permit<'_>, id: &str) -> Result<Vec<Target>, Failure> {
        self.targets_from_held(permit.namespace(), id).await
    }

    async fn targets_from_held(&self, namespace: &str, id: &str) -> Result<Vec<Target>, Failure> {
        let held = self.held_target(namespace, id).await?;
        let others = self.targets(namespace, id)?.into_iter().filter(|other| *other != held);
        Ok(std::iter::once(held).chain(others).collect())
    }

    fn target_by(&self, secret: &[u8; 32], namespace: &str, id: ShownId<'_>) -> Target {
        let key = Key::derive(secret, namespace, id.first);
        let of_rotation = |shown| SecretHash::of(secret, namespace, id.first, &shown);
        let shown = id.secret.map_or(SecretHash::FIRST, of_rotation);
        Target { key, partition: key.partition(self.coordinator.partition_count), shown }
    }

    fn is_in_memory(&self, target: &Target) -> bool {
        matches!(self.coordinator.engine.try_state(target.key), Some(Some(_)))
    }
}

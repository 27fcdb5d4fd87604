//! From the id that a caller shows to the record of its session.
//!
//! The secret that ids are hashed with can be replaced. A session keeps the hash that it began with, so while there are
//! several secrets, its record is looked for under the hash of each. All of them lead to the same partition.

use sojourn_base::status::Failure;
use sojourn_model::session::{Key, SecretHash};
use sojourn_model::step::StepError;
use sojourn_storage::engine::EngineError;

use super::ids::{self, ShownId};
use super::{Permit, Service};
use crate::coordinator::{Target, check_namespace};

/// Secrets of [`Key::derive`].
#[derive(Clone)]
pub(super) struct IdSecrets {
    /// For new sessions.
    pub(super) current: [u8; 32],
    /// For sessions that began with another one.
    pub(super) others: Vec<[u8; 32]>,
}

impl IdSecrets {
    pub(super) fn new((current, others): ([u8; 32], Vec<[u8; 32]>)) -> Self {
        Self { current, others }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &[u8; 32]> {
        std::iter::once(&self.current).chain(&self.others)
    }

    /// The one that a session's key was made with.
    pub(super) fn of(&self, key: &Key, namespace: &str, first_id: &str) -> &[u8; 32] {
        self.all().find(|secret| Key::derive(secret, namespace, first_id) == *key).unwrap_or(&self.current)
    }
}

impl Service {
    /// Checks namespace and id, and finds the session if it is in memory. Of any other one it says where a new session of
    /// this id would be: [`Self::held_target`] looks further.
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

    /// A session that this node serves now. None of any other, and if the disk must be asked with which secret it began.
    pub(super) fn target_here(&self, namespace: &str, id: &str) -> Option<Target> {
        let target = self.target(namespace, id).ok()?;
        let is_told = self.id_secrets.others.is_empty() || self.is_in_memory(&target);
        let is_served =
            self.coordinator.router.is_here(target.partition) && self.coordinator.engine.is_current();
        (is_told && is_served).then_some(target)
    }

    /// As [`Self::target`], also if the session is on the disk.
    pub(super) async fn held_target(&self, namespace: &str, id: &str) -> Result<Target, Failure> {
        let found = self.target(namespace, id)?;
        if self.id_secrets.others.is_empty() || self.is_in_memory(&found) {
            return Ok(found);
        }
        for target in self.targets(namespace, id)? {
            match self.coordinator.engine.read(target.key).await {
                Ok(None) => {}
                // A record that the disk has lost is one, too: others have it.
                Ok(Some(_)) | Err(EngineError::Refused(StepError::Partial)) => return Ok(target),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(found)
    }

    /// Where the session may be, by each secret.
    fn targets(&self, namespace: &str, id: &str) -> Result<Vec<Target>, Failure> {
        check_namespace(namespace)?;
        let id = ids::parse(id)?;
        Ok(self.id_secrets.all().map(|secret| self.target_by(secret, namespace, id)).collect())
    }

    /// Where a new session is.
    pub(super) fn locate(&self, namespace: &str, first_id: &str) -> Target {
        self.target_by(&self.id_secrets.current, namespace, ShownId { first: first_id, secret: None })
    }

    /// Where the session may be, the most likely place first. It is a single place if the record is in memory.
    pub(super) async fn candidates(&self, namespace: &str, id: &str) -> Result<Vec<Target>, Failure> {
        let target = self.target(namespace, id)?;
        if self.id_secrets.others.is_empty() || self.is_in_memory(&target) {
            return Ok(vec![target]);
        }
        self.targets_from_held(namespace, id).await
    }

    /// Where a session of the permit's namespace may be under each secret, the place of this node's record first.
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

//! The content of a node's key files, and the secrets that each part of the node gets from it.

use std::sync::Arc;

use sojourn_base::internal::{IndexKeyCipher, KeyFile, KeyKind};
use sojourn_base::security::keys::KeyError;
use sojourn_base::security::{ClusterKey, SessionIdKeys};
use sojourn_storage::internal::StoreKeys;

use crate::KeyFiles;

/// The keys that a node has loaded.
#[derive(Clone)]
pub struct NodeKeys {
    /// The cluster keys and signing keys.
    pub cluster: KeyFile,
    /// `None` if the cluster key encrypts the disk.
    pub disk: Option<KeyFile>,
    previous_disk_key: Option<Arc<ClusterKey>>,
    /// The configured ID keys, which are not reloaded.
    pub id_keys: Arc<SessionIdKeys>,
}

/// Why a running node keeps its keys although a file has changed.
#[derive(Debug, thiserror::Error)]
pub enum KeyReloadError {
    /// The file is unreadable or invalid.
    #[error(transparent)]
    Unusable(#[from] KeyError),
    /// The file is an earlier copy, or the result of a concurrent rotation.
    #[error("{setting} has revision {found}, which is not newer than the loaded revision {loaded}")]
    Outdated {
        /// The file's setting.
        setting: &'static str,
        /// The file's revision.
        found: u64,
        /// The revision that the node uses.
        loaded: u64,
    },
    /// The file belongs to another cluster or node.
    #[error("{0} lacks a key that this node uses; change it only with `sojourn keys rotate`")]
    Unrelated(&'static str),
}

impl NodeKeys {
    /// Reads all key files.
    ///
    /// # Errors
    /// A file is unreadable or invalid.
    pub fn load(files: &KeyFiles) -> Result<Self, KeyError> {
        let optional = |path: &std::path::Path| !path.as_os_str().is_empty();
        let previous = &files.previous_disk_key_file;
        Ok(Self {
            cluster: KeyFile::read(&files.cluster_key_file)?,
            disk: optional(&files.disk_key_file).then(|| KeyFile::read(&files.disk_key_file)).transpose()?,
            previous_disk_key: optional(previous)
                .then(|| ClusterKey::read(previous))
                .transpose()?
                .map(Arc::new),
            id_keys: Arc::new(files.id_keys()?),
        })
    }

    /// Reads the cluster key file and the disk key file again. Returns `None` if their keys are unchanged.
    ///
    /// # Errors
    /// A file is unusable, or is not the result of rotating the loaded keys.
    pub fn reload(&self, files: &KeyFiles) -> Result<Option<Self>, KeyReloadError> {
        let cluster = KeyFile::read(&files.cluster_key_file)?;
        if cluster.first_key().fingerprint() != self.cluster.first_key().fingerprint() {
            return Err(KeyReloadError::Unrelated("keys.cluster_key_file"));
        }
        let mut has_changed = check_successor("keys.cluster_key_file", &self.cluster, &cluster)?;
        let mut disk = None;
        if let Some(loaded) = &self.disk {
            let found = disk.insert(KeyFile::read(&files.disk_key_file)?);
            has_changed |= check_successor("keys.disk_key_file", loaded, found)?;
        }
        Ok(has_changed.then(|| Self { cluster, disk, ..self.clone() }))
    }

    /// Returns the keys with which to open the data directory.
    #[must_use]
    pub fn store_keys(&self) -> StoreKeys {
        let wrapping = self.disk.as_ref().unwrap_or(&self.cluster);
        let disk_keys =
            self.disk.iter().flat_map(|file| file.keys().chain(self.previous_disk_key.as_deref()));
        StoreKeys {
            first_cluster_key: self.cluster.first_key().at_rest_key(),
            wrapping_key: wrapping.active_key().at_rest_key(),
            unwrapping_keys: disk_keys
                .chain(self.cluster.keys().rev())
                .map(ClusterKey::at_rest_key)
                .collect(),
            is_disk_key: self.disk.is_some(),
            revision: self.cluster.revision(),
        }
    }

    /// Returns the named secrets of access tokens, starting with the one that signs.
    #[must_use]
    pub fn signing_secrets(&self) -> Vec<(String, [u8; 32])> {
        let secrets = self.cluster.accepted_entries(KeyKind::Signing).flat_map(|entry| match &entry.key {
            Some(key) => vec![(key.fingerprint().to_string(), key.access_token_signing_secret())],
            None => self.id_keys.access_token_signing_secrets(),
        });
        secrets.collect()
    }

    /// Returns whether anyone who has the first cluster key can issue tokens that this node accepts.
    #[must_use]
    pub fn accepts_tokens_of_first_cluster_key(&self) -> bool {
        self.signing_secrets().iter().any(|(name, _)| name.is_empty())
    }

    /// Returns the cipher of this cluster's index keys.
    #[must_use]
    pub fn index_key_cipher(&self) -> IndexKeyCipher {
        IndexKeyCipher::new(&self.cluster.first_key().session_id_hash_secret())
    }

    /// Returns the index keys that this node records for a cluster that has none yet.
    #[must_use]
    pub fn proposed_index_keys(&self) -> Vec<String> {
        self.id_keys.wrap_index_keys(&self.index_key_cipher())
    }
}

/// Returns whether `found` differs from `loaded`. Switching to any other file could make the disk unreadable, or
/// make the node accept a retired key again.
fn check_successor(setting: &'static str, loaded: &KeyFile, found: &KeyFile) -> Result<bool, KeyReloadError> {
    if found.summary() == loaded.summary() {
        return Ok(false);
    }
    if found.revision() < loaded.revision() {
        return Err(KeyReloadError::Outdated { setting, found: found.revision(), loaded: loaded.revision() });
    }
    if found.keys().all(|key| key.fingerprint() != loaded.active_key().fingerprint()) {
        return Err(KeyReloadError::Unrelated(setting));
    }
    if found.revision() == loaded.revision() {
        return Err(KeyReloadError::Outdated { setting, found: found.revision(), loaded: loaded.revision() });
    }
    Ok(true)
}

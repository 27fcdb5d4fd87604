//! Persists peer addresses across restarts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sojourn_storage::store::keys::{self, MetaValue};
use sojourn_storage::store::{Batch, StoreError};

use super::AddressBook;
use crate::disk::{self, Disk};

/// The peer addresses that a node saves to disk.
///
/// They are stored unencrypted, so that a node that was rejected for a wrong cluster key can still read them
/// after the key is corrected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedContacts {
    /// Whether the cluster is known to exist. If so, this node may join the cluster, but must never bootstrap
    /// it.
    pub(crate) cluster_exists: bool,
    pub(crate) book: AddressBook,
    /// Maps each `host:port` with a DNS name to the resolved address that was last reached.
    pub(crate) resolved: BTreeMap<String, String>,
    /// The addresses learned from nodes that contacted this node before it joined.
    pub(crate) callers: BTreeSet<String>,
}

impl SavedContacts {
    /// Loads the saved contacts. Returns empty contacts if none were saved or they cannot be decoded, because
    /// peers can supply them again.
    pub(crate) async fn load(disk: &Disk) -> Result<Self, StoreError> {
        let Some(keys::Contacts(bytes)) = disk.run(keys::Contacts::get).await? else {
            return Ok(Self::default());
        };
        Ok(disk::decode(&bytes).unwrap_or_else(|error| {
            sojourn_base::warn!(
                %error,
                "cannot decode the saved peer addresses; they will be requested from other nodes"
            );
            Self::default()
        }))
    }

    pub(crate) async fn save(&self, disk: &Disk) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        keys::Contacts(disk::encode(self)?).put(&mut batch);
        disk.write(batch).await
    }
}

//! What a node's disk knows of where others are.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sojourn_storage::store::keys::{self, MetaValue};
use sojourn_storage::store::{Batch, StoreError};

use super::AddressBook;
use crate::disk::{self, Disk};

/// Kept where values are not sealed, so that a node that was refused for its cluster key can
/// still read it with the right one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Contacts {
    /// The cluster exists: this disk may join it and never found it.
    pub(crate) cluster_exists: bool,
    pub(crate) book: AddressBook,
    /// The last address that was reached behind each `host:port` with a name for a host.
    pub(crate) resolved: BTreeMap<String, String>,
    /// Where members were that called this node before it was let in.
    pub(crate) callers: BTreeSet<String>,
}

impl Contacts {
    /// As they were kept last; none if they never were, or cannot be read: others know them too.
    pub(crate) async fn load(disk: &Disk) -> Result<Self, StoreError> {
        let Some(keys::Contacts(kept)) = disk.run(keys::Contacts::get).await? else {
            return Ok(Self::default());
        };
        Ok(disk::decode(&kept).unwrap_or_else(|error| {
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

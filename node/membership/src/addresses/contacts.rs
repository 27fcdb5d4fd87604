//! Persists peer addresses across restarts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sojourn_storage::store::keys::{self, StoreMetadataValue};
use sojourn_storage::store::{Batch, StoreError};

use super::AddressBook;
use crate::disk::{self, MembershipStore};

/// The peer addresses that a node saves to disk, so that it can find its cluster after a restart.
///
/// The addresses are stored unencrypted, so that they stay readable if an operator corrects a wrong cluster
/// key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedPeerAddresses {
    /// Whether the cluster is known to exist. If so, this node may join the cluster, but must never bootstrap
    /// it.
    pub(crate) cluster_exists: bool,
    #[serde(rename = "book")]
    pub(crate) address_book: AddressBook,
    /// A DNS cache that maps each peer's `host:port` to the `ip:port` at which the peer was last reached.
    #[serde(rename = "resolved")]
    pub(crate) dns_cache: BTreeMap<String, String>,
    /// The peer addresses that this node collected from incoming requests before it joined the cluster. The
    /// node can join through them.
    #[serde(rename = "callers")]
    pub(crate) addresses_from_incoming_requests: BTreeSet<String>,
}

impl SavedPeerAddresses {
    /// Loads the saved peer addresses. Returns an empty value if none were saved or they cannot be decoded,
    /// which is safe because peers send their addresses again.
    pub(crate) async fn load(disk: &MembershipStore) -> Result<Self, StoreError> {
        let Some(keys::SavedPeerAddresses(bytes)) = disk.run_on_store(keys::SavedPeerAddresses::get).await?
        else {
            return Ok(Self::default());
        };
        Ok(disk::decode_json(&bytes).unwrap_or_else(|error| {
            sojourn_base::warn!(
                %error,
                "cannot decode the saved peer addresses; they will be requested from other nodes"
            );
            Self::default()
        }))
    }

    pub(crate) async fn save(&self, disk: &MembershipStore) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        keys::SavedPeerAddresses(disk::encode_json(self)?).put(&mut batch);
        disk.write_and_sync(batch).await
    }
}

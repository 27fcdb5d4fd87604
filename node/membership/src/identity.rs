//! Records which node and cluster a data directory belongs to.

use std::fmt::Write;

use sojourn_base::env::{Rng, SharedRng};
use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;
use sojourn_storage::store::keys::{
    ClusterId, ClusterKeyFingerprint, ConfiguredNodeWeight, NodeName, StoreId, StoreMetadataValue,
};
use sojourn_storage::store::{Batch, StoreError};

use super::disk::MembershipStore;
use super::{JoinCandidate, LocalNode, MembershipError};

/// The identity of a data directory: its random ID, and the replica ID that the cluster assigned to it. The
/// random ID is saved before the node contacts any peer, so that the cluster recognizes a repeated join
/// request and returns the same replica ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDirectoryIdentity {
    /// A random ID that is generated once for each data directory.
    data_directory_id: [u8; 16],
    /// The node's replica ID, or `None` until the cluster has assigned one.
    pub replica: Option<ReplicaId>,
    /// The configured weight (the node's share of the partitions) that this node last reported to the
    /// cluster. `None` if it has never reported one.
    last_announced_weight: Option<u32>,
    /// The fingerprint of the configured cluster key. It is saved to disk only after the node has joined, so
    /// that a node that was rejected for a wrong key can still start with the correct key.
    cluster_key_fingerprint: Option<KeyFingerprint>,
}

impl DataDirectoryIdentity {
    /// Loads the identity from disk and checks that it matches this node. Generates and saves a new identity
    /// if the disk is empty.
    ///
    /// # Errors
    /// Fails if the disk belongs to another node or cluster, was written with a different cluster key, or
    /// cannot be accessed.
    pub async fn load(
        disk: &MembershipStore,
        local: &LocalNode,
        rng: &SharedRng,
    ) -> Result<Self, MembershipError> {
        let read = disk.run_on_store(|store| {
            let owner = (ClusterId::get(store)?, NodeName::get(store)?, ClusterKeyFingerprint::get(store)?);
            let last_announced_weight = ConfiguredNodeWeight::get(store)?.map(|weight| weight.0);
            Ok((owner, StoreId::get(store)?, ReplicaId::get(store)?, last_announced_weight))
        });
        let ((cluster_id, name, stored_fingerprint), data_directory_id, replica, last_announced_weight) =
            read.await?;
        check_disk_owner("cluster", cluster_id.map(|id| id.0), &local.cluster_id)?;
        check_disk_owner("node", name.map(|name| name.0), &local.name)?;
        let cluster_key_fingerprint = local.key_fingerprint;
        let on_disk =
            stored_fingerprint.and_then(|ClusterKeyFingerprint(bytes)| KeyFingerprint::from_bytes(&bytes));
        if let (Some(on_disk), Some(ours)) = (on_disk, cluster_key_fingerprint)
            && on_disk != ours
        {
            return Err(MembershipError::OtherKeyOnDisk { on_disk, ours, key_file: local.key_file.clone() });
        }
        if let (Some(StoreId(data_directory_id)), Some(_)) = (data_directory_id, replica) {
            return Ok(Self { data_directory_id, replica, last_announced_weight, cluster_key_fingerprint });
        }
        // Reuse the store ID of an earlier start that did not finish joining, because the cluster may already
        // know it.
        let data_directory_id = data_directory_id.unwrap_or_else(|| StoreId(rng.with(|rng| rng.random())));
        let mut batch = Batch::default();
        data_directory_id.put(&mut batch);
        ClusterId(local.cluster_id.clone()).put(&mut batch);
        NodeName(local.name.clone()).put(&mut batch);
        disk.write_and_sync(batch).await?;
        Ok(Self {
            data_directory_id: data_directory_id.0,
            replica,
            last_announced_weight,
            cluster_key_fingerprint,
        })
    }

    /// Saves the replica ID that the cluster assigned, along with the fingerprint of the cluster key.
    ///
    /// # Errors
    /// Fails if the disk write fails.
    pub async fn save_replica_id(
        &mut self,
        disk: &MembershipStore,
        replica: ReplicaId,
    ) -> Result<(), StoreError> {
        self.replica = Some(replica);
        let mut batch = Batch::default();
        replica.put(&mut batch);
        if let Some(key) = self.cluster_key_fingerprint {
            ClusterKeyFingerprint(key.to_bytes()).put(&mut batch);
        }
        disk.write_and_sync(batch).await
    }

    /// Saves the configured weight (the node's share of the partitions) after this node has reported it to
    /// the cluster. At a later restart, the node overwrites the cluster's value only if its configured weight
    /// differs from the saved one. This preserves a weight that an operator has set at runtime.
    ///
    /// # Errors
    /// Fails if the disk write fails.
    pub async fn save_reported_node_weight(
        disk: &MembershipStore,
        local: &LocalNode,
    ) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        ConfiguredNodeWeight(local.weight).put(&mut batch);
        disk.write_and_sync(batch).await
    }

    /// Builds the description of this node that is sent in join requests.
    #[must_use]
    pub fn build_join_candidate(&self, local: &LocalNode) -> JoinCandidate {
        JoinCandidate {
            name: local.name.clone(),
            region: local.region.clone(),
            address: local.advertise.clone(),
            weight: local.weight,
            zone: local.zone.clone(),
            store_id: encode_hex(&self.data_directory_id),
            keeps_weight: self.last_announced_weight == Some(local.weight),
        }
    }
}

fn check_disk_owner(
    what: &'static str,
    on_disk: Option<String>,
    configured: &str,
) -> Result<(), MembershipError> {
    let configured = configured.to_owned();
    match on_disk {
        Some(on_disk) if on_disk != configured => {
            Err(MembershipError::ForeignDisk { what, on_disk, configured })
        }
        _ => Ok(()),
    }
}

/// Encodes bytes as lowercase hexadecimal.
pub(super) fn encode_hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Decodes hexadecimal text. Returns `None` if the text is not valid hexadecimal.
pub(super) fn decode_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u32> = text.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    let byte = |pair: &[u32]| u8::try_from(pair.first()? * 16 + pair.get(1)?).ok();
    digits.chunks(2).map(byte).collect()
}

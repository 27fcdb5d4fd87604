//! Stores this node's cluster record, and publishes it.

use serde::{Deserialize, Serialize};
use sojourn_proto::membership::v1 as pb;
use sojourn_storage::internal::{PREVIOUS_DATA_FORMAT, read_cluster_record, save_cluster_record};
use sojourn_storage::store::keys::DISK_FORMAT_VERSION;
use sojourn_storage::store::{Store, StoreError, check_and_upgrade_format_version};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{Mutex, watch};

use super::{ClusterRecord, MinorityPolicy, RecordInputs, index_keys};
use crate::disk::{self, MembershipStore};
use crate::{Membership, NodeState};

pub(crate) struct RecordKeeper {
    disk: MembershipStore,
    store_id: String,
    /// Only ever contains a record that is synced to disk.
    saved: watch::Sender<ClusterRecord>,
    saved_index_keys: watch::Sender<Vec<String>>,
    save_lock: Arc<Mutex<()>>,
    inputs: RecordInputs,
}

#[derive(Default, Serialize, Deserialize)]
struct StoredRecord {
    #[serde(flatten)]
    record: ClusterRecord,
    #[serde(default)]
    index_keys: Vec<String>,
}

impl RecordKeeper {
    pub(crate) async fn load(
        disk: MembershipStore,
        store_id: String,
        inputs: RecordInputs,
    ) -> Result<Self, StoreError> {
        let read = |store: &dyn Store| {
            check_and_upgrade_format_version(store)?;
            read_cluster_record(store)?.map(|bytes| disk::decode_json(&bytes)).transpose()
        };
        let stored: StoredRecord = disk.run_on_store(read).await?.unwrap_or_default();
        let keeper = Self {
            disk,
            store_id,
            saved: watch::Sender::new(stored.record),
            saved_index_keys: watch::Sender::new(stored.index_keys),
            save_lock: Arc::default(),
            inputs,
        };
        // This records any index keys that have been configured since the last start.
        keeper.merge(ClusterRecord::default()).await?;
        Ok(keeper)
    }

    pub(crate) fn watch_index_keys(&self) -> watch::Receiver<Vec<String>> {
        self.saved_index_keys.subscribe()
    }

    pub(crate) fn key_file_revision(&self) -> u64 {
        self.inputs.key_file_revision.load(Ordering::Relaxed)
    }

    pub(crate) fn get(&self) -> ClusterRecord {
        *self.saved.borrow()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<ClusterRecord> {
        self.saved.subscribe()
    }

    pub(crate) fn to_message(&self) -> pb::ClusterRecord {
        let ClusterRecord { required_format, cluster_format, minority } = self.get();
        pb::ClusterRecord {
            store_id: self.store_id.clone(),
            supported_format: DISK_FORMAT_VERSION,
            required_format,
            cluster_format,
            minority_may_serve: minority.map(|policy| policy == MinorityPolicy::Serve),
            index_keys: self.saved_index_keys.borrow().clone(),
        }
    }

    /// Ignores the record of any other disk. A node that has lost its disk may have bootstrapped a second cluster,
    /// which must not finalize this one.
    pub(crate) async fn merge_from_member(
        &self,
        message: Option<&pb::ClusterRecord>,
        view: &Membership,
    ) -> Result<(), StoreError> {
        let is_from_member = |message: &&pb::ClusterRecord| {
            view.nodes
                .values()
                .any(|node| node.store_id == message.store_id && node.state != NodeState::Removed)
        };
        match message.filter(is_from_member) {
            Some(message) => {
                self.save_merged(ClusterRecord::from_message(message), &message.index_keys, true).await
            }
            None => Ok(()),
        }
    }

    /// Merges the record that a new node receives when it joins.
    pub(crate) async fn merge_from_seed(&self, message: &pb::ClusterRecord) -> Result<(), StoreError> {
        self.save_merged(ClusterRecord::from_message(message), &message.index_keys, false).await
    }

    pub(crate) async fn merge(&self, other: ClusterRecord) -> Result<(), StoreError> {
        self.save_merged(other, &[], true).await
    }

    pub(super) async fn add_index_keys(&self, keys: &[String]) -> Result<(), StoreError> {
        let extended = [&self.saved_index_keys.borrow()[..], keys].concat();
        self.save_merged(ClusterRecord::default(), &extended, true).await
    }

    /// Returns the keys that may have hashed this node's records.
    pub(super) fn index_keys_in_use(&self) -> Vec<String> {
        index_keys::add_configured(
            &self.saved_index_keys.borrow(),
            &self.inputs.index_keys,
            !self.get().is_finalized(),
        )
    }

    async fn save_merged(
        &self,
        other: ClusterRecord,
        other_keys: &[String],
        is_member: bool,
    ) -> Result<(), StoreError> {
        let guard = self.save_lock.clone().lock_owned().await;
        let before = self.get();
        let merged = before.merge(other);
        let mut keys = index_keys::merge(&self.saved_index_keys.borrow(), other_keys);
        if merged.required_format > PREVIOUS_DATA_FORMAT {
            let has_used_first_key = is_member && before.required_format <= PREVIOUS_DATA_FORMAT;
            keys = index_keys::add_configured(&keys, &self.inputs.index_keys, has_used_first_key);
        }
        if merged == before && keys == *self.saved_index_keys.borrow() {
            return Ok(());
        }
        let saved = self.saved.clone();
        let saved_index_keys = self.saved_index_keys.clone();
        // The disk task keeps the lock and publishes, because it continues even if the caller is canceled.
        let save = move |store: &dyn Store| {
            let _guard = guard;
            let stored = StoredRecord { record: merged, index_keys: keys };
            save_cluster_record(store, disk::encode_json(&stored)?, merged.required_format)?;
            saved_index_keys.send_replace(stored.index_keys);
            saved.send_replace(merged);
            if merged.cluster_format > before.cluster_format {
                sojourn_base::info!("the cluster uses data format {}", merged.cluster_format);
            }
            Ok(())
        };
        self.disk.run_on_store(save).await
    }
}

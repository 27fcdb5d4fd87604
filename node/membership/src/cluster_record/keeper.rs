//! Stores this node's cluster record, and publishes it.

use sojourn_proto::membership::v1 as pb;
use sojourn_storage::internal::{read_cluster_record, save_cluster_record};
use sojourn_storage::store::keys::DISK_FORMAT_VERSION;
use sojourn_storage::store::{Store, StoreError, check_and_upgrade_format_version};
use std::sync::Arc;
use tokio::sync::{Mutex, watch};

use super::{ClusterRecord, MinorityPolicy};
use crate::disk::{self, MembershipStore};
use crate::{Membership, NodeState};

pub(crate) struct RecordKeeper {
    disk: MembershipStore,
    store_id: String,
    /// Only ever contains a record that is synced to disk.
    saved: watch::Sender<ClusterRecord>,
    save_lock: Arc<Mutex<()>>,
}

impl RecordKeeper {
    pub(crate) async fn load(disk: MembershipStore, store_id: String) -> Result<Self, StoreError> {
        let read = |store: &dyn Store| {
            check_and_upgrade_format_version(store)?;
            read_cluster_record(store)?.map(|bytes| disk::decode_json(&bytes)).transpose()
        };
        let saved = watch::Sender::new(disk.run_on_store(read).await?.unwrap_or_default());
        Ok(Self { disk, store_id, saved, save_lock: Arc::default() })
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
        self.merge(message.filter(is_from_member).map(ClusterRecord::from_message).unwrap_or_default()).await
    }

    pub(crate) async fn merge(&self, other: ClusterRecord) -> Result<(), StoreError> {
        let guard = self.save_lock.clone().lock_owned().await;
        let before = self.get();
        let merged = before.merge(other);
        if merged == before {
            return Ok(());
        }
        let saved = self.saved.clone();
        // The disk task keeps the lock and publishes, because it continues even if the caller is canceled.
        let save = move |store: &dyn Store| {
            let _guard = guard;
            save_cluster_record(store, disk::encode_json(&merged)?, merged.required_format)?;
            saved.send_replace(merged);
            if merged.cluster_format > before.cluster_format {
                sojourn_base::info!("the cluster uses data format {}", merged.cluster_format);
            }
            Ok(())
        };
        self.disk.run_on_store(save).await
    }
}

//! Finalizes an upgrade. An operator begins it at one node, and every node that learns of it works to finish it.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use sojourn_proto::membership::v1 as pb;
use sojourn_storage::store::StoreError;
use sojourn_storage::store::keys::DISK_FORMAT_VERSION;
use tokio::sync::watch;

use super::ClusterRecord;
use super::index_keys::INDEX_KEYS_MAX;
use crate::core::{Backoff, MembershipCore};
use crate::{MembershipHandle, Node};

/// Why an upgrade is not finalized. The lists contain node names.
#[derive(Debug, thiserror::Error)]
pub enum FinalizeError {
    /// Some members have not been upgraded.
    #[error("these nodes run an older release: {}; upgrade them first. Nothing was changed", .0.join(", "))]
    OlderRelease(Vec<String>),
    /// The release of some members is unknown.
    #[error("these nodes did not respond: {}; start or remove them first. Nothing was changed", .0.join(", "))]
    Unreachable(Vec<String>),
    /// Some members failed after all had been checked.
    #[error("finalizing has begun, and finishes when these nodes run this release or are removed: {}", .0.join(", "))]
    Interrupted(Vec<String>),
    /// This node's disk failed.
    #[error("{0}; run `sojourn upgrade status` to see whether finalizing has begun")]
    Disk(#[from] StoreError),
}

/// Why the index keys of an export were not added.
#[derive(Debug, thiserror::Error)]
pub enum AddIndexKeysError {
    /// The previous release would not know them.
    #[error(
        "the records were hashed with an ID key that this cluster lacks; run `sojourn upgrade finalize` first"
    )]
    NotFinalized,
    /// The cluster has too many.
    #[error(
        "the records were hashed with an ID key that this cluster lacks, and it may have only {INDEX_KEYS_MAX}"
    )]
    Full,
    /// This node's disk failed.
    #[error(transparent)]
    Disk(#[from] StoreError),
}

/// The name of each other member, and its record if it responded. That of an older release is all zeros.
struct MemberRecords(Vec<(String, Option<pb::ClusterRecord>)>);

impl MemberRecords {
    fn reject(&self, is_obstacle: impl Fn(Option<&pb::ClusterRecord>) -> bool) -> Result<(), Vec<String>> {
        let obstacles = self.0.iter().filter(|(_, record)| is_obstacle(record.as_ref()));
        let names: Vec<String> = obstacles.map(|(name, _)| name.clone()).collect();
        if names.is_empty() { Ok(()) } else { Err(names) }
    }
}

impl MembershipHandle {
    /// Unstable. Returns a receiver of this node's cluster record.
    #[doc(hidden)]
    #[must_use]
    pub fn watch_cluster_record(&self) -> watch::Receiver<ClusterRecord> {
        self.membership_core.record.watch()
    }

    /// Unstable. Returns a receiver of the cluster's index keys. They apply once the upgrade is finalized.
    #[doc(hidden)]
    #[must_use]
    pub fn watch_index_keys(&self) -> watch::Receiver<Vec<String>> {
        self.membership_core.record.watch_index_keys()
    }

    /// Unstable. Returns the keys that may have hashed this node's records, also before the upgrade is finalized.
    #[doc(hidden)]
    #[must_use]
    pub fn index_keys_in_use(&self) -> Vec<String> {
        self.membership_core.record.index_keys_in_use()
    }

    /// Unstable. Adds keys that only find existing records, and sends them to the reachable members.
    #[doc(hidden)]
    pub fn add_index_keys<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, Result<(), AddIndexKeysError>> {
        let core = &self.membership_core;
        Box::pin(async move {
            if !core.record.get().is_finalized() {
                return Err(AddIndexKeysError::NotFinalized);
            }
            let recorded = core.record.watch_index_keys();
            core.record.add_index_keys(keys).await?;
            if !keys.iter().all(|key| recorded.borrow().contains(key)) {
                return Err(AddIndexKeysError::Full);
            }
            core.exchange_records().await;
            Ok(())
        })
    }

    /// Unstable. Switches the cluster to the data format of this release.
    #[doc(hidden)]
    pub fn finalize_upgrade(&self) -> BoxFuture<'_, Result<(), FinalizeError>> {
        self.membership_core.finalize().boxed()
    }
}

impl MembershipCore {
    async fn finalize(&self) -> Result<(), FinalizeError> {
        if self.record.get().is_finalized() {
            return Ok(());
        }
        let members = self.exchange_records().await;
        if self.record.get().required_format < DISK_FORMAT_VERSION {
            members
                .reject(|record| record.is_some_and(|it| it.supported_format < DISK_FORMAT_VERSION))
                .map_err(FinalizeError::OlderRelease)?;
            members.reject(|record| record.is_none()).map_err(FinalizeError::Unreachable)?;
            self.record
                .merge(ClusterRecord { required_format: DISK_FORMAT_VERSION, ..self.record.get() })
                .await?;
        }
        self.raise_cluster_format().await?;
        // The others would find out by themselves, but the operator may look at them next.
        self.exchange_records().await;
        Ok(())
    }

    /// Finishes what an operator has begun, also after a restart. Never returns.
    pub(crate) async fn finish_finalizing(self: Arc<Self>) {
        let mut record = self.record.watch();
        let mut backoff = Backoff::new(&self.config);
        while record.wait_for(|it| it.required_format > it.cluster_format).await.is_ok() {
            if let Err(error) = self.raise_cluster_format().await {
                sojourn_base::debug!(%error, "the upgrade is not finalized yet");
                tokio::time::sleep(backoff.next_delay(&self.env)).await;
            }
        }
    }

    async fn raise_cluster_format(&self) -> Result<(), FinalizeError> {
        let format = self.record.get().required_format;
        let members = self.exchange_records().await;
        if self.record.get().cluster_format < format {
            members
                .reject(|record| record.is_none_or(|it| it.required_format < format))
                .map_err(FinalizeError::Interrupted)?;
        }
        Ok(self.record.merge(ClusterRecord { cluster_format: format, ..self.record.get() }).await?)
    }

    /// Exchanges records with every member that any member knows.
    async fn exchange_records(&self) -> MemberRecords {
        loop {
            let members = self.other_members();
            let records = join_all(members.iter().map(|node| self.exchange_record(node))).await;
            let was_asked = |node: &Node| members.iter().any(|asked| asked.replica == node.replica);
            if self.other_members().iter().all(was_asked) {
                return MemberRecords(members.into_iter().map(|node| node.name).zip(records).collect());
            }
        }
    }

    async fn exchange_record(&self, node: &Node) -> Option<pb::ClusterRecord> {
        let record = self.fetch_state_from(node).await?.record;
        // A node that has replaced this member has the same name and address.
        record.as_ref().is_none_or(|it| it.store_id == node.store_id).then(|| record.unwrap_or_default())
    }
}

//! Keeps track of the erasures that exist, and stores each node's progress on them in the global partition.

use sojourn_base::status::Failure;
use sojourn_membership::{Node, NodeState};
use sojourn_model::command::Create;
use sojourn_model::directory::NamespacePolicy;
use sojourn_model::internal::erasure::Erasure;
use sojourn_model::internal::erasure::progress::{ErasureId, NodeProgress, Watermark};
use sojourn_model::session::{Key, ReplicaId, Session, SessionLimits};
use tokio::sync::{Mutex, watch};

use super::Erasures;
use super::scan::RecordScan;
use crate::coordinator::{Deadline, ResolvedWriteOptions};
use crate::service::INTERNAL_NAMESPACE;

/// The keys of the progress records share this many bytes. A replica ID follows.
const KEY_PREFIX_BYTES: usize = 14;

pub(in crate::coordinator) struct ErasureTracker {
    key_prefix: Key,
    pub(super) token_secret: [u8; 32],
    known: watch::Sender<Watermark>,
    progress_lock: Mutex<()>,
    pub(super) sweep_lock: Mutex<()>,
}

impl ErasureTracker {
    pub(in crate::coordinator) fn new(secret: &[u8; 32]) -> Self {
        Self {
            key_prefix: Key::derive_for_cluster_wide_record(secret, "erasure_progress", &[]),
            token_secret: blake3::derive_key("sojourn 2026-12 erasure receipt v1", secret),
            known: watch::Sender::default(),
            progress_lock: Mutex::default(),
            sweep_lock: Mutex::default(),
        }
    }

    /// Learns of the erasures that a record of the global partition stores or mentions.
    pub(in crate::coordinator) fn notice(&self, key: Key, record: &Session) {
        let mut found = NodeProgress::default();
        if self.is_progress_key(key) {
            found = NodeProgress::from_record(record);
        }
        tracked_erasures(record).for_each(|id| found.noticed.add(id));
        self.known.send_if_modified(|known| {
            let has_news = !known.covers_all(&found.noticed);
            known.merge(&found.noticed);
            has_news
        });
    }

    /// Returns all known erasures, as soon as one is not in `finished`.
    pub(super) async fn wait_for_work(&self, finished: &Watermark) -> Watermark {
        let mut known = self.known.subscribe();
        // The sender outlives this call.
        known
            .wait_for(|known| !finished.covers_all(known))
            .await
            .map(|known| known.clone())
            .unwrap_or_default()
    }

    fn is_progress_key(&self, key: Key) -> bool {
        key.0[..KEY_PREFIX_BYTES] == self.key_prefix.0[..KEY_PREFIX_BYTES]
    }

    fn progress_key(&self, replica: ReplicaId) -> Key {
        let mut key = self.key_prefix;
        key.0[KEY_PREFIX_BYTES..].copy_from_slice(&replica.0.to_be_bytes());
        key
    }

    /// Returns the key of the record that exists once the cluster has had an erasure. No node has the ID 0.
    fn flag_key(&self) -> Key {
        self.progress_key(ReplicaId(0))
    }
}

/// Omits another cluster's erasures, which arrive in any order. The import repeats each as a write of this cluster.
pub(super) fn tracked_erasures(record: &Session) -> impl Iterator<Item = ErasureId> {
    Erasure::read_all(record).map(|(id, _)| id).filter(|id| !id.dot().origin.is_from_another_cluster())
}

impl Erasures<'_> {
    pub(crate) fn is_erasure_progress_record(self, key: Key) -> bool {
        self.tracker.is_progress_key(key)
    }

    /// Must precede the write of an erasure, so that a restarted node searches for it.
    pub(super) async fn enable_erasures(self, deadline: Deadline) -> Result<(), Failure> {
        if !self.has_had_erasures().await? {
            self.coordinator
                .set_cluster_wide_flag(self.tracker.flag_key(), INTERNAL_NAMESPACE, deadline)
                .await?;
        }
        Ok(())
    }

    pub(super) async fn has_had_erasures(self) -> Result<bool, Failure> {
        Ok(self.coordinator.load_global_record(self.tracker.flag_key()).await?.is_some())
    }

    pub(super) async fn notice_stored_erasures(self) -> Result<(), Failure> {
        if self.has_had_erasures().await? {
            let mut scan = RecordScan::new(self.engine, self.coordinator.policy_and_principal_partition());
            while let Some((key, record)) = scan.next().await? {
                self.tracker.notice(key, &Session::decode(&record, &self.coordinator.decode_limits)?);
            }
        }
        Ok(())
    }

    pub(super) async fn load_own_progress(self) -> Result<NodeProgress, Failure> {
        self.load_progress(self.coordinator.router.local_replica()).await
    }

    /// Returns the progress of every node that may have data. A drained node counts until it is removed.
    pub(super) async fn load_all_progress(self) -> Result<Vec<(Node, NodeProgress)>, Failure> {
        let membership = self.coordinator.router.membership();
        let regions =
            membership.layout.replicas_for_writes(self.coordinator.policy_and_principal_partition());
        let mut all = Vec::new();
        for node in membership.nodes.values() {
            let is_replica =
                regions.and_then(|it| it.get(&node.region)).is_some_and(|it| it.contains(&node.replica));
            if is_replica || node.state == NodeState::Draining {
                all.push((node.clone(), self.load_progress(node.replica).await?));
            }
        }
        Ok(all)
    }

    async fn load_progress(self, replica: ReplicaId) -> Result<NodeProgress, Failure> {
        let record = self.coordinator.load_global_record(self.tracker.progress_key(replica)).await?;
        Ok(record.as_ref().map(NodeProgress::from_record).unwrap_or_default())
    }

    pub(super) async fn report_progress(self, update: impl FnOnce(&mut NodeProgress)) -> Result<(), Failure> {
        let _exclusive = self.tracker.progress_lock.lock().await;
        let reported = self.load_own_progress().await?;
        let mut progress = reported.clone();
        update(&mut progress);
        if progress == reported {
            return Ok(());
        }
        // Other nodes keep the report even if this one crashes, so the reported work must be on disk first.
        self.engine.wait_until_log_synced().await?;
        self.coordinator.wall_clock_ms_if_node_ready()?;
        let permanent = NamespacePolicy::default()
            .to_create_command(INTERNAL_NAMESPACE.into(), &SessionLimits::for_policies_and_principals());
        let create = Create { changes: progress.to_changes(), ..permanent };
        let key = self.tracker.progress_key(self.coordinator.router.local_replica());
        self.coordinator
            .upsert_principal_or_policy(
                key,
                create,
                ResolvedWriteOptions::default(),
                self.coordinator.default_deadline(),
            )
            .await
            .map(drop)
    }
}

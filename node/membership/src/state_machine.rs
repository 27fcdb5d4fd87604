//! The Raft state machine. It persists the whole [`ClusterState`] after each batch of log entries.

use std::io::Cursor;
use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sojourn_storage::store::keys::RaftKey;
use sojourn_storage::store::{Batch, Store, StoreError};
use tokio::sync::watch;

use super::disk::{self, MembershipStore};
use super::raft_types::{
    Entry, LogId, Snapshot, SnapshotMeta, StorageError, StorageIoError, StoredMembership, TypeConfig,
};
use super::{ChangeOutcome, ClusterState};

/// The state that results from applying the Raft log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct AppliedState {
    /// The ID of the last applied log entry.
    #[serde(rename = "last")]
    pub(super) last_applied_log_id: Option<LogId>,
    /// Raft's configuration of voters and learners.
    pub(super) membership: StoredMembership,
    pub(super) state: ClusterState,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredSnapshot {
    pub(super) meta: SnapshotMeta,
    pub(super) state: ClusterState,
}

/// The ID of the last log entry in the newest Raft snapshot on disk. The mutex is held while a snapshot is
/// written.
///
/// Raft can build a local snapshot while it installs a newer one from the leader. The older snapshot must not
/// overwrite the newer one, because the log entries between them have been deleted.
type NewestSnapshotLogId = Arc<Mutex<Option<LogId>>>;

pub(super) struct StateMachine {
    disk: MembershipStore,
    newest_snapshot_log_id: NewestSnapshotLogId,
    applied_state: AppliedState,
    cluster_state_sender: watch::Sender<Arc<ClusterState>>,
}

/// Builds a Raft snapshot from a copy of the state machine's state, which was taken when the builder was
/// created.
pub(super) struct SnapshotBuilder {
    disk: MembershipStore,
    newest_snapshot_log_id: NewestSnapshotLogId,
    applied_state: AppliedState,
}

impl StateMachine {
    /// Loads the Raft state machine from disk. Also returns a watch receiver that provides the cluster state
    /// after each applied change.
    pub(super) async fn open(
        disk: MembershipStore,
    ) -> Result<(Self, watch::Receiver<Arc<ClusterState>>), StoreError> {
        let applied_state: AppliedState =
            disk.read_raft_value(RaftKey::StateMachine).await?.unwrap_or_default();
        let stored: Option<StoredSnapshot> = disk.read_raft_value(RaftKey::Snapshot).await?;
        let newest_snapshot_log_id = Arc::new(Mutex::new(stored.and_then(|stored| stored.meta.last_log_id)));
        let (cluster_state_sender, watch) = watch::channel(Arc::new(applied_state.state.clone()));
        Ok((Self { disk, newest_snapshot_log_id, applied_state, cluster_state_sender }, watch))
    }

    async fn persist_and_publish_state(&self, snapshot: Option<&StoredSnapshot>) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        disk::put_raft_value(&mut batch, RaftKey::StateMachine, &self.applied_state)?;
        match snapshot {
            Some(snapshot) => {
                write_snapshot(&self.disk, &self.newest_snapshot_log_id, batch, snapshot).await?
            }
            None => self.disk.write_and_sync(batch).await?,
        }
        // Publish only after the sync, so that no task acts on a state that a crash could undo.
        self.cluster_state_sender.send_replace(Arc::new(self.applied_state.state.clone()));
        Ok(())
    }
}

/// Atomically writes `snapshot` together with `batch`. Writes nothing if a newer snapshot is already on disk.
async fn write_snapshot(
    disk: &MembershipStore,
    newest_snapshot_id: &NewestSnapshotLogId,
    mut batch: Batch,
    snapshot: &StoredSnapshot,
) -> Result<(), StoreError> {
    disk::put_raft_value(&mut batch, RaftKey::Snapshot, snapshot)?;
    let newest_snapshot_id = newest_snapshot_id.clone();
    let last = snapshot.meta.last_log_id;
    let write = move |store: &dyn Store| {
        let mut newest_snapshot_id = newest_snapshot_id.lock();
        if last < *newest_snapshot_id {
            return Ok(());
        }
        store.apply(batch)?;
        store.sync()?;
        *newest_snapshot_id = last;
        Ok(())
    };
    disk.run_on_store(write).await
}

impl AppliedState {
    pub(super) fn apply_log_entry(&mut self, entry: Entry) -> ChangeOutcome {
        self.last_applied_log_id = Some(entry.log_id);
        let outcome = match entry.payload {
            EntryPayload::Blank => ChangeOutcome::Done,
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                ChangeOutcome::Done
            }
            EntryPayload::Normal(change) => {
                let (state, outcome) = std::mem::take(&mut self.state).apply(&change);
                self.state = state;
                outcome
            }
        };
        self.state.epoch = entry.log_id.index;
        outcome
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.applied_state.last_applied_log_id, self.applied_state.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<ChangeOutcome>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let outcomes = entries.into_iter().map(|entry| self.applied_state.apply_log_entry(entry)).collect();
        let to_storage_error = |error| StorageIoError::write_state_machine(AnyError::new(&error));
        self.persist_and_publish_state(None).await.map_err(to_storage_error)?;
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let disk = self.disk.clone();
        let newest_snapshot_log_id = self.newest_snapshot_log_id.clone();
        SnapshotBuilder { disk, newest_snapshot_log_id, applied_state: self.applied_state.clone() }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let to_storage_error =
            |error| StorageIoError::write_snapshot(Some(meta.signature()), AnyError::new(&error));
        let state: ClusterState = disk::decode_json(snapshot.get_ref()).map_err(to_storage_error)?;
        let stored = StoredSnapshot { meta: meta.clone(), state: state.clone() };
        self.applied_state = AppliedState {
            last_applied_log_id: meta.last_log_id,
            membership: meta.last_membership.clone(),
            state,
        };
        self.persist_and_publish_state(Some(&stored)).await.map_err(to_storage_error)?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let to_storage_error = |error: StoreError| StorageIoError::read_snapshot(None, AnyError::new(&error));
        let stored: Option<StoredSnapshot> =
            self.disk.read_raft_value(RaftKey::Snapshot).await.map_err(to_storage_error)?;
        let to_snapshot = |stored: StoredSnapshot| {
            let bytes = disk::encode_json(&stored.state)?;
            Ok(Snapshot { meta: stored.meta, snapshot: Box::new(Cursor::new(bytes)) })
        };
        Ok(stored.map(to_snapshot).transpose().map_err(to_storage_error)?)
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let to_storage_error =
            |error: StoreError| StorageIoError::write_snapshot(None, AnyError::new(&error));
        let snapshot_id = self
            .applied_state
            .last_applied_log_id
            .map_or_else(|| "empty".to_owned(), |last| last.to_string());
        let meta = SnapshotMeta {
            last_log_id: self.applied_state.last_applied_log_id,
            last_membership: self.applied_state.membership.clone(),
            snapshot_id,
        };
        let bytes = disk::encode_json(&self.applied_state.state).map_err(to_storage_error)?;
        let stored = StoredSnapshot { meta: meta.clone(), state: self.applied_state.state.clone() };
        write_snapshot(&self.disk, &self.newest_snapshot_log_id, Batch::default(), &stored)
            .await
            .map_err(to_storage_error)?;
        Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) })
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;
    use sojourn_base::env::Environment;
    use sojourn_storage::store::{SimDisk, Store};

    use super::*;

    fn log_id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, 1), index)
    }

    #[tokio::test]
    async fn older_snapshot_does_not_overwrite_installed_snapshot() {
        let store: Arc<dyn Store> = Arc::new(SimDisk::default().open());
        let disk = || MembershipStore::new(store.clone(), Environment::real().spawn);
        let (mut machine, _states) = StateMachine::open(disk()).await.unwrap();
        machine.applied_state.last_applied_log_id = Some(log_id(3));
        let mut stale_builder = machine.get_snapshot_builder().await;
        let last_log_id = Some(log_id(9));
        let meta = SnapshotMeta { last_log_id, snapshot_id: "9".into(), ..SnapshotMeta::default() };
        let state = disk::encode_json(&ClusterState::default()).unwrap();
        machine.install_snapshot(&meta, Box::new(Cursor::new(state))).await.unwrap();
        stale_builder.build_snapshot().await.unwrap();
        let current = machine.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta.last_log_id, last_log_id);
        let (mut reopened, _states) = StateMachine::open(disk()).await.unwrap();
        stale_builder.build_snapshot().await.unwrap();
        assert_eq!(reopened.get_current_snapshot().await.unwrap().unwrap().meta.last_log_id, last_log_id);
        assert_eq!(reopened.applied_state().await.unwrap().0, last_log_id);
    }
}

//! Stores the Raft log and vote in the node's store.
//!
//! Every write is synced before it is reported to Raft, as Raft's safety requires. No entry is cached, because
//! the log is short (see `snapshot_entries`) and membership changes are rare.

use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, LogState, OptionalSend, RaftLogReader, Vote};
use parking_lot::Mutex;
use sojourn_storage::store::keys::{KeyRange, RaftKey, StoreKey};
use sojourn_storage::store::{Batch, Store, StoreError, Tree};

use super::MembershipError;
use super::disk::{self, MembershipStore};
use super::raft_types::{Entry, LogId, StorageError, StorageIoError, TypeConfig};

#[derive(Clone)]
pub(super) struct RaftLogStore {
    disk: MembershipStore,
    /// A majority recovery compares this between survivors, so it must be known while the disk stalls. Raft reads the log's
    /// state when it starts, and is the only writer.
    last_log_id: Arc<Mutex<Option<LogId>>>,
}

impl RaftLogStore {
    pub(super) fn new(disk: MembershipStore) -> Self {
        Self { disk, last_log_id: Arc::default() }
    }

    /// Returns the term and index of the last log entry, or `(0, 0)` if there is none.
    pub(super) fn last_term_and_index(&self) -> (u64, u64) {
        self.last_log_id.lock().map_or((0, 0), |last| (last.leader_id.term, last.index))
    }

    fn record_log_extension(&self, log_id: Option<LogId>) {
        let mut last_log_id = self.last_log_id.lock();
        *last_log_id = log_id.max(*last_log_id);
    }

    /// Makes a node that was the leader win a new election before it leads again.
    ///
    /// openraft would resume the old term. If the disk was restored from a snapshot, the node would then reuse the
    /// IDs of log entries that it has lost, and its membership would permanently differ from its peers'.
    pub(super) async fn give_up_leadership(&mut self, raft_id: u64) -> Result<(), MembershipError> {
        let to_error = |error: StorageError| MembershipError::Stopped { detail: error.to_string() };
        match self.read_vote().await.map_err(to_error)? {
            Some(vote) if vote.is_committed() && vote.leader_id().voted_for() == Some(raft_id) => {
                self.save_vote(&Vote::new(vote.leader_id().term, raft_id)).await.map_err(to_error)
            }
            _ => Ok(()),
        }
    }

    /// Deletes the Raft log entries in `range`. If `purged` is given, atomically records it as the ID of the
    /// last entry that was purged from the start of the log.
    async fn remove_log_entries(&self, range: KeyRange, purged: Option<LogId>) -> Result<(), StoreError> {
        let removal = move |store: &dyn Store| {
            let mut batch = Batch::default();
            for (key, _) in store.scan(Tree::Raft, &range.from, &range.to, usize::MAX)? {
                batch.remove(Tree::Raft, key);
            }
            if let Some(purged) = purged {
                disk::put_raft_value(&mut batch, RaftKey::LastPurged, &purged)?;
            }
            store.apply(batch)?;
            store.sync()
        };
        self.disk.run_on_store(removal).await
    }
}

/// Returns the range of storage keys that covers the Raft log from entry `index` to its end.
fn key_range_for_log_from_index(index: u64) -> KeyRange {
    KeyRange { from: RaftKey::Log(index).encode(), to: RaftKey::log_upper_bound() }
}

impl RaftLogReader<TypeConfig> for RaftLogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let range = match range.end_bound() {
            Bound::Included(index) => RaftKey::log_range(from, index.saturating_add(1)),
            Bound::Excluded(index) => RaftKey::log_range(from, *index),
            Bound::Unbounded => key_range_for_log_from_index(from),
        };
        let read = self.disk.run_on_store(move |store| {
            let entries = store.scan(Tree::Raft, &range.from, &range.to, usize::MAX)?;
            entries.iter().map(|(_, value)| disk::decode_stored_value(value)).collect()
        });
        read.await.map_err(|error| StorageIoError::read_logs(AnyError::new(&error)).into())
    }

    /// Returns the Raft log entries in `start..end`. Returns no entries if the entry at `start` has already
    /// been purged from the log.
    ///
    /// openraft requests purged entries if a follower turns out to have fewer entries than it once
    /// acknowledged. Returning only the later entries would leave a gap in the follower's log.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        let entries = self.try_get_log_entries(start..end).await?;
        let has_first_entry = entries.first().is_none_or(|first| first.log_id.index == start);
        Ok(if has_first_entry { entries } else { Vec::new() })
    }
}

impl RaftLogStorage<TypeConfig> for RaftLogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let read = self.disk.run_on_store(|store| {
            let purged: Option<LogId> = disk::read_raft_value_blocking(store, RaftKey::LastPurged)?;
            let last = store.last_before(Tree::Raft, &RaftKey::log_upper_bound())?;
            // The same tree also stores the vote and the state machine, so the key that was found may not be
            // a log entry.
            let last = last.filter(|(key, _)| matches!(RaftKey::decode(key), Ok(RaftKey::Log(_))));
            let last: Option<Entry> = last.map(|(_, value)| disk::decode_stored_value(&value)).transpose()?;
            let last_log_id = last.map(|entry| entry.log_id).or(purged);
            Ok(LogState { last_purged_log_id: purged, last_log_id })
        });
        let state = read.await.map_err(|error| StorageIoError::read_logs(AnyError::new(&error)))?;
        *self.last_log_id.lock() = state.last_log_id;
        Ok(state)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Result<(), StorageError> {
        let to_storage_error = |error| StorageIoError::write_vote(AnyError::new(&error));
        let mut batch = Batch::default();
        disk::put_raft_value(&mut batch, RaftKey::Vote, vote).map_err(to_storage_error)?;
        Ok(self.disk.write_and_sync(batch).await.map_err(to_storage_error)?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<u64>>, StorageError> {
        let read = self.disk.read_raft_value(RaftKey::Vote).await;
        read.map_err(|error| StorageIoError::read_vote(AnyError::new(&error)).into())
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut batch = Batch::default();
        let to_storage_error =
            |error: StoreError| StorageError::from(StorageIoError::write_logs(AnyError::new(&error)));
        let mut last_log_id = None;
        for entry in entries {
            last_log_id = Some(entry.log_id);
            disk::put_raft_value(&mut batch, RaftKey::Log(entry.log_id.index), &entry)
                .map_err(to_storage_error)?;
        }
        self.disk.write_and_sync(batch).await.map_err(to_storage_error)?;
        self.record_log_extension(last_log_id);
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let removed = self.remove_log_entries(key_range_for_log_from_index(log_id.index), None).await;
        removed.map_err(|error| StorageIoError::write_logs(AnyError::new(&error)))?;
        // Only the disk knows the term of the entry that is now last.
        self.get_log_state().await.map(drop)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let range = RaftKey::log_range(0, log_id.index.saturating_add(1));
        let removed = self.remove_log_entries(range, Some(log_id)).await;
        removed.map_err(|error| StorageIoError::write_logs(AnyError::new(&error)))?;
        // A snapshot from the leader can end beyond the log.
        self.record_log_extension(Some(log_id));
        Ok(())
    }
}

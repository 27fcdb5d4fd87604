//! Loads records from the store and validates them.
//!
//! Handing a read to another thread costs more than most reads do. A reader thread therefore keeps serving
//! queued reads until the queue is empty.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::session::{DecodeError, Key, Session};
use tokio::sync::oneshot;

use crate::engine::error::EngineError;
use crate::engine::partition::deltas::ChangedRecordParts;
use crate::engine::partition::{LoadedRecord, StoreReadOutcome};
use crate::engine::shared::EngineShared;
use crate::store::keys::{RecordKey, StoreKey};
use crate::store::{StoreError, Tree};

impl EngineShared {
    /// Reads a record from the store after a cache miss. `eviction_count_before_read` is returned with the
    /// record, so that the caller can detect an eviction during the read, which may have made the result
    /// stale.
    pub(in crate::engine) async fn load_record(
        self: &Arc<Self>,
        key: Key,
        eviction_count_before_read: u64,
    ) -> Result<LoadedRecord, EngineError> {
        self.event_counters.disk_reads.fetch_add(1, Ordering::Relaxed);
        let _waiting = self.disk_backlog.add_operation();
        let (send, receive) = oneshot::channel();
        if self.disk_read_queue.lock().enqueue(key, send, self.env.clock.monotonic()) {
            let shared = Arc::clone(self);
            self.env.spawn.blocking(Box::new(move || shared.drain_read_queue()));
        }
        let stored = receive.await.map_err(|_| EngineError::not_ready("the storage engine has stopped"))?;
        let loaded = LoadedRecord { key, read_outcome: stored?, eviction_count_before_read };
        self.merge_postponed_writes(&loaded)?;
        Ok(loaded)
    }

    /// Serves queued reads until the queue is empty. Blocks on disk I/O.
    fn drain_read_queue(&self) {
        loop {
            let (key, result_sender) = {
                let mut reads = self.disk_read_queue.lock();
                let Some(next) = reads.pending_reads.pop_front() else {
                    // Decrement under the same lock that found the queue empty. Otherwise, a new read could
                    // rely on a thread that is about to exit.
                    reads.reader_thread_count -= 1;
                    return;
                };
                next
            };
            let stored = self.stop_writes_on_disk_failure(self.read_stored_record(key));
            self.disk_read_queue.lock().record_progress(self.env.clock.monotonic());
            // The requester may have been canceled.
            let _ = result_sender.send(stored);
        }
    }

    /// Reads a record from the store and validates it. Blocks on disk I/O.
    pub(in crate::engine) fn read_stored_record(&self, key: Key) -> Result<StoreReadOutcome, StoreError> {
        let found = self.store.get(Tree::Records, &self.store_key_for_record(key).encode());
        self.classify_read_result(
            key,
            found.transpose().map(|state| self.validate_and_merge_delta(key, state?.into())),
        )
    }

    /// Validates a record that a scan returned, and merges in any changed fields that are stored separately
    /// (its delta). Blocks on disk I/O.
    pub(in crate::engine) fn merge_delta_into_scanned_record(
        &self,
        key: Key,
        state: Bytes,
    ) -> Result<StoreReadOutcome, StoreError> {
        self.classify_read_result(key, Some(self.validate_and_merge_delta(key, state)))
    }

    fn store_key_for_record(&self, key: Key) -> RecordKey {
        RecordKey { partition: key.partition(self.config.partition_count), key }
    }

    /// Classifies the result of reading a record from the store as intact, absent or corrupt. A corrupt
    /// record is logged, and queued to be fetched from peers.
    fn classify_read_result(
        &self,
        key: Key,
        read_result: Option<Result<(Bytes, Option<ChangedRecordParts>), StoreError>>,
    ) -> Result<StoreReadOutcome, StoreError> {
        match read_result {
            None => Ok(StoreReadOutcome::Absent),
            Some(Ok((state, base))) => Ok(StoreReadOutcome::Intact(state, base)),
            Some(Err(StoreError::Corrupt { detail, .. })) => Ok(self.report_corrupt_record(key, &detail)),
            Some(Err(error)) => Err(error),
        }
    }

    /// Validates a stored record. Also reads and merges its delta, which stores the
    /// fields that changed after the record was last written in full. Blocks on disk I/O.
    ///
    /// A checkpoint may rewrite the record between the two reads, which makes the result stale. That is
    /// harmless: such a record is either still cached or was just evicted, and the caller discards the result
    /// in both cases.
    fn validate_and_merge_delta(
        &self,
        key: Key,
        state: Bytes,
    ) -> Result<(Bytes, Option<ChangedRecordParts>), StoreError> {
        let mut session = Session::decode(&state, &self.decode_limits).map_err(malformed_record_error)?;
        let is_large = state.len() >= self.config.base_bytes_min;
        let Some(delta) = self.store.get(Tree::Deltas, &self.store_key_for_record(key).encode())? else {
            return Ok((state, is_large.then(ChangedRecordParts::default)));
        };
        let delta = Session::decode(&delta.into(), &self.decode_limits).map_err(malformed_record_error)?;
        let changed = ChangedRecordParts::from_session_change(&delta);
        session.merge(delta);
        Ok((session.encode(), (is_large || !changed.is_touch()).then_some(changed)))
    }

    fn report_corrupt_record(&self, key: Key, detail: &str) -> StoreReadOutcome {
        if sojourn_model::injected_bug!(CorruptIsAbsent) {
            return StoreReadOutcome::Absent;
        }
        self.event_counters.corrupt_records.fetch_add(1, Ordering::Relaxed);
        sojourn_base::error!(
            partition = self.store_key_for_record(key).partition.0,
            detail,
            "found a corrupt record on disk; fetching it from peers"
        );
        self.incomplete_record_fetch_queue.push(key);
        StoreReadOutcome::Corrupt
    }

    /// Decodes a record's bytes into a session. A decoding failure is reported as a corrupt record.
    pub(in crate::engine) fn decode_stored_session(&self, state: &Bytes) -> Result<Session, EngineError> {
        Session::decode(state, &self.decode_limits).map_err(corrupt_record_error)
    }
}

/// Creates the error for a cached record that cannot be decoded, although it was validated when it entered
/// memory.
pub(in crate::engine) fn corrupt_record_error(error: DecodeError) -> EngineError {
    EngineError::Store(malformed_record_error(error))
}

fn malformed_record_error(error: DecodeError) -> StoreError {
    StoreError::Corrupt { place: "a session record".into(), detail: error.to_string() }
}

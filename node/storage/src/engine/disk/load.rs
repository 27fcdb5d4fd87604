//! Loads records from the store and validates them.
//!
//! Handing a read to another thread costs more than most reads do. A reader thread therefore keeps serving
//! queued reads until the queue is empty.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::session::{DecodeError, Key, Session};
use tokio::sync::oneshot;

use crate::engine::error::EngineError;
use crate::engine::partition::deltas::Base;
use crate::engine::partition::{Loaded, Stored};
use crate::engine::shared::Shared;
use crate::store::keys::{RecordKey, StoreKey};
use crate::store::{StoreError, Tree};

/// The maximum number of threads that read records concurrently.
const READERS_MAX: usize = 8;

/// Another reader thread is started when more than this many reads are queued per running thread.
const READS_A_READER: usize = 8;

/// The record reads that are waiting for a reader thread.
#[derive(Default)]
pub(in crate::engine) struct Reads {
    waiting: VecDeque<(Key, oneshot::Sender<Result<Stored, StoreError>>)>,
    readers: usize,
}

impl Reads {
    /// Queues a read. Returns true if the caller must start another reader thread.
    fn add(&mut self, key: Key, answer: oneshot::Sender<Result<Stored, StoreError>>) -> bool {
        self.waiting.push_back((key, answer));
        let is_another_wanted =
            self.readers < READERS_MAX && self.waiting.len() > READS_A_READER * self.readers;
        self.readers += usize::from(is_another_wanted);
        is_another_wanted
    }
}

impl Shared {
    /// Loads a record that is not in memory. `evictions` is the eviction count that `PartitionState::look_up`
    /// returned for the cache miss.
    pub(in crate::engine) async fn load(
        self: &Arc<Self>,
        key: Key,
        evictions: u64,
    ) -> Result<Loaded, EngineError> {
        self.counters.disk_reads.fetch_add(1, Ordering::Relaxed);
        let (send, receive) = oneshot::channel();
        if self.reads.lock().add(key, send) {
            let shared = Arc::clone(self);
            self.env.spawn.blocking(Box::new(move || shared.read_waiting()));
        }
        let stored = receive.await.map_err(|_| EngineError::not_ready("the storage engine has stopped"))?;
        Ok(Loaded { key, stored: stored?, evictions })
    }

    /// Serves queued reads until the queue is empty. Blocks on disk I/O.
    fn read_waiting(&self) {
        loop {
            let (key, answer) = {
                let mut reads = self.reads.lock();
                let Some(next) = reads.waiting.pop_front() else {
                    // Decrement under the same lock that found the queue empty. Otherwise, a new read could
                    // rely on a thread that is about to exit.
                    reads.readers -= 1;
                    return;
                };
                next
            };
            // The requester may have been canceled.
            let _ = answer.send(self.used_disk(self.stored_record(key)));
        }
    }

    /// Reads a record from the store and validates it. Blocks on disk I/O.
    pub(in crate::engine) fn stored_record(&self, key: Key) -> Result<Stored, StoreError> {
        let found = self.store.get(Tree::Records, &self.place(key).encode());
        self.intact(key, found.transpose().map(|state| self.with_delta(key, state?.into())))
    }

    /// Validates a record that a scan returned, and merges its delta if it has one. Blocks on disk I/O.
    pub(in crate::engine) fn scanned_record(&self, key: Key, state: Bytes) -> Result<Stored, StoreError> {
        self.intact(key, Some(self.with_delta(key, state)))
    }

    fn place(&self, key: Key) -> RecordKey {
        RecordKey { partition: key.partition(self.config.partition_count), key }
    }

    /// Converts the result of a store read into a `StoredRecord`, and reports the record if it is corrupt.
    fn intact(
        &self,
        key: Key,
        found: Option<Result<(Bytes, Option<Base>), StoreError>>,
    ) -> Result<Stored, StoreError> {
        match found {
            None => Ok(Stored::Nothing),
            Some(Ok((state, base))) => Ok(Stored::Record(state, base)),
            Some(Err(StoreError::Corrupt { detail, .. })) => Ok(self.report_corrupt(key, &detail)),
            Some(Err(error)) => Err(error),
        }
    }

    /// Validates a stored record and, if it is large, merges its delta into it. Blocks on disk I/O.
    ///
    /// A checkpoint may run between reading the record and reading its delta, which makes the result stale.
    /// That race is harmless: as for any read that precedes a checkpoint, the caller sees that the record was
    /// evicted since, and discards the result.
    fn with_delta(&self, key: Key, state: Bytes) -> Result<(Bytes, Option<Base>), StoreError> {
        let mut session = Session::decode(&state, &self.decode).map_err(malformed)?;
        if state.len() < self.config.base_bytes_min {
            return Ok((state, None));
        }
        let Some(delta) = self.store.get(Tree::Deltas, &self.place(key).encode())? else {
            return Ok((state, Some(Base::read(None))));
        };
        let delta = Session::decode(&delta.into(), &self.decode).map_err(malformed)?;
        let base = Base::read(Some(&delta));
        session.merge(delta);
        Ok((session.encode(), Some(base)))
    }

    fn report_corrupt(&self, key: Key, detail: &str) -> Stored {
        if sojourn_model::injected_bug!(CorruptIsAbsent) {
            return Stored::Nothing;
        }
        self.counters.corrupt_records.fetch_add(1, Ordering::Relaxed);
        sojourn_base::error!(
            partition = self.place(key).partition.0,
            detail,
            "found a corrupt record on disk; fetching it from peers"
        );
        self.partial_keys.push(key);
        Stored::Corrupt
    }

    /// Decodes a cached record.
    pub(in crate::engine) fn decode(&self, state: &Bytes) -> Result<Session, EngineError> {
        Session::decode(state, &self.decode).map_err(corrupt)
    }
}

/// Creates the error for a cached record that cannot be decoded, although it was validated when it entered
/// memory.
pub(in crate::engine) fn corrupt(error: DecodeError) -> EngineError {
    EngineError::Store(malformed(error))
}

fn malformed(error: DecodeError) -> StoreError {
    StoreError::Corrupt { place: "a session record".into(), detail: error.to_string() }
}

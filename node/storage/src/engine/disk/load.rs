//! Reads records from the store and checks them.
//!
//! To hand a read to another thread costs more than most reads. So a thread that reads goes on with those that have come
//! meanwhile.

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

/// Threads that read records at the same time.
const READERS_MAX: usize = 8;

/// So many reads wait for each thread at work before another one begins.
const READS_A_READER: usize = 8;

/// Reads that wait for a thread.
#[derive(Default)]
pub(in crate::engine) struct Reads {
    waiting: VecDeque<(Key, oneshot::Sender<Result<Stored, StoreError>>)>,
    readers: usize,
}

impl Reads {
    /// Adds a read. True if another thread is to begin.
    fn add(&mut self, key: Key, answer: oneshot::Sender<Result<Stored, StoreError>>) -> bool {
        self.waiting.push_back((key, answer));
        let is_another_wanted =
            self.readers < READERS_MAX && self.waiting.len() > READS_A_READER * self.readers;
        self.readers += usize::from(is_another_wanted);
        is_another_wanted
    }
}

impl Shared {
    /// Reads a record that is not in memory; `evictions` as `PartitionState::look_up` gave it.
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

    /// Reads until nothing waits. Waits for the disk.
    fn read_waiting(&self) {
        loop {
            let (key, answer) = {
                let mut reads = self.reads.lock();
                let Some(next) = reads.waiting.pop_front() else {
                    reads.readers -= 1;
                    return;
                };
                next
            };
            // Who asked may have gone.
            let _ = answer.send(self.used_disk(self.stored_record(key)));
        }
    }

    /// Reads and checks a record. Waits for the disk.
    pub(in crate::engine) fn stored_record(&self, key: Key) -> Result<Stored, StoreError> {
        let found = self.store.get(Tree::Records, &self.place(key).encode());
        self.intact(key, found.transpose().map(|state| self.with_delta(key, state?.into())))
    }

    /// The rest of a record that a scan has found in the store. Waits for the disk.
    pub(in crate::engine) fn scanned_record(&self, key: Key, state: Bytes) -> Result<Stored, StoreError> {
        self.intact(key, Some(self.with_delta(key, state)))
    }

    fn place(&self, key: Key) -> RecordKey {
        RecordKey { partition: key.partition(self.config.partition_count), key }
    }

    /// Reports a record that is corrupt.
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

    /// Checks a record of the store, and merges into a large one what has changed since the store took it whole. Waits for
    /// the disk.
    ///
    /// A checkpoint may come between the two reads. What this gives is outdated then, like any record that was read
    /// before a checkpoint wrote it, and whoever asked finds that it was evicted since.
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

    /// Decodes a record that memory holds.
    pub(in crate::engine) fn decode(&self, state: &Bytes) -> Result<Session, EngineError> {
        Session::decode(state, &self.decode).map_err(corrupt)
    }
}

/// A record cannot be decoded although it was checked when it came into memory.
pub(in crate::engine) fn corrupt(error: DecodeError) -> EngineError {
    EngineError::Store(malformed(error))
}

fn malformed(error: DecodeError) -> StoreError {
    StoreError::Corrupt { place: "a session record".into(), detail: error.to_string() }
}

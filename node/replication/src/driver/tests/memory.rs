//! An in-memory `Replica` implementation for tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_model::session::{Dot, Key, Origin, Partition, ReplicaId, VersionVector};
use sojourn_storage::engine::{
    ClockSkewCheckResult, ClockState, LogEntry, LogGap, LogPage, LogRange, WritesInPeerRecords,
};
use tokio::sync::{broadcast, mpsc};

use crate::core::{LocalStorageView, WallClockSanityLimits};
use crate::{
    ApplyBatchOutcome, CommittedEntries, KeysToCheckSubscription, LocalWriteSubscription,
    RecordWithVersionVectors, Replica, ReplicaError,
};

pub(super) const PARTITION_COUNT: u32 = 4;

pub(super) fn key_in_partition(partition: u8) -> Key {
    let mut key = [9; 16];
    key[0] = partition * 64;
    Key(key)
}

#[derive(Default)]
struct ReplicaData {
    log: BTreeMap<(Partition, Origin), BTreeMap<u64, LogEntry>>,
    base_vectors: BTreeMap<Partition, VersionVector>,
    states: BTreeMap<Key, Bytes>,
}

pub(super) struct InMemoryReplica {
    pub(super) local_origin: Origin,
    /// A test holds this lock to stall the replica's disk.
    pub(super) disk: tokio::sync::Mutex<()>,
    /// The number of entries in each call of `apply`, including a stalled one.
    pub(super) applied_batch_sizes: Mutex<Vec<usize>>,
    inner: Mutex<ReplicaData>,
    commits: broadcast::Sender<Arc<LogEntry>>,
    partial_key_sender: mpsc::UnboundedSender<Key>,
    partial_key_receiver: Mutex<Option<mpsc::UnboundedReceiver<Key>>>,
}

impl InMemoryReplica {
    pub(super) fn new(replica: u16) -> Arc<Self> {
        let (partial_key_sender, partial_keys) = mpsc::unbounded_channel();
        Arc::new(Self {
            local_origin: Origin { replica: ReplicaId(replica), incarnation: 1 },
            disk: tokio::sync::Mutex::default(),
            applied_batch_sizes: Mutex::default(),
            inner: Mutex::default(),
            commits: broadcast::Sender::new(1_000),
            partial_key_sender,
            partial_key_receiver: Mutex::new(Some(partial_keys)),
        })
    }

    pub(super) fn write(&self, key: Key, fragment: &'static [u8], ack: bool) -> (Partition, u64) {
        let partition = key.partition(PARTITION_COUNT);
        let mut inner = self.inner.lock();
        let seq = inner.vector(partition).get(&self.local_origin) + 1;
        let entry = LogEntry {
            origin: self.local_origin,
            seq,
            key,
            ack,
            fragment: Bytes::from_static(fragment),
            trace: None,
        };
        inner.log.entry((partition, self.local_origin)).or_default().insert(seq, entry.clone());
        let _ = self.commits.send(Arc::new(entry));
        (partition, seq)
    }

    pub(super) fn entry_count(&self) -> usize {
        self.inner.lock().log.values().map(BTreeMap::len).sum()
    }

    /// Deletes the log entries of `partition` but keeps its version vector, as log truncation does.
    pub(super) fn truncate_log(&self, partition: Partition) {
        let mut inner = self.inner.lock();
        let vector = inner.vector(partition);
        inner.base_vectors.insert(partition, vector);
        inner.log.retain(|(entry_partition, _), _| *entry_partition != partition);
    }

    pub(super) fn put_state(&self, key: Key, state: &[u8]) {
        self.inner.lock().states.insert(key, Bytes::copy_from_slice(state));
    }

    pub(super) fn state(&self, key: Key) -> Option<Bytes> {
        self.inner.lock().states.get(&key).cloned()
    }

    pub(super) fn report_partial(&self, key: Key) {
        self.partial_key_sender.send(key).unwrap();
    }

    pub(super) fn version_vector(&self, partition: Partition) -> VersionVector {
        self.inner.lock().vector(partition)
    }
}

impl ReplicaData {
    fn vector(&self, partition: Partition) -> VersionVector {
        let mut vector = self.base_vectors.get(&partition).cloned().unwrap_or_default();
        for ((entry_partition, origin), entries) in &self.log {
            let mut seq = vector.get(origin);
            while *entry_partition == partition && entries.contains_key(&(seq + 1)) {
                seq += 1;
            }
            if *entry_partition == partition && seq > 0 {
                vector.dots.insert(*origin, seq);
            }
        }
        vector
    }
}

struct CommitSubscription(broadcast::Receiver<Arc<LogEntry>>);

#[async_trait]
impl LocalWriteSubscription for CommitSubscription {
    async fn next(&mut self) -> CommittedEntries {
        match self.0.recv().await {
            Ok(entry) => CommittedEntries { entries: vec![entry], skipped: false },
            Err(broadcast::error::RecvError::Lagged(_)) => {
                CommittedEntries { entries: Vec::new(), skipped: true }
            }
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }

    async fn urgent(&mut self) {}
}

struct PartialKeySubscription(mpsc::UnboundedReceiver<Key>);

#[async_trait]
impl KeysToCheckSubscription for PartialKeySubscription {
    async fn next(&mut self) -> Vec<Key> {
        match self.0.recv().await {
            Some(key) => vec![key],
            None => std::future::pending().await,
        }
    }
}

struct EmptyKeySubscription;

#[async_trait]
impl KeysToCheckSubscription for EmptyKeySubscription {
    async fn next(&mut self) -> Vec<Key> {
        std::future::pending().await
    }
}

impl LocalStorageView for InMemoryReplica {
    fn vector(&self, partition: Partition) -> VersionVector {
        self.version_vector(partition)
    }

    fn seen(&self, partition: Partition) -> VersionVector {
        let mut seen = self.version_vector(partition);
        for ((entry_partition, origin), entries) in &self.inner.lock().log {
            let last = entries.keys().next_back().filter(|_| *entry_partition == partition);
            if let Some(last) = last.filter(|last| **last > seen.get(origin)) {
                seen.dots.insert(*origin, *last);
            }
        }
        seen
    }

    fn gaps(&self) -> Vec<LogGap> {
        Vec::new()
    }

    fn holds_any(&self, _: LogGap) -> bool {
        true
    }

    fn digest(&self, _: Partition) -> u128 {
        0
    }

    fn retired_origins(&self, _: Partition) -> sojourn_model::session::RetiredOrigins {
        Default::default()
    }

    fn origins_with_deferred_writes(&self) -> std::collections::BTreeSet<sojourn_model::session::Origin> {
        Default::default()
    }

    fn first_log_block_not_fsynced(&self) -> u64 {
        0
    }

    fn is_kept(&self, partition: Partition) -> bool {
        !self.version_vector(partition).dots.is_empty()
    }
}

#[async_trait]
impl Replica for InMemoryReplica {
    fn origin(&self) -> Origin {
        self.local_origin
    }

    async fn persist(&self) -> Result<(), ReplicaError> {
        Ok(())
    }

    fn pass_over(&self, _: LogGap) {}

    fn release(&self, partitions: Vec<Partition>) {
        let mut inner = self.inner.lock();
        inner.log.retain(|(partition, _), _| !partitions.contains(partition));
        inner.base_vectors.retain(|partition, _| !partitions.contains(partition));
        inner.states.retain(|key, _| !partitions.contains(&key.partition(PARTITION_COUNT)));
    }

    fn clock_bounds(&self) -> WallClockSanityLimits {
        WallClockSanityLimits { offset_max_ms: 500, wall_ms_min: 0 }
    }

    fn set_clock(&self, verdict: ClockSkewCheckResult) {
        assert_ne!(verdict.state, ClockState::Off);
    }

    fn commits(&self) -> Box<dyn LocalWriteSubscription> {
        Box::new(CommitSubscription(self.commits.subscribe()))
    }

    fn partial_keys(&self) -> Box<dyn KeysToCheckSubscription> {
        Box::new(PartialKeySubscription(self.partial_key_receiver.lock().take().unwrap()))
    }

    fn idle_keys(&self) -> Box<dyn KeysToCheckSubscription> {
        Box::new(EmptyKeySubscription)
    }

    async fn head(&self, _: Key) -> Result<Option<Bytes>, ReplicaError> {
        Ok(None)
    }

    async fn lapse(&self, _: Key, _: Vec<Bytes>) -> Result<bool, ReplicaError> {
        Ok(false)
    }

    fn partials(&self, _: Partition, _: usize) -> Vec<Key> {
        Vec::new()
    }

    fn seen_in_records(&self, partition: Partition) -> VersionVector {
        self.version_vector(partition)
    }

    async fn apply(&self, entries: Vec<LogEntry>) -> Result<ApplyBatchOutcome, ReplicaError> {
        self.applied_batch_sizes.lock().push(entries.len());
        drop(self.disk.lock().await);
        let mut inner = self.inner.lock();
        let mut applied = ApplyBatchOutcome::default();
        for entry in entries {
            applied
                .present
                .push((entry.key.partition(PARTITION_COUNT), Dot { origin: entry.origin, seq: entry.seq }));
            applied.new.push(Arc::new(entry.clone()));
            let log_key = (entry.key.partition(PARTITION_COUNT), entry.origin);
            inner.log.entry(log_key).or_default().insert(entry.seq, entry);
        }
        Ok(applied)
    }

    async fn forgo(&self, _: Key, _: &VersionVector) -> Result<bool, ReplicaError> {
        Ok(false)
    }

    async fn synced(&self) -> Result<(), ReplicaError> {
        Ok(())
    }

    async fn read_log(&self, ranges: &[LogRange], _bytes_max: usize) -> LogPage {
        let inner = self.inner.lock();
        let mut page = LogPage::default();
        for &LogRange { partition, origin, after_seq, last_seq_inclusive } in ranges {
            if inner.base_vectors.get(&partition).is_some_and(|base| base.get(&origin) > after_seq) {
                page.partitions_with_truncated_log.push(partition);
                continue;
            }
            let entries = inner.log.get(&(partition, origin)).into_iter();
            page.entries.extend(
                entries
                    .flat_map(|by_seq| by_seq.range(after_seq + 1..=last_seq_inclusive))
                    .map(|(_, entry)| entry.clone()),
            );
            page.last_seq_read.insert((partition, origin), last_seq_inclusive);
        }
        page
    }

    fn allow_serving_requests_until(&self, _: std::time::Duration) {}

    fn retire_origins(&self, _: Partition, _: sojourn_model::session::RetiredOrigins) {}

    fn check_for_disk_rollback(&self, _: sojourn_storage::engine::DiskHighWaterMark) {}

    fn throttle_writes(&self, _: std::time::Duration) {}

    async fn merge_states(
        &self,
        partition: Partition,
        states: Vec<(Key, Bytes)>,
        covered: WritesInPeerRecords,
    ) -> Result<(), ReplicaError> {
        let mut inner = self.inner.lock();
        inner.states.extend(states);
        if let WritesInPeerRecords::Partition { whole, .. } = covered {
            inner.base_vectors.insert(partition, whole);
        }
        Ok(())
    }

    async fn scan(
        &self,
        partition: Partition,
        after: Option<Key>,
        items_max: usize,
    ) -> Result<Vec<(Key, Bytes)>, ReplicaError> {
        let inner = self.inner.lock();
        let states = inner.states.iter().filter(|(key, _)| key.partition(PARTITION_COUNT) == partition);
        let rest = states.filter(|(key, _)| Some(**key) > after);
        Ok(rest.take(items_max).map(|(key, state)| (*key, state.clone())).collect())
    }

    fn record_count(&self, partition: Partition) -> u64 {
        self.inner.lock().states.keys().filter(|key| key.partition(PARTITION_COUNT) == partition).count()
            as u64
    }

    async fn encoded_record(&self, key: Key) -> Result<Option<Bytes>, ReplicaError> {
        Ok(self.state(key))
    }

    async fn read(&self, key: Key) -> Result<RecordWithVersionVectors, ReplicaError> {
        let vector = self.version_vector(key.partition(PARTITION_COUNT));
        Ok(RecordWithVersionVectors {
            state: self.state(key),
            seen: vector.clone(),
            vector,
            held_in_part: false,
        })
    }
}

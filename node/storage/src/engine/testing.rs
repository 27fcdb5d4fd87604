//! Test fixtures that run engines on a simulated disk with a manual clock.

#![allow(missing_docs, clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "test support")]

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::env::{Clock, Environment, SharedRng, Spawn, TcpNetwork, TokioSpawn};
use sojourn_model::session::{Origin, ReplicaId, Session, Value, ValueKind, VersionVector};

use super::*;
use crate::store::{Crash, EncryptedStore, SimDisk, Store};

pub const START_MS: u64 = 1_800_000_000_000;

pub struct TestClock(pub AtomicU64);

impl Clock for TestClock {
    fn wall_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.wall_ms())
    }
}

/// A spawner that runs disk work inline, so that no I/O is in flight at a simulated crash.
pub struct InlineSpawn;

impl Spawn for InlineSpawn {
    fn spawn(&self, name: &'static str, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        TokioSpawn.spawn(name, task);
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

/// A spawner that queues disk work until the test calls `run_queued`.
#[derive(Default)]
pub struct QueuedSpawn(pub Mutex<Vec<Box<dyn FnOnce() + Send>>>);

impl QueuedSpawn {
    pub fn run_queued(&self) {
        let queued = std::mem::take(&mut *self.0.lock());
        queued.into_iter().for_each(|work| work());
    }
}

impl Spawn for QueuedSpawn {
    fn spawn(&self, name: &'static str, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        TokioSpawn.spawn(name, task);
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.lock().push(work);
    }
}

pub struct TestNode {
    pub disk: SimDisk,
    pub clock: Arc<TestClock>,
    pub replica_id: u16,
    pub config: EngineConfig,
}

impl TestNode {
    pub fn new(replica_id: u16) -> Self {
        let config = EngineConfig {
            partition_count: 2,
            block_bytes_max: 1_024,
            base_bytes_min: 100,
            ..EngineConfig::default()
        };
        Self {
            disk: SimDisk::new(),
            clock: Arc::new(TestClock(AtomicU64::new(START_MS))),
            replica_id,
            config,
        }
    }

    pub fn open(&self) -> Arc<Engine> {
        self.open_with_store(Arc::new(self.disk.open()))
    }

    pub fn open_encrypted(&self) -> Arc<Engine> {
        let rng = SharedRng::from_seed(1);
        self.open_with_store(Arc::new(
            EncryptedStore::open(Arc::new(self.disk.open()), &[7; 32], &rng).unwrap(),
        ))
    }

    pub fn open_with_store(&self, store: Arc<dyn Store>) -> Arc<Engine> {
        self.open_with_store_and_spawner(store, Arc::new(InlineSpawn))
    }

    pub fn open_with_store_and_spawner(&self, store: Arc<dyn Store>, spawn: Arc<dyn Spawn>) -> Arc<Engine> {
        let env = Environment {
            clock: self.clock.clone(),
            rng: SharedRng::from_seed(1),
            network: Arc::new(TcpNetwork),
            spawn,
        };
        let engine = Engine::open(store, self.config.clone(), env).unwrap();
        engine.set_replica_id(ReplicaId(self.replica_id));
        engine.maintenance().start_workers();
        engine
    }

    pub fn crash_and_reopen(&self, engine: Arc<Engine>) -> Arc<Engine> {
        drop(engine);
        self.disk.crash(Crash::Clean);
        self.open()
    }
}

pub fn advance_clock(node: &TestNode, ms: u64) {
    node.clock.0.fetch_add(ms, Ordering::Relaxed);
}

/// Marks the engine's clock as trusted, so that the engine may delete expired records.
pub fn trust_clock(engine: &Engine) {
    engine.set_clock_verdict(ClockSkewCheckResult {
        state: ClockState::Alone,
        ..ClockSkewCheckResult::default()
    });
}

pub fn key(number: u8) -> Key {
    Key([number; 16])
}

pub fn create_command() -> Command {
    Command::Create(Create {
        namespace: "web".into(),
        idle_timeout_ms: 1_800_000,
        absolute_timeout_ms: 3_600_000,
        changes: Changes::default(),
    })
}

pub fn set_attribute(name: &str, value: &str) -> Command {
    let value = Value { kind: ValueKind::Text, bytes: Bytes::copy_from_slice(value.as_bytes()) };
    let changes = Changes { set_attributes: vec![(name.into(), value)], ..Changes::default() };
    Command::Update(Update { changes, ..Update::default() })
}

pub fn revoke_command() -> Command {
    Command::Revoke { reason: "logout".into() }
}

pub fn add_to_counter(amount: i64) -> Command {
    let changes = Changes { add_counters: vec![("n".into(), amount)], ..Changes::default() };
    Command::Update(Update { changes, ..Update::default() })
}

pub fn synced_options() -> ExecuteOptions {
    ExecuteOptions { durability: Durability::Synced, ..ExecuteOptions::default() }
}

/// Returns the coverage for individual records that contain exactly the writes in `vector`.
pub fn record_coverage(vector: VersionVector) -> WritesInPeerRecords {
    WritesInPeerRecords::EachRecord { whole: vector.clone(), seen: vector }
}

/// Returns the coverage for a complete partition transfer that contains exactly the writes in `vector`.
pub fn partition_coverage(vector: VersionVector) -> WritesInPeerRecords {
    WritesInPeerRecords::Partition { whole: vector.clone(), seen: vector }
}

/// Returns a coverage that guarantees no writes, and reports none ahead of the receiver.
pub fn unknown_coverage() -> WritesInPeerRecords {
    WritesInPeerRecords::Unknown { seen: VersionVector::new() }
}

pub async fn run_command(
    engine: &Engine,
    number: u8,
    command: Command,
) -> Result<CommittedWrite, EngineError> {
    engine.execute(key(number), command, &ExecuteOptions::default()).await
}

pub async fn read_attribute(engine: &Engine, number: u8, name: &str) -> Option<Bytes> {
    let record = engine.read(key(number)).await.unwrap()?;
    let session = Session::decode(&record.state, &engine.shared.decode_limits).unwrap();
    session.body()?.attributes.get(name)?.value().map(|value| value.bytes.clone())
}

pub async fn recompute_digest(engine: &Engine, partition: Partition) -> PartitionDigest {
    let records = engine.scan(partition, None, 1_000).await.unwrap();
    PartitionDigest::from_records(records.iter().map(|(key, state)| (key, state.as_ref())))
}

pub async fn all_log_entries(engine: &Engine) -> Vec<LogEntry> {
    let mut entries = Vec::new();
    for partition in [Partition(0), Partition(1)] {
        for origin in engine.version_vector_for_peers(partition).dots.keys() {
            let mut seq = 0;
            loop {
                let page = engine.read_origin_entries(partition, *origin, seq, 2_000).await.unwrap();
                let Some(last) = page.last() else { break };
                assert!(
                    page.iter().map(|entry| entry.seq).eq(seq + 1..=last.seq),
                    "the log must have no gaps"
                );
                seq = last.seq;
                entries.extend(page);
            }
        }
    }
    entries
}

impl Engine {
    /// Reads one page of an origin's log entries. Returns an error if the log no longer has them.
    pub async fn read_origin_entries(
        &self,
        partition: Partition,
        origin: Origin,
        after_seq: u64,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, &'static str> {
        let page = self
            .read_log(&[LogRange { partition, origin, after_seq, last_seq_inclusive: u64::MAX }], bytes_max)
            .await;
        if page.entries.is_empty() && !page.partitions_with_truncated_log.is_empty() {
            Err("truncated")
        } else {
            Ok(page.entries)
        }
    }
}

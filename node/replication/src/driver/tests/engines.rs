//! Tests of replication over loopback with the real engine on simulated disks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use sojourn_base::env::{Environment, Rng, SeedableRng, StdRng};
use sojourn_model::command::{Changes, Command, Create, Update};
use sojourn_model::session::codec::extract_compression_template;
use sojourn_model::session::{Key, Partition, ReplicaId, Value, ValueKind};
use sojourn_proto::replication::v1::frame::Kind;
use sojourn_storage::engine::{CommittedWrite, Engine, EngineConfig, ExecuteOptions, LogEntry};
use sojourn_storage::store::SimDisk;

use super::cluster::{Cluster, eventually};
use super::memory::{PARTITION_COUNT, key_in_partition};
use crate::Consistency;
use crate::batch::{BatchCodecParams, LogBatchEncoder};
use crate::driver::sent_bytes::FRAMING_BYTES;
use crate::driver::wire;

const TIMEOUT: Duration = Duration::from_secs(10);

async fn start_engine_cluster(regions: &[&str]) -> Cluster<Engine> {
    let cluster = Cluster::start_with(regions, |id| {
        let config = EngineConfig { partition_count: PARTITION_COUNT, ..EngineConfig::default() };
        let engine = Engine::open(Arc::new(SimDisk::new().open()), config, Environment::real()).unwrap();
        engine.set_replica_id(ReplicaId(id));
        engine.start_workers();
        engine
    });
    let cluster = cluster.await;
    cluster.wait_until_linked().await;
    let is_trusted = || cluster.nodes.iter().all(|node| node.replica.trusted_wall_ms().is_ok());
    eventually("all nodes have verified their clocks", is_trusted).await;
    cluster
}

fn set_attribute(name: &str, bytes: Bytes) -> Changes {
    let value = Value { kind: ValueKind::Data, bytes };
    Changes { set_attributes: vec![(name.into(), value)], ..Changes::default() }
}

fn create_command() -> Command {
    Command::Create(Create {
        namespace: "web".into(),
        idle_timeout_ms: 1_800_000,
        absolute_timeout_ms: 86_400_000,
        changes: set_attribute("cart", Bytes::from_static(b"empty")),
    })
}

fn update_command(name: &str, bytes: Bytes) -> Command {
    Command::Update(Update { changes: set_attribute(name, bytes), ..Update::default() })
}

async fn write_with_ack(engine: &Engine, command: Command) -> CommittedWrite {
    let options = ExecuteOptions { ack: true, ..ExecuteOptions::default() };
    engine.execute(key_in_partition(1), command, &options).await.unwrap()
}

#[tokio::test]
async fn concurrent_writes_from_all_regions_converge() {
    let cluster = start_engine_cluster(&["eu", "eu", "us", "us", "ap"]).await;
    let partition = Partition(1);
    let created = write_with_ack(&cluster.nodes[0].replica, create_command()).await;
    let wait = |node: usize, dot| {
        cluster.nodes[node].replication.wait_for_confirmations(partition, dot, Consistency::All, TIMEOUT)
    };
    wait(0, created.dot.unwrap()).await.unwrap();
    let fields = ["a", "b", "c", "d", "e"];
    let mut dots = Vec::new();
    for (index, field) in fields.iter().enumerate() {
        dots.push(
            write_with_ack(
                &cluster.nodes[index].replica,
                update_command(field, Bytes::from_static(b"value")),
            )
            .await
            .dot
            .unwrap(),
        );
    }
    for (index, dot) in dots.into_iter().enumerate() {
        wait(index, dot).await.unwrap();
    }
    let digests = || cluster.nodes.iter().map(|node| node.replica.digest(partition)).collect::<Vec<_>>();
    eventually("all digests match", || digests().windows(2).all(|pair| pair[0] == pair[1])).await;
    assert_eq!(digests()[0].records, 1);
}

/// Uses different sessions and random values, so that compression only removes what real traffic would
/// repeat.
#[tokio::test]
async fn single_attribute_update_is_small_on_the_wire() {
    let cluster = start_engine_cluster(&["eu"]).await;
    let engine = &cluster.nodes[0].replica;
    let mut rng = StdRng::seed_from_u64(1);
    let keys: Vec<Key> = (0..102).map(|_| Key(rng.random())).collect();
    for key in &keys {
        engine.execute(*key, create_command(), &ExecuteOptions::default()).await.unwrap();
    }
    let mut feed = engine.subscribe_commits();
    for key in &keys {
        let value = rng.random::<[u8; 20]>();
        let command = update_command("theme", Bytes::copy_from_slice(&value));
        engine.execute(*key, command, &ExecuteOptions::default()).await.unwrap();
    }
    let mut entries: Vec<Arc<LogEntry>> = Vec::new();
    while entries.len() < keys.len() {
        entries.extend(feed.next().await);
    }
    let fragment_bytes = entries[1].fragment.len();
    let entries: Vec<_> =
        (0..).zip(&entries).map(|(position, entry)| with_realistic_timestamps(entry, position)).collect();
    let mut encoder =
        LogBatchEncoder::new(BatchCodecParams { sender: engine.origin(), partition_count: PARTITION_COUNT });
    let mut wire_bytes = |entries: &[Arc<LogEntry>]| {
        let batch = wire::frame_without_traces(Kind::Batch(encoder.encode(entries, true, 512).into()));
        batch.encoded_len() + FRAMING_BYTES as usize
    };
    let first = wire_bytes(&entries[..1]);
    let alone = wire_bytes(&entries[1..2]);
    let together = wire_bytes(&entries[2..]).div_ceil(100);
    println!("fragment {fragment_bytes}; sent: first {first}, alone {alone}, of 100 together {together}");
    assert!(
        alone <= 64 && together <= 45,
        "bytes per entry: {alone} unbatched, {together} in a batch of 100"
    );
}

/// Returns a copy of `entry` with realistic timestamps. The session becomes up to a day older. The first
/// writes are a second apart, and later ones milliseconds apart, as they would be within one batch.
fn with_realistic_timestamps(entry: &LogEntry, position: u64) -> Arc<LogEntry> {
    let (shape, mut fields) = extract_compression_template(&entry.fragment, entry.seq).unwrap();
    fields.created_hlc -= (position * 7_919_993 % 86_400_000) << 16;
    fields.timestamp_hlc += (position.min(2) * 1_009 + position * 2) << 16;
    Arc::new(LogEntry { fragment: shape.fill_placeholders(&fields), ..entry.clone() })
}

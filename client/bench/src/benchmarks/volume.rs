//! Measures how request cost and memory grow with the number of sessions on one node, with one peer server as
//! a control. Also measures what a node keeps of an ended key.

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use super::deployment::{CONNECTION_COUNT, Deployment, VALUE_BYTES};
use super::peer::{PeerBinary, PeerTopology};
use super::scrape;
use crate::args::BenchArgs;
use crate::bench_cluster::BenchCluster;
use crate::procfs;
use crate::report::BenchReport;
use crate::resp::closed_loop::ClosedLoop;
use crate::resp::{Expected, RandomSessions, RequestSource, SessionCommand, SessionEncoder};
use crate::side_by_side::SideBySide;

const TITLE: &str = "Data volume";
const PIPELINE_DEPTH: usize = 16;
/// The sessions are stored in steps of this size, between which the progress is updated.
const POPULATE_STEP: u64 = 500_000;
/// The free memory per session without which the benchmark does not start.
const REQUIRED_BYTES_PER_SESSION: u64 = 2 * VALUE_BYTES as u64;

/// A metric's name and unit, and the function that selects it.
type VolumeMetric = (&'static str, &'static str, fn(&VolumeResult) -> f64);

const METRICS: [VolumeMetric; 4] = [
    ("CPU per new session", "µs", |result| result.create_cpu_us),
    ("CPU per GET", "µs", |result| result.read_cpu_us),
    ("CPU per SET", "µs", |result| result.write_cpu_us),
    ("resident memory per session", "bytes", |result| result.resident_bytes_per_session),
];

/// The result of one system at one number of sessions.
struct VolumeResult {
    create_cpu_us: f64,
    read_cpu_us: f64,
    write_cpu_us: f64,
    resident_bytes_per_session: f64,
}

/// Measures one system after the other, because both might not fit in memory together.
pub(crate) async fn run(
    args: &BenchArgs,
    peer: &PeerBinary,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let mut volumes = args.volumes.clone();
    volumes.sort_unstable();
    volumes.dedup();
    let (Some(&smallest), Some(&largest)) = (volumes.first(), volumes.last()) else { return Ok(()) };
    ensure_enough_memory(largest)?;
    let sojourn_results = measure_system(start_node(args).await?, &volumes, progress).await?;
    let peer_server = Deployment::start_peer(peer, PeerTopology::default()).await?;
    let peer_results = measure_system(peer_server, &volumes, progress).await?;
    let method = vec![
        "One node that caches every session, and one server with appendonly yes.".to_owned(),
        format!(
            "Express sessions of {VALUE_BYTES} bytes. At each volume, {smallest} GETs and as many SETs of \
             uniformly random keys."
        ),
        format!(
            "{CONNECTION_COUNT} connections at pipeline {PIPELINE_DEPTH}. CPU is counted until idle, and memory is \
             the whole process after the SETs."
        ),
    ];
    let mut table = SideBySide::new(TITLE, &peer.name, method);
    let results = [&sojourn_results, &peer_results];
    for (name, unit, select) in METRICS {
        for (index, volume) in volumes.iter().enumerate() {
            table.add_row(
                &format!("{name}, {volume} sessions"),
                results.map(|it| select(&it[index])),
                unit,
                "",
            );
        }
        if largest > smallest {
            let growth = results.map(|it| select(&it[volumes.len() - 1]) / select(&it[0]));
            table.add_row(&format!("{name}, {largest} / {smallest} sessions"), growth, "×", "");
        }
    }
    report.side_by_side.push(table);
    progress.set_message(format!("{TITLE}: ended keys"));
    measure_ended_keys(args, smallest, report).await
}

fn ensure_enough_memory(session_count: u64) -> Result<(), CliError> {
    let required_bytes = session_count.saturating_mul(REQUIRED_BYTES_PER_SESSION);
    match procfs::available_memory_bytes() {
        Some(available_bytes) if available_bytes < required_bytes => Err(CliError::Other(format!(
            "{session_count} sessions need at least {} MiB of memory, but {} MiB is available; lower --volumes",
            required_bytes >> 20,
            available_bytes >> 20
        ))),
        _ => Ok(()),
    }
}

async fn start_node(args: &BenchArgs) -> Result<Deployment, CliError> {
    Deployment::from_cluster(BenchCluster::start_with_unlimited_cache(args, 1).await?).await
}

/// Grows the system through the ascending `volumes`, and then stops it.
async fn measure_system(
    system: Deployment,
    volumes: &[u64],
    progress: &ProgressSpinner,
) -> Result<Vec<VolumeResult>, CliError> {
    let show = |step: String| progress.set_message(format!("{TITLE}, {}: {step}", system.name));
    let load =
        ClosedLoop { connection_count: CONNECTION_COUNT, pipeline_depth: PIPELINE_DEPTH, ..ClosedLoop::BULK };
    let mut encoder = SessionEncoder::new(VALUE_BYTES);
    let mut results = Vec::new();
    let mut stored_count = 0;
    for &volume in volumes {
        let before = system.usage()?;
        for start in (stored_count..volume).step_by(POPULATE_STEP as usize) {
            show(format!("stored {start} of {volume} sessions"));
            system.populate(&mut encoder, start..volume.min(start + POPULATE_STEP)).await?;
        }
        show(format!("{volume} sessions, waiting until idle"));
        let create_cpu_us = system.wait_until_idle().await?.cpu_us_per_request(before, volume - stored_count);
        stored_count = volume;
        let mut measure_cpu_us = async |command| {
            show(format!(
                "{volume} sessions, {}",
                if command == SessionCommand::Get { "reads" } else { "writes" }
            ));
            let source = RandomSessions { encoder: &mut encoder, command, sessions: 0..volume };
            let before = system.usage()?;
            send_all(&system, load, &mut Limited { source, remaining_count: volumes[0] }).await?;
            Ok::<_, CliError>(
                system.wait_until_idle_after(command).await?.cpu_us_per_request(before, volumes[0]),
            )
        };
        results.push(VolumeResult {
            create_cpu_us,
            read_cpu_us: measure_cpu_us(SessionCommand::Get).await?,
            write_cpu_us: measure_cpu_us(SessionCommand::Set).await?,
            resident_bytes_per_session: system.mean_per_server(procfs::resident_memory_bytes)?
                / volume as f64,
        });
    }
    system.stop().await?;
    Ok(results)
}

/// Logs `key_count` sessions in and out on an empty node, twice. The first round also fills the node's
/// fixed-size buffers, so only the second counts for memory. Disk space changes in steps, so both count for
/// it.
async fn measure_ended_keys(
    args: &BenchArgs,
    key_count: u64,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let node = start_node(args).await?;
    let database_bytes = async || -> Result<f64, CliError> {
        let total = scrape::sum_series(node.cluster()?, &["sojourn_disk_bytes "]).await?;
        Ok(total - scrape::sum_series(node.cluster()?, &["sojourn_log_bytes "]).await?)
    };
    let empty_database_bytes = database_bytes().await?;
    let mut logins = LoginsAndLogouts { encoder: SessionEncoder::new(VALUE_BYTES), request_count: 0 };
    let mut run_round = async || {
        send_all(
            &node,
            ClosedLoop::BULK,
            &mut Limited { source: &mut logins, remaining_count: 2 * key_count },
        )
        .await?;
        node.wait_until_idle().await?;
        node.mean_per_server(procfs::resident_memory_bytes)
    };
    let resident_bytes_before = run_round().await?;
    let memory_bytes = (run_round().await? - resident_bytes_before) / key_count as f64;
    let disk_bytes = (database_bytes().await? - empty_database_bytes) / (2 * key_count) as f64;
    report.add_metric("resident memory per ended key", memory_bytes, "bytes", "");
    report.add_metric("disk per ended key, excluding the log", disk_bytes, "bytes", "");
    node.stop().await
}

/// Fails unless every request succeeds.
async fn send_all(
    system: &Deployment,
    load: ClosedLoop,
    source: &mut impl RequestSource,
) -> Result<(), CliError> {
    match load.run(&system.endpoints, source).await?.describe_failures() {
        Some(failures) => Err(CliError::Other(format!("requests to {} failed: {failures}", system.name))),
        None => Ok(()),
    }
}

/// The first requests of another source.
struct Limited<S> {
    source: S,
    remaining_count: u64,
}

impl<S: RequestSource> RequestSource for Limited<S> {
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Option<Expected> {
        self.remaining_count = self.remaining_count.checked_sub(1)?;
        self.source.encode_next(out)
    }
}

/// Creates each session and deletes it with the next request. With an even pipeline depth, both requests use
/// the same connection, and so run in order.
struct LoginsAndLogouts {
    encoder: SessionEncoder,
    request_count: u64,
}

impl RequestSource for &mut LoginsAndLogouts {
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Option<Expected> {
        let command =
            if self.request_count.is_multiple_of(2) { SessionCommand::Set } else { SessionCommand::Delete };
        let session = self.request_count / 2;
        self.request_count += 1;
        Some(self.encoder.encode(command, session, out))
    }
}

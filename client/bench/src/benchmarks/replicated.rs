//! The headline benchmark: the cost of a three-node region compared with a primary and two replicas.

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use super::deployment::{CONNECTION_COUNT, Deployment, VALUE_BYTES};
use super::peer::{PeerBinary, PeerTopology};
use super::redis::RedisTransport;
use crate::args::BenchArgs;
use crate::bench_cluster::BenchCluster;
use crate::procfs;
use crate::report::{BYTES_PER_MIB, BenchReport};
use crate::resp::closed_loop::ClosedLoop;
use crate::resp::{RandomSessions, SessionCommand, SessionEncoder};
use crate::side_by_side::SideBySide;

/// The number of sessions in both systems.
pub(super) const SESSION_COUNT: u64 = 100_000;
const PEER_REPLICA_COUNT: u8 = 2;
/// Long enough to include checkpoints and rewrites of the append-only file.
pub(super) const MEASUREMENT_S_DEFAULT: u64 = 10;

/// A workload, with the goals for its ratios.
struct Case {
    command: SessionCommand,
    pipeline_depth: usize,
    cpu_goal: &'static str,
    p99_goal: &'static str,
}

const CASES: [Case; 4] = [
    Case { command: SessionCommand::Get, pipeline_depth: 1, cpu_goal: "≤ 1", p99_goal: "" },
    Case { command: SessionCommand::Get, pipeline_depth: 16, cpu_goal: "≤ 1.2", p99_goal: "" },
    Case { command: SessionCommand::Set, pipeline_depth: 1, cpu_goal: "≤ 1.5", p99_goal: "≤ 1.5" },
    Case { command: SessionCommand::Set, pipeline_depth: 16, cpu_goal: "≤ 1.5", p99_goal: "≤ 1.5" },
];

/// The result of one workload on one system.
struct Cost {
    requests_per_s: f64,
    cpu_us_per_request: f64,
    p99_ms: f64,
    failure_count: u64,
}

/// Compares both systems, first without and then with TLS.
pub(crate) async fn run(
    args: &BenchArgs,
    peer: &PeerBinary,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    for (transport, label) in [(RedisTransport::Plaintext, "without TLS"), (RedisTransport::Tls, "with TLS")]
    {
        let title = format!("Replicated, {label}");
        progress.set_message(format!("{title}: starting the servers"));
        let results = SideBySide::new(&title, &peer.name, describe_method(transport));
        let systems = start_both_systems(args, peer, transport).await?;
        let mut comparison =
            Comparison { args, progress, encoder: SessionEncoder::new(VALUE_BYTES), results, report };
        comparison.measure(&systems).await?;
        let results = comparison.results;
        report.side_by_side.push(results);
        for system in systems {
            system.stop().await?;
        }
    }
    Ok(())
}

/// Starts a three-node region and a primary with two replicas, and returns them in that order.
pub(super) async fn start_both_systems(
    args: &BenchArgs,
    peer: &PeerBinary,
    transport: RedisTransport,
) -> Result<[Deployment; 2], CliError> {
    let uses_tls = transport == RedisTransport::Tls;
    let cluster = BenchCluster::start_region(args, u16::from(PEER_REPLICA_COUNT) + 1, |spec| {
        spec.redis_uses_tls = uses_tls;
    })
    .await?;
    let topology = PeerTopology {
        replica_count: PEER_REPLICA_COUNT.into(),
        primary_host: None,
        certificates: uses_tls.then(|| cluster.state()),
    };
    let peer = Deployment::start_peer(peer, topology).await?;
    Ok([Deployment::from_cluster(cluster).await?, peer])
}

fn describe_method(transport: RedisTransport) -> Vec<String> {
    let links = match transport {
        RedisTransport::Plaintext => "Clients and the peer's replication use no TLS.",
        RedisTransport::Tls => "Clients and the peer's replication use TLS.",
    };
    vec![
        "A region of 3 nodes, and a primary with 2 replicas (appendonly yes, appendfsync everysec, no snapshots)."
            .to_owned(),
        format!("{links} Sojourn's node-to-node links always use mutual TLS."),
        format!(
            "{SESSION_COUNT} Express sessions of {VALUE_BYTES} bytes, uniformly random keys, \
             {CONNECTION_COUNT} connections, closed loop."
        ),
        "Connections are spread over all three servers, except that the peer's writes go to its primary."
            .to_owned(),
        "CPU is that of all three servers and their child processes, until they are idle again.".to_owned(),
        "Sojourn acknowledges a SET after its replicas have applied it. The peer does so only in the WAIT rows."
            .to_owned(),
    ]
}

struct Comparison<'a> {
    args: &'a BenchArgs,
    progress: &'a ProgressSpinner,
    encoder: SessionEncoder,
    results: SideBySide,
    report: &'a mut BenchReport,
}

impl Comparison<'_> {
    async fn measure(&mut self, systems: &[Deployment; 2]) -> Result<(), CliError> {
        let [sojourn, peer] = systems;
        for system in systems {
            self.show_progress(system, "storing the sessions");
            system.populate(&mut self.encoder, 0..SESSION_COUNT).await?;
            system.wait_until_idle().await?;
        }
        for case in &CASES {
            let is_write = case.command == SessionCommand::Set;
            let name = format!("{}, pipeline {}", if is_write { "SET" } else { "GET" }, case.pipeline_depth);
            let control_name = format!("{name}, peer with WAIT");
            let mut control_cost = None;
            if is_write {
                control_cost = Some(self.measure_cost(peer, &control_name, case, PEER_REPLICA_COUNT).await?);
            }
            let peer_cost = self.measure_cost(peer, &name, case, 0).await?;
            // Sojourn goes last. Its long quiet period also gives the peer's allocator time to release
            // memory.
            let sojourn_cost = self.measure_cost(sojourn, &name, case, 0).await?;
            self.add_rows(&name, [&sojourn_cost, &peer_cost], case.cpu_goal, case.p99_goal);
            if let Some(control_cost) = &control_cost {
                self.add_rows(&control_name, [&sojourn_cost, control_cost], "", "");
            }
        }
        let memory_mib = |read_stat| -> Result<_, CliError> {
            Ok([sojourn.mean_per_server(read_stat)?, peer.mean_per_server(read_stat)?]
                .map(|bytes| bytes / BYTES_PER_MIB))
        };
        let resident_mib = memory_mib(procfs::resident_memory_bytes)?;
        self.results.add_row("resident memory per server after the writes", resident_mib, "MiB", "≤ 1.3");
        let peak_mib = memory_mib(procfs::peak_resident_memory_bytes)?;
        self.results.add_row("peak resident memory per server", peak_mib, "MiB", "");
        Ok(())
    }

    /// Runs one workload on a system that is idle, and leaves it idle.
    async fn measure_cost(
        &mut self,
        system: &Deployment,
        name: &str,
        case: &Case,
        awaited_replica_count: u8,
    ) -> Result<Cost, CliError> {
        self.show_progress(system, name);
        let is_write = case.command == SessionCommand::Set;
        let load = ClosedLoop {
            connection_count: CONNECTION_COUNT,
            pipeline_depth: case.pipeline_depth,
            awaited_replica_count,
            warmup: self.args.warmup,
            duration: self.args.measurement_duration_or(MEASUREMENT_S_DEFAULT),
        };
        let endpoints = if is_write { system.writable_endpoints() } else { &system.endpoints };
        let mut requests =
            RandomSessions { encoder: &mut self.encoder, command: case.command, sessions: 0..SESSION_COUNT };
        let before = system.usage()?;
        let tally = load.run(endpoints, &mut requests).await?;
        self.report.note_failures(&format!("{}, {}: {name}", self.results.title, system.name), &tally);
        self.show_progress(system, &format!("{name}, waiting until idle"));
        let after = system.wait_until_idle_after(case.command).await?;
        Ok(Cost {
            p99_ms: tally.latencies.quantile_ms(0.99)?,
            requests_per_s: load.throughput_per_s(&tally),
            // Deferred work cannot be split between the warm-up and the measurement, so both count.
            cpu_us_per_request: after.cpu_us_per_request(before, tally.success_count),
            failure_count: tally.failure_count(),
        })
    }

    fn add_rows(&mut self, name: &str, costs: [&Cost; 2], cpu_goal: &str, p99_goal: &str) {
        let mut add_row = |metric: &str, value: fn(&Cost) -> f64, unit, goal| {
            self.results.add_row(&format!("{name}: {metric}"), costs.map(value), unit, goal);
        };
        add_row("throughput", |cost| cost.requests_per_s, "requests/s", "");
        add_row("CPU per request", |cost| cost.cpu_us_per_request, "µs", cpu_goal);
        add_row("p99 latency", |cost| cost.p99_ms, "ms", p99_goal);
        if costs.iter().any(|cost| cost.failure_count > 0) {
            add_row("failed requests", |cost| cost.failure_count as f64, "", "");
        }
    }

    fn show_progress(&self, system: &Deployment, step: &str) {
        self.progress.set_message(format!("{}, {}: {step}", self.results.title, system.name));
    }
}

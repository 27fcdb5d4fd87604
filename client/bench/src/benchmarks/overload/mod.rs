//! Offers a node in a memory cgroup five times the load that it can serve, and checks that it survives, keeps
//! serving, and still logs sessions out.
//!
//! The node also gets a CPU quota. Without one, a load generator on the same machine could not offer a
//! multiple of the node's capacity.
//!
//! An idle node is faster at first, because it buffers changed records and defers their checkpoint. That burst
//! is reported too, but capacity is what the node sustains. The peak and the overload therefore both start with
//! a full write buffer. Capacity also falls as new sessions enlarge the database, so the peak is measured both
//! before and after the overload.

mod cgroup;
mod grpc;
mod redis;
mod traffic;

use std::time::Duration;

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::progress::ProgressSpinner;

use self::cgroup::{Cgroup, NodeCgroups};
use self::grpc::GrpcTraffic;
use self::redis::RedisTraffic;
use self::traffic::{
    ACTIVE_SESSION_COUNT, CREATE_PERCENT, InitialSessions, LOGOUTS_PER_S, READ_PERCENT, SESSION_BYTES,
    Traffic, UPDATE_PERCENT,
};
use super::deployment::Deployment;
use super::scrape;
use crate::args::BenchArgs;
use crate::bench_cluster::BenchCluster;
use crate::report::{BYTES_PER_MIB, BenchReport};
use crate::tally::{DROPPED_BY_CLIENT, NO_REPLY, NOT_SENT_IN_TIME, Tally};
use crate::{procfs, single_thread};

const OVERLOAD_S_DEFAULT: u64 = 60;
const OVERLOAD_FACTOR: f64 = 5.0;
/// The share of the intended load that the generator must offer for the run to count.
const OFFERED_SHARE_MIN: f64 = 0.95;
/// The share of the time that the generator's thread may be running or waiting for a core. Above it, requests
/// and responses queue up inside the generator, which would be mistaken for a slow node.
const GENERATOR_BUSY_PERCENT_MAX: f64 = 80.0;
/// The peak is the better closed-loop goodput with one or this many requests in flight per connection.
const DEPTH_MAX: usize = 16;
/// Each measurement of the peak takes the overload's duration divided by this.
const PEAK_DURATION_DIVISOR: u32 = 3;
/// The write buffer is filled in steps of this length, until it stops growing.
const FILL_STEP: Duration = Duration::from_millis(500);
const FILL_STEPS_MAX: usize = 12;
/// The share of the cache that the write buffer must reach to count as full. Its limit is three quarters, which
/// includes the records that are being written.
const FULL_WRITE_BUFFER_CACHE_SHARE: f64 = 0.65;
/// A response that takes longer is of no use to a web request.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a killed node may take to exit after its connections have failed.
const NODE_EXIT_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Port {
    Redis,
    Grpc,
}

/// Overloads each port of a new cluster.
pub(crate) async fn run(args: &BenchArgs, progress: &ProgressSpinner, report: &mut BenchReport) {
    report.notes.push(format!(
        "overload: each node has {} MiB without swap, and {}% of a core. It starts with enough sessions of \
         {SESSION_BYTES} bytes to fill that memory. Requests are {READ_PERCENT}% reads and {UPDATE_PERCENT}% \
         updates of {ACTIVE_SESSION_COUNT} active sessions, and {CREATE_PERCENT}% new sessions. A separate \
         client logs out {LOGOUTS_PER_S} old sessions per second.",
        args.memory_limit >> 20,
        args.cpu_limit,
    ));
    for (port, title) in [(Port::Redis, "Redis port overload"), (Port::Grpc, "gRPC overload")] {
        let benchmark = async |report: &mut BenchReport| {
            single_thread::run(overload_new_cluster(args, port, title, progress, report)).await
        };
        report.run_benchmark(progress, title, benchmark).await;
    }
}

async fn overload_new_cluster(
    args: &BenchArgs,
    port: Port,
    title: &str,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let cgroups = NodeCgroups::create(args.nodes, args.memory_limit)?;
    let cluster = BenchCluster::start_region(args, args.nodes, |_| ()).await?;
    let processes = cluster.local_cluster()?;
    // A node derives its memory budget from its cgroup at startup.
    for (node, cgroup) in cluster.state().nodes.iter().zip(&cgroups.nodes) {
        processes.stop_node(&node.name).await?;
        cgroups.start_inside(cgroup, processes.restart_node(&node.name)).await?;
        processes.wait_until_ready(|_| ()).await?;
    }
    let nodes = Deployment::from_cluster(cluster).await?;
    let mut run =
        OverloadRun { args, title, nodes: &nodes, cgroups: &cgroups.nodes, progress, report, step: "" };
    if let Err(error) = run.prepare_and_measure(port).await {
        tokio::time::sleep(NODE_EXIT_DELAY).await;
        // A dead node is the cause of whichever request failed first.
        let cause = nodes.cluster()?.local_cluster()?.ensure_no_node_crashed().await.err().unwrap_or(error);
        return Err(CliError::Other(format!(
            "while {}, with {} OOM kills: {cause}",
            run.step,
            run.oom_kill_count()?
        )));
    }
    nodes.stop().await
}

fn offered_count(load: &Tally) -> u64 {
    load.success_count + load.failure_count() - load.failure_count_for(NOT_SENT_IN_TIME)
}

fn generator_runnable_us() -> Result<u64, CliError> {
    procfs::thread_runnable_us()
        .ok_or_else(|| CliError::Other("the kernel does not report scheduler statistics".into()))
}

struct OverloadRun<'a> {
    args: &'a BenchArgs,
    title: &'a str,
    nodes: &'a Deployment,
    cgroups: &'a [Cgroup],
    progress: &'a ProgressSpinner,
    report: &'a mut BenchReport,
    step: &'static str,
}

impl OverloadRun<'_> {
    async fn prepare_and_measure(&mut self, port: Port) -> Result<(), CliError> {
        self.begin("storing the sessions");
        let duration = self.args.measurement_duration_or(OVERLOAD_S_DEFAULT);
        let sessions = InitialSessions::filling(self.args.memory_limit, duration);
        match port {
            Port::Redis => self.measure(&RedisTraffic::prepare(self.nodes, sessions).await?, duration).await,
            Port::Grpc => {
                self.measure(&GrpcTraffic::prepare(self.nodes.cluster()?, sessions).await?, duration).await
            }
        }
    }

    async fn measure(&mut self, traffic: &impl Traffic, duration: Duration) -> Result<(), CliError> {
        self.nodes.wait_until_idle().await?;
        self.begin("measuring a burst");
        self.limit_cpu(Some(self.args.cpu_limit))?;
        let peak_duration = duration / PEAK_DURATION_DIVISOR;
        let burst_per_s = traffic.measure_goodput_per_s(DEPTH_MAX, peak_duration / 2).await?;
        self.add_metric("burst goodput, with an empty write buffer", burst_per_s, "requests/s", "");
        let peak_before_per_s = self.measure_peak_per_s(traffic, [1, DEPTH_MAX], peak_duration).await?;
        self.add_metric("peak goodput before", peak_before_per_s, "requests/s", "");
        self.begin("overloaded");
        self.fill_write_buffer(traffic).await?;
        let started_at = host::now();
        let runnable_us_before = generator_runnable_us()?;
        let (load, logouts) = tokio::try_join!(
            traffic.offer(OVERLOAD_FACTOR * peak_before_per_s, duration),
            traffic.log_out(duration)
        )?;
        let runnable_us = generator_runnable_us()? - runnable_us_before;
        let busy_percent = 100.0 * runnable_us as f64 / started_at.elapsed().as_micros() as f64;
        self.add_metric("load generator busy", busy_percent, "%", &format!("≤ {GENERATOR_BUSY_PERCENT_MAX}"));
        self.nodes.cluster()?.local_cluster()?.ensure_no_node_crashed().await?;
        // In reverse order, so that both measurements of a depth are equally far from the overload.
        let peak_after_per_s = self.measure_peak_per_s(traffic, [DEPTH_MAX, 1], peak_duration).await?;
        self.add_metric("peak goodput after", peak_after_per_s, "requests/s", "");
        let peak_per_s = f64::midpoint(peak_before_per_s, peak_after_per_s);
        self.add_metric("peak goodput", peak_per_s, "requests/s", "");
        let goodput_per_s = load.success_count as f64 / duration.as_secs_f64();
        self.add_metric("goodput during the overload", goodput_per_s, "requests/s", "");
        self.report_load(&load, peak_per_s * duration.as_secs_f64());
        let offered_factor = offered_count(&load) as f64 / duration.as_secs_f64() / peak_before_per_s;
        self.begin("recovering");
        self.limit_cpu(None)?;
        self.nodes.wait_until_backlog_is_cleared().await?;
        self.report_memory().await?;
        self.report_logouts(&logouts, traffic.count_ended_sessions().await?)?;
        self.begin("checking the results");
        if offered_factor < OFFERED_SHARE_MIN * OVERLOAD_FACTOR || busy_percent > GENERATOR_BUSY_PERCENT_MAX {
            return Err(CliError::Other(
                "the load generator could not keep up, so the results are invalid; lower --cpu-limit".into(),
            ));
        }
        Ok(())
    }

    async fn measure_peak_per_s(
        &mut self,
        traffic: &impl Traffic,
        depths: [usize; 2],
        duration: Duration,
    ) -> Result<f64, CliError> {
        self.begin("measuring the peak");
        let mut peak_per_s = 0.0_f64;
        for depth in depths {
            self.fill_write_buffer(traffic).await?;
            peak_per_s = peak_per_s.max(traffic.measure_goodput_per_s(depth, duration).await?);
        }
        if peak_per_s == 0.0 {
            return Err(CliError::Other("no request succeeded".into()));
        }
        Ok(peak_per_s)
    }

    /// Sends requests without a CPU quota until checkpoints write records as fast as the requests change them.
    /// The buffer stays below its limit if this machine cannot outpace the checkpoints.
    async fn fill_write_buffer(&self, traffic: &impl Traffic) -> Result<(), CliError> {
        let cluster = self.nodes.cluster()?;
        let mut previous_bytes = 0.0;
        for _ in 0..FILL_STEPS_MAX {
            self.limit_cpu(None)?;
            traffic.measure_goodput_per_s(DEPTH_MAX, FILL_STEP).await?;
            self.limit_cpu(Some(self.args.cpu_limit))?;
            let bytes = scrape::sum_series(cluster, &["sojourn_queue_bytes{queue=\"checkpoint\"} "]).await?;
            let cache_limit_bytes = scrape::sum_series(cluster, &["sojourn_cache_limit_bytes "]).await?;
            // With several nodes, a checkpoint can also outpace the requests for a moment.
            if bytes <= previous_bytes && bytes >= FULL_WRITE_BUFFER_CACHE_SHARE * cache_limit_bytes {
                break;
            }
            previous_bytes = bytes;
        }
        Ok(())
    }

    /// `capacity` is the number of requests that the peak goodput would have served.
    fn report_load(&mut self, load: &Tally, capacity: f64) {
        let offered = offered_count(load);
        let offered_factor = offered as f64 / capacity;
        self.add_metric("offered load", offered_factor, "× peak", &format!("{OVERLOAD_FACTOR}"));
        self.add_metric("goodput", 100.0 * load.success_count as f64 / capacity, "% of peak", "≥ 80");
        let timely_count = load.latencies.count_within(CLIENT_TIMEOUT);
        let name = format!("goodput within {} s", CLIENT_TIMEOUT.as_secs());
        self.add_metric(&name, 100.0 * timely_count as f64 / capacity, "% of peak", "");
        let dropped = load.failure_count_for(DROPPED_BY_CLIENT);
        let unanswered = load.failure_count_for(NO_REPLY);
        let rejected = offered - load.success_count - dropped - unanswered;
        for (name, count) in [
            ("rejected or timed out", rejected),
            ("dropped by backpressure", dropped),
            (NO_REPLY, unanswered),
        ] {
            self.add_metric(name, 100.0 * count as f64 / offered.max(1) as f64, "% of offered", "");
        }
        self.report.note_failures(self.title, load);
    }

    async fn report_memory(&mut self) -> Result<(), CliError> {
        let limit_mib = self.args.memory_limit as f64 / BYTES_PER_MIB;
        let records = scrape::sum_series(self.nodes.cluster()?, &["sojourn_records "]).await?;
        let content_mib = records / self.cgroups.len() as f64 * f64::from(SESSION_BYTES) / BYTES_PER_MIB;
        self.add_metric("session content per node", content_mib, "MiB", &format!("> {limit_mib:.0}"));
        let resident_mib = self.nodes.mean_per_server(procfs::peak_resident_memory_bytes)? / BYTES_PER_MIB;
        self.add_metric("peak resident memory", resident_mib, "MiB", &format!("< {limit_mib:.0}"));
        let mut peak_bytes = 0;
        for cgroup in self.cgroups {
            peak_bytes = peak_bytes.max(cgroup.peak_memory_bytes()?);
        }
        self.add_metric("peak cgroup memory, with page cache", peak_bytes as f64 / BYTES_PER_MIB, "MiB", "");
        self.add_metric("OOM kills", self.oom_kill_count()? as f64, "", "0");
        Ok(())
    }

    fn report_logouts(&mut self, logouts: &Tally, ended_count: u64) -> Result<(), CliError> {
        let attempts = logouts.success_count + logouts.failure_count();
        let goal = attempts.to_string();
        self.add_metric("successful logouts", logouts.success_count as f64, "", &goal);
        self.add_metric("sessions ended afterwards", ended_count as f64, "", &goal);
        self.report.note_failures(&format!("{}, logouts", self.title), logouts);
        self.add_metric("p99 latency of successful logouts", logouts.latencies.quantile_ms(0.99)?, "ms", "");
        if ended_count < logouts.success_count {
            return Err(CliError::Other("a session is still valid after its logout was acknowledged".into()));
        }
        Ok(())
    }

    fn limit_cpu(&self, percent: Option<u32>) -> Result<(), CliError> {
        self.cgroups.iter().try_for_each(|cgroup| cgroup.limit_cpu(percent))
    }

    fn oom_kill_count(&self) -> Result<u64, CliError> {
        self.cgroups.iter().map(Cgroup::oom_kill_count).sum()
    }

    fn add_metric(&mut self, name: &str, value: f64, unit: &str, goal_text: &str) {
        self.report.add_metric(&format!("{}: {name}", self.title), value, unit, goal_text);
    }

    fn begin(&mut self, step: &'static str) {
        self.step = step;
        self.progress.set_message(format!("{}: {step}", self.title));
    }
}

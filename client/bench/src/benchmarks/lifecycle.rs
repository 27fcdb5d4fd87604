//! Tracks memory and disk usage while many sessions are created, read, updated, reloaded after a restart, and
//! expire.

use std::sync::Arc;
use std::time::Duration;

use sojourn_client::{Client, Durability};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::progress::ProgressSpinner;
use tokio::time::Instant;

use super::chart::{self, BenchmarkPhase, MemoryAndDiskSample};
use crate::DEFAULT_SINGLE_REGION;
use crate::args::{BenchArgs, RequestMix};
use crate::bench_cluster::BenchCluster;
use crate::report::{BYTES_PER_MIB, BenchReport, WorkloadResult};
use crate::sessions::{self, SessionShape};
use crate::targets::{BenchmarkRequestSettings, ClientLibraryWorkloadTarget};
use crate::workload::{Workload, ZipfDistribution};

/// The delay between a session's expiry and its deletion, in milliseconds. It is shorter than the default, so
/// that the benchmark waits a few minutes instead of 15 minutes.
const EXPIRED_SESSION_RETENTION_MS: u64 = 5_000;
const EXPIRY_SWEEP_INTERVAL_MS: u64 = 60_000;
const USAGE_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of consecutive samples that must show the same disk usage before the benchmark assumes that
/// compaction has finished. A shorter wait could end before compaction starts, which can take one checkpoint
/// interval plus two of the node's periodic compaction checks.
const UNCHANGED_DISK_USAGE_SAMPLES_MIN: usize = 40;
const WORKLOAD_DURATION_S: u64 = 20;
/// The number of concurrent requests while creating sessions.
const CREATE_CONCURRENCY: usize = 256;

/// Samples the cluster's memory and disk usage throughout the benchmark.
struct MemoryAndDiskSampler<'a> {
    cluster: &'a BenchCluster,
    client: &'a Client,
    started_at: Instant,
    samples: Vec<MemoryAndDiskSample>,
    phases: Vec<BenchmarkPhase>,
}

/// Tracks a node's memory and disk usage over the life cycle of `args.sessions` sessions: create, read,
/// update, node restart and expiry.
pub(crate) async fn run(
    args: &BenchArgs,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let count = args.sessions as usize;
    let engine = EngineSection {
        expired_session_retention_ms: Some(EXPIRED_SESSION_RETENTION_MS),
        sweep_interval_ms: Some(EXPIRY_SWEEP_INTERVAL_MS),
        ..EngineSection::default()
    };
    let cluster = BenchCluster::start_with_engine_config(
        args,
        DEFAULT_SINGLE_REGION.map(String::from).to_vec(),
        engine,
    )
    .await?;
    let client = cluster.connect_client(cluster.first_region()).await?;
    let started_at = host::now();
    let mut sampler = MemoryAndDiskSampler {
        cluster: &cluster,
        client: &client,
        started_at,
        samples: Vec::new(),
        phases: Vec::new(),
    };
    let session_shape = SessionShape { attribute_count: args.fields, value_bytes: args.value_bytes };

    progress.set_message(format!("creating {count} sessions"));
    let lifetime = Duration::from_secs(args.expire_after_s);
    let ids = sampler
        .sample_during_phase(
            "create",
            sessions::create_expiring_sessions(&client, session_shape, count, CREATE_CONCURRENCY, lifetime),
        )
        .await??;
    let template =
        BenchmarkRequestSettings { session_ids: ids, session_shape, durability: Durability::Buffered };
    for (phase, verb, mix) in
        [("read", "read", RequestMix::READS_ONLY), ("update", "changed", RequestMix::WRITES_ONLY)]
    {
        progress.set_message(format!("running the {phase} workload on {count} sessions"));
        let load = Workload {
            measurement_duration: Duration::from_secs(WORKLOAD_DURATION_S),
            ..Workload::new(args, mix, Arc::new(ZipfDistribution::new(count, 0.0)))
        };
        let target = ClientLibraryWorkloadTarget { client: client.clone(), template: template.clone() };
        let measured = sampler
            .sample_during_phase(phase, load.run(target, async || cluster.total_cpu_us(&client).await))
            .await??;
        report.workload_results.push(WorkloadResult::new(&format!("{count} sessions are {verb}"), &measured));
    }
    progress.set_message("restarting the node");
    let restart_start = host::now();
    sampler.sample_during_phase("restart", cluster.restart_first_node()).await??;
    let metric_name = format!("restart with {count} sessions");
    report.add_metric(&metric_name, restart_start.elapsed().as_secs_f64(), "s", "");
    progress.set_message("waiting for all sessions to expire");
    sampler.sample_until_sessions_deleted(count).await?;
    progress.set_message("waiting for compaction to reclaim disk space");
    sampler.sample_until_disk_usage_is_stable().await;
    sampler.add_metrics_to_report(count, session_shape, report);
    if let Some(path) = &args.picture {
        let svg =
            chart::render_svg(&format!("{count} sessions, one node"), &sampler.samples, &sampler.phases);
        chart::save_chart(path, &svg, report)?;
    }
    cluster.stop().await
}

impl MemoryAndDiskSampler<'_> {
    /// Records the start of the benchmark phase named `phase`, and samples memory and disk usage until `work`
    /// completes.
    async fn sample_during_phase<T>(
        &mut self,
        phase: &'static str,
        work: impl Future<Output = T>,
    ) -> Result<T, CliError> {
        self.phases.push(BenchmarkPhase { name: phase, start_s: self.started_at.elapsed().as_secs_f64() });
        // Sampling runs concurrently with the work. A sample may wait for a lock that the work holds, so the
        // work must keep being polled.
        let sampling = async {
            loop {
                tokio::time::sleep(USAGE_SAMPLE_INTERVAL).await;
                self.record_sample().await;
            }
        };
        tokio::select! {
            result = work => Ok(result),
            never = sampling => never,
        }
    }

    /// Samples memory and disk usage until all sessions have expired and been deleted. `user_count` is the
    /// number of per-user records, which are not deleted with the sessions.
    async fn sample_until_sessions_deleted(&mut self, user_count: usize) -> Result<(), CliError> {
        self.phases.push(BenchmarkPhase { name: "expire", start_s: self.started_at.elapsed().as_secs_f64() });
        loop {
            tokio::time::sleep(USAGE_SAMPLE_INTERVAL).await;
            self.record_sample().await;
            if self.cluster.are_all_sessions_deleted(self.client, user_count).await? {
                return Ok(());
            }
        }
    }

    /// Samples memory and disk usage until the disk usage stops changing, so that the measured peak includes
    /// the compaction that follows the sessions' expiry.
    async fn sample_until_disk_usage_is_stable(&mut self) {
        self.phases
            .push(BenchmarkPhase { name: "compact", start_s: self.started_at.elapsed().as_secs_f64() });
        let mut before_mib = None;
        let mut unchanged = 0;
        while unchanged < UNCHANGED_DISK_USAGE_SAMPLES_MIN {
            tokio::time::sleep(USAGE_SAMPLE_INTERVAL).await;
            self.record_sample().await;
            let disk_mib = self.samples.last().map(|sample| sample.disk_bytes >> 20);
            unchanged = if disk_mib == before_mib { unchanged + 1 } else { 0 };
            before_mib = disk_mib;
        }
    }

    /// Records the current memory and disk usage. Records nothing if the node does not respond, as during a
    /// restart.
    async fn record_sample(&mut self) {
        let status = self.cluster.fetch_node_statuses(self.client, None).await;
        let disk_bytes = status.map(|statuses| statuses.iter().map(|status| status.disk_bytes).sum::<u64>());
        if let Some((resident_memory_bytes, disk_bytes)) =
            self.cluster.total_resident_bytes().await.zip(disk_bytes.ok())
        {
            let elapsed_s = self.started_at.elapsed().as_secs_f64();
            self.samples.push(MemoryAndDiskSample { elapsed_s, resident_memory_bytes, disk_bytes });
        }
    }

    fn add_metrics_to_report(&self, count: usize, shape: SessionShape, report: &mut BenchReport) {
        let peak = |value_of: fn(&MemoryAndDiskSample) -> u64| {
            self.samples.iter().map(value_of).max().unwrap_or_default() as f64
        };
        let memory = peak(|it| it.resident_memory_bytes);
        let disk = peak(|it| it.disk_bytes);
        report.add_metric(
            &format!("memory of the process at its peak, {count} sessions"),
            memory / BYTES_PER_MIB,
            "MiB",
            "",
        );
        let cache = EngineSection::default().cache_bytes_max as f64;
        report.add_metric("  of the setting for its cache", memory / cache, "", "≤ 1.5");
        report.add_metric("disk at its peak", disk / BYTES_PER_MIB, "MiB", "");
        let payload_bytes = count as f64 * f64::from(shape.attribute_count) * f64::from(shape.value_bytes);
        report.add_metric("  of the content of the sessions", disk / payload_bytes, "", "≤ 3");
        if let Some(last) = self.samples.last() {
            report.add_metric(
                "memory once all are gone",
                last.resident_memory_bytes as f64 / BYTES_PER_MIB,
                "MiB",
                "",
            );
            report.add_metric("disk once all are gone", last.disk_bytes as f64 / BYTES_PER_MIB, "MiB", "");
        }
    }
}

//! Measures cross-region replication: its network traffic, CPU cost and lag.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use sojourn_client::cluster_types::GetStatusResponse;
use sojourn_client::{Changes, Client, SessionId};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::progress::ProgressSpinner;

use crate::args::{BenchArgs, BenchmarkKind};
use crate::bench_cluster::BenchCluster;
use crate::report::BenchReport;
use crate::sessions::{self, BENCH_NAMESPACE, SessionAuthentication, SessionShape};
use crate::workload::new_latency_histogram;

/// The benchmarks that require at least two regions.
pub(crate) const CROSS_REGION_BENCHMARKS: [BenchmarkKind; 3] =
    [BenchmarkKind::Bytes, BenchmarkKind::Touches, BenchmarkKind::Convergence];

const SESSION_COUNT: usize = 1_000;
const CONCURRENT_REQUESTS: usize = 64;
/// The size of the attribute value in each write, in bytes.
const ATTRIBUTE_VALUE_BYTES: usize = 20;
const ATTRIBUTE_NAME: &str = "f0";
/// The number of writes in the test of unbatched replication traffic. They are sent one at a time, so that
/// each is replicated separately.
const UNBATCHED_WRITE_COUNT: usize = 100;
/// The pause between unbatched writes. It is longer than any batching delay, so each write is replicated
/// separately.
const UNBATCHED_WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// The total number of writes in the test of batched replication traffic. They are sent concurrently, so that
/// nodes replicate them in batches.
const BATCHED_WRITE_COUNT: usize = 50_000;
/// How long to measure background replication traffic while there are no writes.
const IDLE_MEASUREMENT_DURATION: Duration = Duration::from_secs(2);
/// The maximum time to wait for a write to reach the other regions, after which the benchmark fails.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How early the benchmark starts to poll the remote region for a write. Polling starts this long before the
/// write can first arrive, which is the send time plus the one-way network latency.
const REPLICATION_POLL_HEAD_START: Duration = Duration::from_millis(5);

/// The state that the cross-region benchmarks share: their sessions, a client in the region that receives the
/// writes, and a client in a remote region.
pub(crate) struct CrossRegionBenchmarks<'a> {
    cluster: &'a BenchCluster,
    args: &'a BenchArgs,
    writer_client: Client,
    remote_region_client: Client,
    session_ids: Arc<[SessionId]>,
}

impl<'a> CrossRegionBenchmarks<'a> {
    /// Creates the sessions and waits until they have replicated to the other regions.
    pub(crate) async fn prepare(cluster: &'a BenchCluster, args: &'a BenchArgs) -> Result<Self, CliError> {
        let Some(remote_region) = cluster.second_region() else {
            return Err(CliError::Usage(
                "the bytes, touches and convergence benchmarks require at least two regions".into(),
            ));
        };
        let writer_client = cluster.connect_client(cluster.first_region()).await?;
        let remote_region_client = cluster.connect_client(remote_region).await?;
        let shape = SessionShape { attribute_count: args.fields, value_bytes: args.value_bytes };
        let session_ids = sessions::create_sessions(
            &writer_client,
            shape,
            SESSION_COUNT,
            CONCURRENT_REQUESTS,
            SessionAuthentication::DistinctUserPerSession,
        )
        .await?;
        let benchmarks = Self { cluster, args, writer_client, remote_region_client, session_ids };
        benchmarks.wait_for_replication().await?;
        Ok(benchmarks)
    }

    /// Runs the replication lag and write traffic benchmarks, if the command line selects them.
    pub(crate) async fn run(&self, progress: &ProgressSpinner, report: &mut BenchReport) {
        if self.args.is_any_benchmark_selected(&[BenchmarkKind::Convergence]) {
            let title = "cross-region replication lag";
            report
                .run_benchmark(progress, title, async |report| self.measure_replication_lag(report).await)
                .await;
        }
        if self.args.is_any_benchmark_selected(&[BenchmarkKind::Bytes]) {
            let title = "cross-region traffic per changed attribute";
            report
                .run_benchmark(progress, title, async |report| self.measure_write_traffic(report).await)
                .await;
        }
    }

    /// Returns the client connected to the region that receives the writes.
    pub(super) fn writer_client(&self) -> &Client {
        &self.writer_client
    }

    /// Returns the command-line arguments of `sojourn bench`.
    pub(super) fn args(&self) -> &BenchArgs {
        self.args
    }

    /// Returns the number of regions to which writes are replicated: all except the writer's region. The
    /// result is at least 1, so it is safe to divide by.
    pub(super) fn remote_region_count(&self) -> f64 {
        self.cluster.state().regions.len().saturating_sub(1).max(1) as f64
    }

    /// Measures the cross-region traffic while there are no writes, in bytes per second.
    pub(super) async fn measure_idle_traffic_bytes_per_s(&self) -> Result<f64, CliError> {
        let before = self.cross_region_sent_bytes().await?;
        tokio::time::sleep(IDLE_MEASUREMENT_DURATION).await;
        Ok((self.cross_region_sent_bytes().await? - before) / IDLE_MEASUREMENT_DURATION.as_secs_f64())
    }

    async fn measure_write_traffic(&self, report: &mut BenchReport) -> Result<(), CliError> {
        let cpu_before = self.remote_nodes_cpu_us().await?;
        let started = host::now();
        let idle_per_s = self.measure_idle_traffic_bytes_per_s().await?;
        let remote_regions = self.remote_region_count();
        let idle_cpu_per_s =
            (self.remote_nodes_cpu_us().await? - cpu_before) / started.elapsed().as_secs_f64();
        let unbatched =
            self.measure_unbatched_bytes_per_write(idle_per_s, UNBATCHED_WRITE_COUNT, async |number| {
                self.write_attribute(number).await?;
                tokio::time::sleep(UNBATCHED_WRITE_INTERVAL).await;
                Ok(())
            });
        let unbatched = unbatched.await? / remote_regions;
        report.add_metric("bytes of one changed field, alone", unbatched, "bytes a remote region", "≤ 64");
        let cpu_before = self.remote_nodes_cpu_us().await?;
        let started = host::now();
        let batched = self.measure_batched_bytes_per_write(idle_per_s).await? / remote_regions;
        let cpu_us =
            self.remote_nodes_cpu_us().await? - cpu_before - idle_cpu_per_s * started.elapsed().as_secs_f64();
        report.add_metric("bytes of one changed field, in a batch", batched, "bytes a remote region", "≤ 45");
        let replicas = remote_regions * f64::from(self.args.nodes);
        report.add_metric(
            "CPU time of a replica that applies a write",
            cpu_us / BATCHED_WRITE_COUNT as f64 / replicas,
            "µs",
            "",
        );
        report.add_metric("  sent by an idle region", idle_per_s, "bytes/s", "");
        Ok(())
    }

    /// Calls `write` sequentially, `writes` times, and returns the cross-region bytes per write. Subtracts
    /// the background traffic that an idle cluster sends, at `idle_bytes_per_s`.
    async fn measure_unbatched_bytes_per_write(
        &self,
        idle_bytes_per_s: f64,
        writes: usize,
        write: impl AsyncFn(usize) -> Result<(), CliError>,
    ) -> Result<f64, CliError> {
        let before = self.cross_region_sent_bytes().await?;
        let started = host::now();
        for number in 0..writes {
            write(number).await?;
        }
        self.wait_for_replication().await?;
        let sent = self.cross_region_sent_bytes().await?
            - before
            - idle_bytes_per_s * started.elapsed().as_secs_f64();
        Ok(sent / writes as f64)
    }

    async fn measure_batched_bytes_per_write(&self, idle_bytes_per_s: f64) -> Result<f64, CliError> {
        let before = self.cross_region_sent_bytes().await?;
        let started = host::now();
        let write = |number| self.write_attribute(number);
        stream::iter(0..BATCHED_WRITE_COUNT)
            .map(write)
            .buffer_unordered(CONCURRENT_REQUESTS)
            .try_collect::<Vec<()>>()
            .await?;
        self.wait_for_replication().await?;
        let sent = self.cross_region_sent_bytes().await?
            - before
            - idle_bytes_per_s * started.elapsed().as_secs_f64();
        Ok(sent / BATCHED_WRITE_COUNT as f64)
    }

    async fn write_attribute(&self, number: usize) -> Result<(), CliError> {
        let id = &self.session_ids[number % self.session_ids.len()];
        self.writer_client
            .update(BENCH_NAMESPACE, id, Changes::new().set(ATTRIBUTE_NAME, unique_attribute_value(number)))
            .await?;
        Ok(())
    }

    /// Returns the total bytes sent from the writer's region to all other regions, excluding TLS overhead.
    pub(super) async fn cross_region_sent_bytes(&self) -> Result<f64, CliError> {
        let statuses =
            self.cluster.fetch_node_statuses(&self.writer_client, Some(self.cluster.first_region())).await?;
        Ok(statuses.iter().map(|status| status.wan_sent_bytes_total).sum::<u64>() as f64)
    }

    /// Returns the total CPU time of all nodes outside the region that receives the writes, in microseconds.
    async fn remote_nodes_cpu_us(&self) -> Result<f64, CliError> {
        let all = self.cluster.fetch_node_statuses(&self.writer_client, None).await?;
        let is_remote = |status: &&GetStatusResponse| {
            status.node.as_ref().is_some_and(|node| node.region != self.cluster.first_region())
        };
        Ok(all.iter().filter(is_remote).map(|status| status.cpu_us_total).sum::<u64>() as f64)
    }

    /// Waits until no node reports any replication lag.
    pub(super) async fn wait_for_replication(&self) -> Result<(), CliError> {
        let started = host::now();
        while started.elapsed() < REPLICATION_TIMEOUT {
            let statuses = self.cluster.fetch_node_statuses(&self.writer_client, None).await?;
            let mut peers = statuses.iter().flat_map(|status| &status.peers);
            if peers.all(|peer| peer.lag_entries == 0) {
                return Ok(());
            }
            tokio::time::sleep(self.args.wan.max(UNBATCHED_WRITE_INTERVAL)).await;
        }
        let limit = REPLICATION_TIMEOUT.as_secs();
        Err(CliError::Other(format!("replication did not catch up within {limit} s")))
    }

    async fn measure_replication_lag(&self, report: &mut BenchReport) -> Result<(), CliError> {
        let mut delays_us = new_latency_histogram()
            .map_err(|error| CliError::Other(format!("cannot create a histogram: {error}")))?;
        for number in 0..self.args.convergence_samples as usize {
            let delay = self.measure_one_write_replication_lag(number).await?;
            delays_us.saturating_record(u64::try_from(delay.as_micros()).unwrap_or(u64::MAX));
        }
        let wan_us = self.args.wan.as_micros() as f64;
        for (name, quantile, target) in [("p50", 0.5, "≤ 1.05"), ("p99", 0.99, "≤ 1.15")] {
            let delay_us = delays_us.value_at_quantile(quantile) as f64;
            let title = format!("visible in another region, {name}");
            report.add_metric(&title, delay_us / 1000.0, "ms", "");
            if wan_us > 0.0 {
                report.add_metric(&format!("  {name} / one-way delay"), delay_us / wan_us, "", target);
            }
        }
        Ok(())
    }

    /// Sends one write and returns the time until a plain read in the remote region returns its value.
    async fn measure_one_write_replication_lag(&self, number: usize) -> Result<Duration, CliError> {
        let id = &self.session_ids[number % self.session_ids.len()];
        // The offset keeps this value distinct from all values that the traffic benchmark writes.
        let marker = unique_attribute_value(BATCHED_WRITE_COUNT + UNBATCHED_WRITE_COUNT + number);
        let sent_at = host::now();
        self.writer_client
            .update(BENCH_NAMESPACE, id, Changes::new().set(ATTRIBUTE_NAME, marker.clone()))
            .await?;
        tokio::time::sleep_until(sent_at + self.args.wan.saturating_sub(REPLICATION_POLL_HEAD_START)).await;
        while sent_at.elapsed() < REPLICATION_TIMEOUT {
            let read = match self.remote_region_client.get(BENCH_NAMESPACE, id).await {
                Ok(read) => read,
                // The session itself may not have replicated yet.
                Err(error) if error.is_gone() || error.is_retryable() => continue,
                Err(error) => return Err(error.into()),
            };
            if read
                .session
                .attributes
                .get(ATTRIBUTE_NAME)
                .is_some_and(|value| value.as_bytes() == marker.as_ref())
            {
                return Ok(sent_at.elapsed());
            }
        }
        let limit = REPLICATION_TIMEOUT.as_secs();
        Err(CliError::Other(format!("a write was not visible in the other region within {limit} s")))
    }
}

fn unique_attribute_value(number: usize) -> Bytes {
    let mut value = [0x61; ATTRIBUTE_VALUE_BYTES];
    for (byte, digit) in value.iter_mut().zip((number as u64).to_le_bytes()) {
        *byte = digit;
    }
    Bytes::copy_from_slice(&value)
}

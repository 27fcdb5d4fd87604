//! Measures cross-region replication: its network traffic, CPU cost and lag.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use sojourn_client::cluster_types::GetStatusResponse;
use sojourn_client::{Changes, Client, SessionId};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::progress::Progress;

use super::touches;
use crate::args::{BenchArgs, Part};
use crate::bed::Bed;
use crate::load::histogram;
use crate::report::Report;
use crate::sessions::{self, Content, NAMESPACE, Users};

/// The benchmarks that require at least two regions.
pub(crate) const PARTS: [Part; 3] = [Part::Bytes, Part::Touches, Part::Convergence];

const SESSIONS: usize = 1_000;
const CALLERS: usize = 64;
/// The size of the attribute value in each write, in bytes.
const VALUE_BYTES: usize = 20;
const FIELD: &str = "f0";
/// The number of sequential writes used to measure traffic without batching.
const ALONE: usize = 100;
/// The pause between unbatched writes. It is longer than any batching delay, so each write is replicated
/// separately.
const ALONE_GAP: Duration = Duration::from_millis(20);
/// The number of writes that concurrent workers send to measure traffic with batching.
const BATCHED: usize = 50_000;
/// How long to measure background replication traffic while there are no writes.
const IDLE: Duration = Duration::from_secs(2);
/// The benchmark fails if a write has not reached the other regions within this time.
const VISIBLE_MAX: Duration = Duration::from_secs(10);
/// Polling for a write in the remote region starts this long before the link's one-way latency has elapsed.
const LOOK_BEFORE: Duration = Duration::from_millis(5);

/// The cross-region benchmarks, with one client in the writing region and one in a remote region.
pub(crate) struct Regions<'a> {
    bed: &'a Bed,
    args: &'a BenchArgs,
    near: Client,
    far: Client,
    sessions: Arc<[SessionId]>,
}

impl<'a> Regions<'a> {
    /// Creates the sessions and waits until they have replicated to the other regions.
    pub(crate) async fn prepare(bed: &'a Bed, args: &'a BenchArgs) -> Result<Self, CliError> {
        let Some(other) = bed.other_region() else {
            return Err(CliError::Usage(
                "the bytes, touches and convergence benchmarks require at least two regions".into(),
            ));
        };
        let (near, far) = (bed.client(bed.region()).await?, bed.client(other).await?);
        let content = Content { fields: args.fields, value_bytes: args.value_bytes };
        let sessions = sessions::create(&near, content, SESSIONS, CALLERS, Users::Each).await?;
        let regions = Self { bed, args, near, far, sessions };
        regions.quiet().await?;
        Ok(regions)
    }

    /// Runs the cross-region benchmarks that the command line selects.
    pub(crate) async fn run(&self, progress: &Progress, report: &mut Report) {
        if self.args.wants(&[Part::Convergence]) {
            let part = "cross-region replication lag";
            report.part(progress, part, async |report| self.convergence(report).await).await;
        }
        if self.args.wants(&[Part::Bytes]) {
            let part = "cross-region traffic per changed attribute";
            report.part(progress, part, async |report| self.bytes(report).await).await;
        }
        if self.args.wants(&[Part::Touches]) {
            let part = "cross-region traffic per touch";
            report.part(progress, part, async |report| touches::run(self, report).await).await;
        }
    }

    /// Returns the client connected to the region that receives the writes.
    pub(super) fn near(&self) -> &Client {
        &self.near
    }

    /// Returns the command-line arguments of `sojourn bench`.
    pub(super) fn args(&self) -> &BenchArgs {
        self.args
    }

    /// Returns the number of regions that the writing region replicates to.
    pub(super) fn remote_regions(&self) -> f64 {
        self.bed.state().regions.len().saturating_sub(1).max(1) as f64
    }

    /// Measures the cross-region traffic while there are no writes, in bytes per second.
    pub(super) async fn idle_per_s(&self) -> Result<f64, CliError> {
        let before = self.sent_bytes().await?;
        tokio::time::sleep(IDLE).await;
        Ok((self.sent_bytes().await? - before) / IDLE.as_secs_f64())
    }

    async fn bytes(&self, report: &mut Report) -> Result<(), CliError> {
        let (cpu_before, started) = (self.far_cpu_us().await?, host::now());
        let (idle_per_s, remote_regions) = (self.idle_per_s().await?, self.remote_regions());
        let idle_cpu_per_s = (self.far_cpu_us().await? - cpu_before) / started.elapsed().as_secs_f64();
        let alone = self.cost(idle_per_s, ALONE, async |number| {
            self.write(number).await?;
            tokio::time::sleep(ALONE_GAP).await;
            Ok(())
        });
        let alone = alone.await? / remote_regions;
        report.figure("bytes of one changed field, alone", alone, "bytes a remote region", "≤ 64");
        let (cpu_before, started) = (self.far_cpu_us().await?, host::now());
        let batched = self.batched(idle_per_s).await? / remote_regions;
        let cpu_us = self.far_cpu_us().await? - cpu_before - idle_cpu_per_s * started.elapsed().as_secs_f64();
        report.figure("bytes of one changed field, in a batch", batched, "bytes a remote region", "≤ 45");
        let replicas = remote_regions * f64::from(self.args.nodes);
        report.figure(
            "CPU time of a replica that applies a write",
            cpu_us / BATCHED as f64 / replicas,
            "µs",
            "",
        );
        report.figure("  sent by an idle region", idle_per_s, "bytes/s", "");
        Ok(())
    }

    /// Performs `writes` sequential writes and returns the cross-region bytes per write, excluding idle
    /// traffic.
    async fn cost(
        &self,
        idle_per_s: f64,
        writes: usize,
        write: impl AsyncFn(usize) -> Result<(), CliError>,
    ) -> Result<f64, CliError> {
        let (before, started) = (self.sent_bytes().await?, host::now());
        for number in 0..writes {
            write(number).await?;
        }
        self.quiet().await?;
        let sent = self.sent_bytes().await? - before - idle_per_s * started.elapsed().as_secs_f64();
        Ok(sent / writes as f64)
    }

    async fn batched(&self, idle_per_s: f64) -> Result<f64, CliError> {
        let (before, started) = (self.sent_bytes().await?, host::now());
        let write = |number| self.write(number);
        stream::iter(0..BATCHED).map(write).buffer_unordered(CALLERS).try_collect::<Vec<()>>().await?;
        self.quiet().await?;
        let sent = self.sent_bytes().await? - before - idle_per_s * started.elapsed().as_secs_f64();
        Ok(sent / BATCHED as f64)
    }

    async fn write(&self, number: usize) -> Result<(), CliError> {
        let id = &self.sessions[number % self.sessions.len()];
        self.near.update(NAMESPACE, id, Changes::new().set(FIELD, value(number))).await?;
        Ok(())
    }

    /// Returns the total bytes that the writing region has sent to other regions, excluding TLS overhead.
    pub(super) async fn sent_bytes(&self) -> Result<f64, CliError> {
        let statuses = self.bed.statuses(&self.near, Some(self.bed.region())).await?;
        Ok(statuses.iter().map(|status| status.wan_sent_bytes_total).sum::<u64>() as f64)
    }

    /// Returns the total CPU time of all nodes outside the writing region, in microseconds.
    async fn far_cpu_us(&self) -> Result<f64, CliError> {
        let all = self.bed.statuses(&self.near, None).await?;
        let is_far = |status: &&GetStatusResponse| {
            status.node.as_ref().is_some_and(|node| node.region != self.bed.region())
        };
        Ok(all.iter().filter(is_far).map(|status| status.cpu_us_total).sum::<u64>() as f64)
    }

    /// Waits until no node reports any replication lag.
    pub(super) async fn quiet(&self) -> Result<(), CliError> {
        let started = host::now();
        while started.elapsed() < VISIBLE_MAX {
            let statuses = self.bed.statuses(&self.near, None).await?;
            let mut peers = statuses.iter().flat_map(|status| &status.peers);
            if peers.all(|peer| peer.lag_entries == 0) {
                return Ok(());
            }
            tokio::time::sleep(self.args.wan.max(ALONE_GAP)).await;
        }
        let limit = VISIBLE_MAX.as_secs();
        Err(CliError::Failed(format!("replication did not catch up within {limit} s")))
    }

    async fn convergence(&self, report: &mut Report) -> Result<(), CliError> {
        let mut delays_us =
            histogram().map_err(|error| CliError::Failed(format!("cannot create a histogram: {error}")))?;
        for number in 0..self.args.convergence_samples as usize {
            let delay = self.visible_after(number).await?;
            delays_us.saturating_record(u64::try_from(delay.as_micros()).unwrap_or(u64::MAX));
        }
        let wan_us = self.args.wan.as_micros() as f64;
        for (name, quantile, target) in [("p50", 0.5, "≤ 1.05"), ("p99", 0.99, "≤ 1.15")] {
            let delay_us = delays_us.value_at_quantile(quantile) as f64;
            let title = format!("visible in another region, {name}");
            report.figure(&title, delay_us / 1000.0, "ms", "");
            if wan_us > 0.0 {
                report.figure(&format!("  {name} / one-way delay"), delay_us / wan_us, "", target);
            }
        }
        Ok(())
    }

    /// Sends one write and returns the time until a plain read in the remote region returns its value.
    async fn visible_after(&self, number: usize) -> Result<Duration, CliError> {
        let id = &self.sessions[number % self.sessions.len()];
        // The offset keeps this value distinct from all values that the traffic benchmark writes.
        let marker = value(BATCHED + ALONE + number);
        let sent_at = host::now();
        self.near.update(NAMESPACE, id, Changes::new().set(FIELD, marker.clone())).await?;
        tokio::time::sleep_until(sent_at + self.args.wan.saturating_sub(LOOK_BEFORE)).await;
        while sent_at.elapsed() < VISIBLE_MAX {
            let read = match self.far.get(NAMESPACE, id).await {
                Ok(read) => read,
                // The session itself may not have replicated yet.
                Err(error) if error.is_gone() || error.is_retryable() => continue,
                Err(error) => return Err(error.into()),
            };
            if read.session.attributes.get(FIELD).is_some_and(|value| value.as_bytes() == marker.as_ref()) {
                return Ok(sent_at.elapsed());
            }
        }
        let limit = VISIBLE_MAX.as_secs();
        Err(CliError::Failed(format!("a write was not visible in the other region within {limit} s")))
    }
}

fn value(number: usize) -> Bytes {
    let mut value = [0x61; VALUE_BYTES];
    for (byte, digit) in value.iter_mut().zip((number as u64).to_le_bytes()) {
        *byte = digit;
    }
    Bytes::copy_from_slice(&value)
}

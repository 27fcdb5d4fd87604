//! Tracks memory and disk usage while many sessions are created, read, updated, reloaded after a restart, and
//! expire.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use sojourn_client::{Client, Durability};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::progress::Progress;
use tokio::time::Instant;

use super::picture::{self, Phase, Sample};
use crate::LOAD_REGIONS;
use crate::args::{BenchArgs, Mix};
use crate::bed::Bed;
use crate::load::{Load, Zipf};
use crate::report::{LoadResult, Report};
use crate::sessions::{self, Content};
use crate::targets::{Calls, Library};

/// A short delay between a session's expiry and its deletion, so that the benchmark waits a few minutes
/// instead of 15.
const REMOVAL_MARGIN_MS: u64 = 5_000;
const SWEEP_INTERVAL_MS: u64 = 60_000;
const LOOK: Duration = Duration::from_secs(1);
/// The number of consecutive samples with unchanged disk usage after which compaction counts as finished.
/// They span more than a checkpoint plus the two checks that trigger a compaction.
const SETTLED_LOOKS: usize = 40;
const LOAD_S: u64 = 20;
/// The number of concurrent requests while creating sessions.
const CALLERS: usize = 256;

/// Samples the cluster's memory and disk usage throughout the benchmark.
struct Watch<'a> {
    bed: &'a Bed,
    client: &'a Client,
    begun: Instant,
    samples: Vec<Sample>,
    phases: Vec<Phase>,
}

/// Runs the lifecycle benchmark with `args.sessions` sessions.
pub(crate) async fn run(args: &BenchArgs, progress: &Progress, report: &mut Report) -> Result<(), CliError> {
    let count = args.sessions as usize;
    let engine = EngineSection {
        removal_margin_ms: Some(REMOVAL_MARGIN_MS),
        sweep_interval_ms: Some(SWEEP_INTERVAL_MS),
        ..EngineSection::default()
    };
    let bed = Bed::with_engine(args, LOAD_REGIONS.map(String::from).to_vec(), engine).await?;
    let client = bed.client(bed.region()).await?;
    let begun = host::now();
    let mut watch = Watch { bed: &bed, client: &client, begun, samples: Vec::new(), phases: Vec::new() };
    let content = Content { fields: args.fields, value_bytes: args.value_bytes };

    progress.step(format!("creating {count} sessions"));
    let expire = Duration::from_secs(args.expire_after_s);
    let ids = watch
        .while_doing("create", sessions::create_until(&client, content, count, CALLERS, expire))
        .await??;
    let calls = Calls { sessions: ids, content, durability: Durability::Buffered };
    for (phase, verb, mix) in [("read", "read", Mix::READS), ("update", "changed", Mix::WRITES)] {
        progress.step(format!("running the {phase} workload on {count} sessions"));
        let load = Load {
            measured: Duration::from_secs(LOAD_S),
            ..Load::new(args, mix, Arc::new(Zipf::new(count, 0.0)))
        };
        let target = Library { client: client.clone(), calls: calls.clone() };
        let measured =
            watch.while_doing(phase, load.run(target, async || bed.cpu_us(&client).await)).await??;
        report.loads.push(LoadResult::new(&format!("{count} sessions are {verb}"), &measured));
    }
    progress.step("restarting the node");
    let restarting = host::now();
    watch.while_doing("restart", bed.restart()).await??;
    let figure = format!("restart with {count} sessions");
    report.figure(&figure, restarting.elapsed().as_secs_f64(), "s", "");
    progress.step("waiting for all sessions to expire");
    watch.until_expired(count).await?;
    progress.step("waiting for compaction to reclaim disk space");
    watch.until_settled().await;
    watch.tell(count, content, report);
    if let Some(path) = &args.picture {
        write(path, &picture::draw(&format!("{count} sessions, one node"), &watch.samples, &watch.phases))?;
        report.notes.push(format!("saved the chart to {}", path.display()));
    }
    bed.stop().await
}

impl Watch<'_> {
    /// Starts a new phase and samples usage until `work` completes.
    async fn while_doing<T>(
        &mut self,
        phase: &'static str,
        work: impl Future<Output = T>,
    ) -> Result<T, CliError> {
        self.phases.push(Phase { name: phase, begun_s: self.begun.elapsed().as_secs_f64() });
        // Sampling runs concurrently with the work. A sample may wait for a lock that the work holds, so the
        // work must keep being polled.
        let look = async {
            loop {
                tokio::time::sleep(LOOK).await;
                self.sample().await;
            }
        };
        tokio::select! {
            done = work => Ok(done),
            never = look => never,
        }
    }

    /// Samples usage until all sessions have expired and only their users' principal records remain.
    async fn until_expired(&mut self, users: usize) -> Result<(), CliError> {
        self.phases.push(Phase { name: "expire", begun_s: self.begun.elapsed().as_secs_f64() });
        loop {
            tokio::time::sleep(LOOK).await;
            self.sample().await;
            if self.bed.has_only_users(self.client, users).await? {
                return Ok(());
            }
        }
    }

    /// Samples usage until the disk size stops changing, so that the peak includes the compaction that
    /// follows expiry.
    async fn until_settled(&mut self) {
        self.phases.push(Phase { name: "compact", begun_s: self.begun.elapsed().as_secs_f64() });
        let (mut before_mib, mut unchanged) = (None, 0);
        while unchanged < SETTLED_LOOKS {
            tokio::time::sleep(LOOK).await;
            self.sample().await;
            let disk_mib = self.samples.last().map(|sample| sample.disk_bytes >> 20);
            unchanged = if disk_mib == before_mib { unchanged + 1 } else { 0 };
            before_mib = disk_mib;
        }
    }

    /// Records the current memory and disk usage. Records nothing if the node does not respond, as during a
    /// restart.
    async fn sample(&mut self) {
        let status = self.bed.statuses(self.client, None).await;
        let disk_bytes = status.map(|statuses| statuses.iter().map(|status| status.disk_bytes).sum::<u64>());
        if let Some((process_bytes, disk_bytes)) = self.bed.process_bytes().await.zip(disk_bytes.ok()) {
            let at_s = self.begun.elapsed().as_secs_f64();
            self.samples.push(Sample { at_s, process_bytes, disk_bytes });
        }
    }

    fn tell(&self, count: usize, content: Content, report: &mut Report) {
        const MIB: f64 = (1 << 20) as f64;
        let peak = |of: fn(&Sample) -> u64| self.samples.iter().map(of).max().unwrap_or_default() as f64;
        let (memory, disk) = (peak(|it| it.process_bytes), peak(|it| it.disk_bytes));
        report.figure(
            &format!("memory of the process at its peak, {count} sessions"),
            memory / MIB,
            "MiB",
            "",
        );
        let cache = EngineSection::default().cache_bytes_max as f64;
        report.figure("  of the setting for its cache", memory / cache, "", "≤ 1.5");
        report.figure("disk at its peak", disk / MIB, "MiB", "");
        let payload_bytes = count as f64 * f64::from(content.fields) * f64::from(content.value_bytes);
        report.figure("  of the content of the sessions", disk / payload_bytes, "", "≤ 3");
        if let Some(last) = self.samples.last() {
            report.figure("memory once all are gone", last.process_bytes as f64 / MIB, "MiB", "");
            report.figure("disk once all are gone", last.disk_bytes as f64 / MIB, "MiB", "");
        }
    }
}

fn write(path: &Path, picture: &str) -> Result<(), CliError> {
    std::fs::write(path, picture).map_err(|error| CliError::file("cannot write", path, error))
}

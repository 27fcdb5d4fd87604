//! `sojourn bench`: measures throughput, latency and resource usage, with a bare tonic echo server and Redis
//! as baselines.

mod affinity;
mod against;
pub mod args;
mod bed;
pub mod echo;
mod labels;
mod load;
mod parts;
mod proc;
mod report;
mod sessions;
pub mod soak;
mod targets;
mod tls;

use std::path::Path;

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;
use sojourn_toolkit::progress::Progress;

use self::against::Earlier;
use self::bed::Bed;
use self::parts::{
    beyond_memory, footprint, growth, guards, life, loads, memory, recovery, redis_clients, regions,
    replicas, scale, turnover,
};
use self::report::Report;
use self::sessions::Content;
use crate::args::{BenchArgs, Part};

/// The default region for load benchmarks. There is only one, because a second region would compete for this
/// machine's CPU.
const LOAD_REGIONS: [&str; 1] = ["eu"];
/// The default regions for the cross-region replication benchmarks.
const REMOTE_REGIONS: [&str; 2] = ["eu", "us"];

/// Runs the selected benchmarks, or stops early on Ctrl-C. `data_dir` is the directory of a local cluster to
/// measure instead of a temporary cluster.
pub async fn run(data: Option<&Path>, args: BenchArgs, output: &Output) -> Result<(), CliError> {
    args.mix().map_err(CliError::Usage)?;
    if args.callers > args.sessions.max(1) * 1_000 {
        return Err(CliError::Usage("--callers must not exceed 1,000 times --sessions".into()));
    }
    tokio::select! {
        outcome = measure(data, &args, output) => outcome,
        _ = tokio::signal::ctrl_c() => Err(CliError::Failed("interrupted".into())),
    }
}

async fn measure(data: Option<&Path>, args: &BenchArgs, output: &Output) -> Result<(), CliError> {
    if cfg!(debug_assertions) {
        output.note(
            "this is a debug build; for meaningful results, use `cargo run --release --bin sojourn -- bench`",
        );
    }
    // Read the baseline first, so that an invalid file is reported before the benchmarks run.
    let earlier = args.against.as_deref().map(Earlier::read).transpose()?;
    let (mut report, progress) = (Report::default(), Progress::new(output));
    let mut far_bed = None;
    if args.wants(&loads::PARTS) || args.wants(&[Part::Memory]) {
        progress.step("starting a cluster");
        let bed = start(data, args, &LOAD_REGIONS).await?;
        near(&bed, args, &progress, &mut report).await;
        // A cluster with several regions is kept for the cross-region benchmarks.
        if bed.other_region().is_some() { far_bed = Some(bed) } else { bed.stop().await? }
    }
    if args.wants(&regions::PARTS) {
        progress.step("starting a multi-region cluster");
        let bed = match far_bed.take() {
            Some(bed) => bed,
            None => start_far(data, args).await?,
        };
        let measured = async |report: &mut Report| {
            regions::Regions::prepare(&bed, args).await?.run(&progress, report).await;
            Ok(())
        };
        report.part(&progress, "cross-region replication", measured).await;
        far_bed = Some(bed);
    }
    if args.wants(&[Part::Redis]) {
        let part = "Redis protocol performance compared with Redis";
        report.part(&progress, part, async |report| redis_clients::run(args, report).await).await;
    }
    if args.wants(&[Part::Footprint]) {
        let part = "process memory compared with Redis";
        report.part(&progress, part, async |report| footprint::run(args, report).await).await;
    }
    if args.wants(&[Part::Growth]) {
        let part = "request cost for large sessions";
        report.part(&progress, part, async |report| growth::run(args, report).await).await;
    }
    if args.wants(&[Part::BeyondMemory]) {
        let part = "sessions that exceed the cache";
        report.part(&progress, part, async |report| beyond_memory::run(args, report).await).await;
    }
    if args.wants(&[Part::Guards]) {
        let part = "access control, audit log and encryption overhead";
        report.part(&progress, part, async |report| guards::run(args, report).await).await;
    }
    if args.wants(&[Part::Replicas]) {
        let part = "write cost per additional replica";
        report.part(&progress, part, async |report| replicas::run(args, report).await).await;
    }
    if args.wants(&[Part::Turnover]) {
        let part = "memory under session churn";
        report.part(&progress, part, async |report| turnover::run(args, &progress, report).await).await;
    }
    // The remaining benchmarks are not in the default set. They run only if `--only` names them.
    if args.only.contains(&Part::Life) {
        let part = "memory and disk over the session lifecycle";
        report.part(&progress, part, async |report| life::run(args, &progress, report).await).await;
    }
    if args.only.contains(&Part::Recovery) {
        recovery::run(args, &progress, &mut report).await;
    }
    if args.only.contains(&Part::Scale) {
        scale::run(args, &progress, &mut report).await;
    }
    drop(progress);
    if let Some(earlier) = earlier {
        report.compared = earlier.compare(&report);
    }
    report.print(output);
    if let Some(bed) = far_bed {
        bed.stop().await?;
    }
    report.outcome()
}

async fn near(bed: &Bed, args: &BenchArgs, progress: &Progress, report: &mut Report) {
    let content = Content { fields: args.fields, value_bytes: args.value_bytes };
    // Measure memory first, before other benchmarks have created sessions.
    if args.wants(&[Part::Memory]) {
        let measured = async |report: &mut Report| {
            memory::run(bed, &bed.client(bed.region()).await?, content, report).await
        };
        report.part(progress, "memory per session", measured).await;
    }
    if args.wants(&loads::PARTS) {
        let measured = async |report: &mut Report| {
            let client = bed.client(bed.region()).await?;
            loads::Loads::prepare(bed, client, args, content).await?.run(progress, report).await;
            Ok(())
        };
        report.part(progress, "throughput and latency", measured).await;
    }
}

async fn start(data: Option<&Path>, args: &BenchArgs, default: &[&str]) -> Result<Bed, CliError> {
    if let Some(dir) = data {
        return Bed::of_folder(args, dir).await;
    }
    let default = || default.iter().map(|name| (*name).to_owned()).collect();
    Bed::temporary(args, args.regions.clone().unwrap_or_else(default)).await
}

/// Returns a cluster for the cross-region benchmarks. Uses the cluster in `data_dir` only if no load or
/// memory benchmark is selected, and otherwise starts a temporary cluster with at least two regions.
async fn start_far(data: Option<&Path>, args: &BenchArgs) -> Result<Bed, CliError> {
    let only_far = !args.wants(&loads::PARTS) && !args.wants(&[Part::Memory]);
    if only_far && data.is_some() {
        return start(data, args, &REMOTE_REGIONS).await;
    }
    let named = args.regions.clone().filter(|regions| regions.len() > 1);
    Bed::temporary(args, named.unwrap_or_else(|| REMOTE_REGIONS.map(String::from).to_vec())).await
}

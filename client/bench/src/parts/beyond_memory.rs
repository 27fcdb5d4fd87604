//! Compares performance when the sessions exceed the cache with performance when they all fit.

use std::sync::Arc;
use std::time::Duration;

use sojourn_client::Durability;
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;

use crate::LOAD_REGIONS;
use crate::args::{BenchArgs, Mix};
use crate::bed::Bed;
use crate::load::{Load, Zipf};
use crate::report::{LoadResult, Report};
use crate::sessions::{self, Content, Users};
use crate::targets::{Calls, Library};

const SESSIONS: usize = 60_000;
const CALLERS: u32 = 64;
const CONTENT: Content = Content { fields: 8, value_bytes: 64 };
/// A cache size that fits about one fifth of the sessions.
const SMALL_CACHE_BYTES: u64 = 24 << 20;
const LOOK: Duration = Duration::from_millis(250);

/// Creates and reads the same sessions with the default cache and with a small cache, and reports the ratios.
pub(crate) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let memory = measure(args, "in memory", EngineSection::default(), report).await?;
    let small = EngineSection { cache_bytes_max: SMALL_CACHE_BYTES, ..EngineSection::default() };
    let disk = measure(args, "four of five on disk", small, report).await?;
    let rate = disk.created_per_s / memory.created_per_s;
    report.figure("sessions made a second, beyond the cache / within", rate, "", "≥ 0.9");
    if let Some((disk_us, memory_us)) = disk.reads.server_cpu_us.zip(memory.reads.server_cpu_us) {
        report.figure("read from disk / from memory: server CPU", disk_us / memory_us, "", "≤ 4");
    }
    let wait = disk.reads.p50_us as f64 / memory.reads.p50_us.max(1) as f64;
    report.figure("  the same: median wait", wait, "", "≤ 2");
    let payload_bytes = SESSIONS as f64 * f64::from(CONTENT.fields * CONTENT.value_bytes);
    report.figure("disk at its peak / content of the sessions", disk.peak_bytes / payload_bytes, "", "≤ 3");
    Ok(())
}

struct Costs {
    created_per_s: f64,
    reads: LoadResult,
    /// The peak size of the data directory while the sessions were created, in bytes.
    peak_bytes: f64,
}

async fn measure(
    args: &BenchArgs,
    name: &str,
    engine: EngineSection,
    report: &mut Report,
) -> Result<Costs, CliError> {
    let bed = Bed::with_engine(args, LOAD_REGIONS.map(String::from).to_vec(), engine).await?;
    let client = bed.client(bed.region()).await?;
    let (begun, mut peak_bytes) = (host::now(), 0);
    let created = sessions::create(&client, CONTENT, SESSIONS, CALLERS as usize, Users::Each);
    tokio::pin!(created);
    let ids = loop {
        tokio::select! {
            ids = &mut created => break ids?,
            () = tokio::time::sleep(LOOK) => {
                let statuses = bed.statuses(&client, None).await?;
                peak_bytes = peak_bytes.max(statuses.iter().map(|status| status.disk_bytes).sum::<u64>());
            }
        }
    };
    let created_per_s = SESSIONS as f64 / begun.elapsed().as_secs_f64();
    let load = Load {
        callers: CALLERS,
        // Warm up until checkpoints have written all newly created sessions.
        warmup: args.warmup.max(2 * super::CHECKPOINT),
        ..Load::new(args, Mix::READS, Arc::new(Zipf::new(SESSIONS, 0.0)))
    };
    let calls = Calls { sessions: ids, content: CONTENT, durability: Durability::Buffered };
    let measured = load.run(Library { client: client.clone(), calls }, async || bed.cpu_us(&client).await);
    let reads = LoadResult::new(&format!("read of any of {SESSIONS} sessions, {name}"), &measured.await?);
    report.loads.push(reads.clone());
    bed.stop().await?;
    Ok(Costs { created_per_s, reads, peak_bytes: peak_bytes as f64 })
}

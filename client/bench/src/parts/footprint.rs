//! Compares the memory of a node that caches all its sessions with the memory of Redis storing the same data.

use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;

use super::CHECKPOINT;
use super::redis::{Persistence, Redis};
use crate::LOAD_REGIONS;
use crate::args::BenchArgs;
use crate::bed::Bed;
use crate::proc;
use crate::report::Report;
use crate::sessions::{self, Content, Users};

const SESSIONS_MIN: u32 = 100_000;
/// A cache size so large that no session is evicted.
pub(super) const CACHE_BYTES: u64 = 1 << 40;

/// Loads the same sessions into a new node and a new Redis server, and reports each process's resident memory
/// per session.
pub(crate) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let engine = EngineSection { cache_bytes_max: CACHE_BYTES, ..EngineSection::default() };
    let bed = Bed::with_engine(args, LOAD_REGIONS.map(String::from).to_vec(), engine).await?;
    let (client, count) = (bed.client(bed.region()).await?, args.sessions.max(SESSIONS_MIN));
    let content = Content { fields: args.fields, value_bytes: args.value_bytes };
    sessions::create(&client, content, count as usize, args.callers as usize, Users::Each).await?;
    let redis = Redis::start(bed.state(), Persistence::None).await?;
    if let Some(redis) = &redis {
        redis.fill(count, content).await?;
    }
    // Wait until checkpoints have written all newly created sessions.
    tokio::time::sleep(3 * CHECKPOINT).await;
    let a_session = |bytes: u64| bytes as f64 / f64::from(count);
    if let Some(own) = bed.process_bytes().await.map(a_session) {
        report.figure(&format!("whole process, for each of {count} cached sessions"), own, "bytes", "");
        if let Some(redis) = redis.and_then(|redis| redis.counted(proc::resident_bytes)).map(a_session) {
            report.figure("  the same of Redis", redis, "bytes", "");
            report.figure("  ratio", own / redis, "", "≤ 1");
        }
    }
    bed.stop().await
}

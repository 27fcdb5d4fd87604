//! Checks whether memory usage grows while sessions are continually created and expire.

use std::time::Duration;

use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::Progress;

use crate::LOAD_REGIONS;
use crate::args::BenchArgs;
use crate::bed::Bed;
use crate::report::Report;
use crate::sessions::{self, Content};

const SESSIONS: usize = 10_000;
const CALLERS: usize = 64;
/// The absolute timeout of each session.
const LIFE: Duration = Duration::from_secs(5);
const REMOVAL_MARGIN_MS: u64 = 1_000;
const SWEEP_INTERVAL_MS: u64 = 2_000;
const ROUNDS: usize = 18;
/// The number of initial rounds excluded from the growth measurement. They fill the bounded buffers for the
/// log's tail and the change feed.
const FIRST_ROUNDS: usize = 9;
const LOOK: Duration = Duration::from_millis(250);

/// Measures memory growth over several rounds. In each round, the same users log in and their sessions
/// expire.
pub(crate) async fn run(args: &BenchArgs, progress: &Progress, report: &mut Report) -> Result<(), CliError> {
    let engine = EngineSection {
        removal_margin_ms: Some(REMOVAL_MARGIN_MS),
        sweep_interval_ms: Some(SWEEP_INTERVAL_MS),
        ..EngineSection::default()
    };
    let bed = Bed::with_engine(args, LOAD_REGIONS.map(String::from).to_vec(), engine).await?;
    let client = bed.client(bed.region()).await?;
    let content = Content { fields: args.fields, value_bytes: args.value_bytes };
    let mut bytes = Vec::with_capacity(ROUNDS);
    for round in 1..=ROUNDS {
        progress.step(format!("session churn, round {round} of {ROUNDS}"));
        sessions::create_until(&client, content, SESSIONS, CALLERS, LIFE).await?;
        while !bed.has_only_users(&client, SESSIONS).await? {
            tokio::time::sleep(LOOK).await;
        }
        bytes.extend(bed.process_bytes().await);
    }
    bed.stop().await?;
    if let (Some(first), Some(last)) = (bytes.get(FIRST_ROUNDS - 1), bytes.last()) {
        let (first, last) = (*first as f64, *last as f64);
        let gone = ((ROUNDS - FIRST_ROUNDS) * SESSIONS) as f64;
        let figure =
            format!("memory after {ROUNDS} rounds of sessions that come and go / after {FIRST_ROUNDS}");
        report.figure(&figure, last / first.max(1.0), "", "≤ 1");
        report.figure("  growth for each session that is gone", (last - first) / gone, "bytes", "");
    }
    Ok(())
}

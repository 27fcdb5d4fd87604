//! Checks whether memory usage grows while sessions are continually created and expire.

use std::time::Duration;

use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use crate::DEFAULT_SINGLE_REGION;
use crate::args::BenchArgs;
use crate::bench_cluster::BenchCluster;
use crate::report::BenchReport;
use crate::sessions::{self, SessionShape};

const SESSIONS_PER_ROUND: usize = 10_000;
const CONCURRENT_REQUESTS: usize = 64;
/// How long after its creation each session expires.
const SESSION_LIFETIME: Duration = Duration::from_secs(5);
const EXPIRED_SESSION_RETENTION_MS: u64 = 1_000;
const EXPIRY_SWEEP_INTERVAL_MS: u64 = 2_000;
const CHURN_ROUNDS: usize = 18;
/// The number of initial rounds that are excluded from the memory growth measurement. Memory grows during
/// these rounds while the node fills its fixed-size buffers for recent log entries and change feed events.
const WARMUP_ROUNDS: usize = 9;
const DELETION_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Measures whether a node's memory usage grows as sessions are repeatedly created and expire. In each round,
/// the same users log in again, and their new sessions then expire.
pub(crate) async fn run(
    args: &BenchArgs,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) -> Result<(), CliError> {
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
    let shape = SessionShape { attribute_count: args.fields, value_bytes: args.value_bytes };
    let mut resident_bytes_by_round = Vec::with_capacity(CHURN_ROUNDS);
    for round in 1..=CHURN_ROUNDS {
        progress.set_message(format!("session churn, round {round} of {CHURN_ROUNDS}"));
        sessions::create_expiring_sessions(
            &client,
            shape,
            SESSIONS_PER_ROUND,
            CONCURRENT_REQUESTS,
            SESSION_LIFETIME,
        )
        .await?;
        while !cluster.are_all_sessions_deleted(&client, SESSIONS_PER_ROUND).await? {
            tokio::time::sleep(DELETION_POLL_INTERVAL).await;
        }
        resident_bytes_by_round.extend(cluster.total_resident_bytes().await);
    }
    cluster.stop().await?;
    if let (Some(first), Some(last)) =
        (resident_bytes_by_round.get(WARMUP_ROUNDS - 1), resident_bytes_by_round.last())
    {
        let first = *first as f64;
        let last = *last as f64;
        let expired_sessions = ((CHURN_ROUNDS - WARMUP_ROUNDS) * SESSIONS_PER_ROUND) as f64;
        let metric_name = format!(
            "memory after {CHURN_ROUNDS} rounds of sessions that come and go / after {WARMUP_ROUNDS}"
        );
        report.add_metric(&metric_name, last / first.max(1.0), "", "≤ 1");
        report.add_metric(
            "  growth for each session that is gone",
            (last - first) / expired_sessions,
            "bytes",
            "",
        );
    }
    Ok(())
}

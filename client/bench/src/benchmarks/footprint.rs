//! Compares the memory of a node that caches all its sessions with the memory of Redis storing the same data.

use sojourn_toolkit::error::CliError;

use super::CHECKPOINT_INTERVAL_WITH_MARGIN;
use super::redis::{RedisPersistence, RedisServer};
use crate::args::BenchArgs;
use crate::bench_cluster::BenchCluster;
use crate::procfs;
use crate::report::BenchReport;
use crate::sessions::{self, SessionAuthentication, SessionShape};

const SESSION_COUNT_MIN: u32 = 100_000;

/// Loads the same sessions into a new node and a new Redis server, and reports each process's resident memory
/// per session.
pub(crate) async fn run(args: &BenchArgs, report: &mut BenchReport) -> Result<(), CliError> {
    let cluster = BenchCluster::start_with_unlimited_cache(args, args.nodes).await?;
    let client = cluster.connect_client(cluster.first_region()).await?;
    let count = args.sessions.max(SESSION_COUNT_MIN);
    let shape = SessionShape { attribute_count: args.fields, value_bytes: args.value_bytes };
    let login = SessionAuthentication::DistinctUserPerSession;
    sessions::create_sessions(&client, shape, count as usize, args.callers as usize, login).await?;
    let redis = RedisServer::start(cluster.state(), RedisPersistence::Disabled).await?;
    if let Some(redis) = &redis {
        redis.populate_sessions(count, shape).await?;
    }
    // Wait until checkpoints have written all newly created sessions.
    tokio::time::sleep(3 * CHECKPOINT_INTERVAL_WITH_MARGIN).await;
    let per_session = |bytes: u64| bytes as f64 / f64::from(count);
    if let Some(node_bytes) = cluster.total_resident_bytes().await.map(per_session) {
        report.add_metric(
            &format!("whole process, for each of {count} cached sessions"),
            node_bytes,
            "bytes",
            "",
        );
        if let Some(redis) =
            redis.and_then(|redis| redis.read_process_stat(procfs::resident_memory_bytes)).map(per_session)
        {
            report.add_metric("  the same of Redis", redis, "bytes", "");
            report.add_metric("  ratio", node_bytes / redis, "", "≤ 1");
        }
    }
    cluster.stop().await
}

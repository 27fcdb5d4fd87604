//! Measures the memory and disk space used per session.

use sojourn_client::Client;
use sojourn_toolkit::error::CliError;

use super::CHECKPOINT_INTERVAL_WITH_MARGIN;
use crate::bench_cluster::BenchCluster;
use crate::report::BenchReport;
use crate::sessions::{self, SessionAuthentication, SessionShape};

/// The number of sessions to create. It is large enough to make the process's fixed memory overhead
/// negligible.
const SESSION_COUNT: usize = 20_000;
const CONCURRENT_REQUESTS: usize = 64;
/// The goal for memory per session, as shown in the report. For comparison, Redis 7 needs 794 bytes for a
/// session with 8 fields and 512 bytes of data.
const MEMORY_PER_SESSION_GOAL_TEXT: &str = "≤ 675 for 8 fields, 512 bytes (0.85 × Redis)";

/// Creates sessions with and without logins, and reports the memory and disk growth per session.
pub(crate) async fn run(
    cluster: &BenchCluster,
    client: &Client,
    shape: SessionShape,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let create_sessions =
        |login| sessions::create_sessions(client, shape, SESSION_COUNT, CONCURRENT_REQUESTS, login);
    let before = fetch_storage_usage(cluster, client).await?;
    let process_before = cluster.total_resident_bytes().await;
    create_sessions(SessionAuthentication::Anonymous).await?;
    let after = fetch_storage_usage(cluster, client).await?;
    let process_after = cluster.total_resident_bytes().await;
    let records = after.record_count.saturating_sub(before.record_count).max(1) as f64;
    let bytes = after.cache_bytes.saturating_sub(before.cache_bytes) as f64;
    report.add_metric("memory of a cached session", bytes / records, "bytes", MEMORY_PER_SESSION_GOAL_TEXT);
    let disk_bytes = measure_disk_growth_bytes(cluster, client, &before).await?;
    report.add_metric("disk of a session, without the log", disk_bytes / records, "bytes", "");
    if let Some((before, after)) = process_before.zip(process_after) {
        let growth_bytes = after.saturating_sub(before) as f64;
        report.add_metric("  growth of the whole process", growth_bytes / records, "bytes a session", "");
    }
    let before = fetch_storage_usage(cluster, client).await?;
    create_sessions(SessionAuthentication::DistinctUserPerSession).await?;
    let bytes =
        fetch_storage_usage(cluster, client).await?.cache_bytes.saturating_sub(before.cache_bytes) as f64;
    let name = "memory of a cached session with a login, its user's record included";
    report.add_metric(name, bytes / SESSION_COUNT as f64, "bytes", "");
    Ok(())
}

/// Waits until the nodes have written all records to their databases, and returns the growth in disk usage
/// since `before`, in bytes.
async fn measure_disk_growth_bytes(
    cluster: &BenchCluster,
    client: &Client,
    before: &StorageUsage,
) -> Result<f64, CliError> {
    let mut last = None;
    loop {
        let disk_bytes = fetch_storage_usage(cluster, client).await?.disk_bytes;
        if last == Some(disk_bytes) && disk_bytes > before.disk_bytes {
            return Ok((disk_bytes - before.disk_bytes) as f64);
        }
        last = Some(disk_bytes);
        tokio::time::sleep(CHECKPOINT_INTERVAL_WITH_MARGIN).await;
    }
}

/// Storage usage summed over all nodes, so every replica of a session is counted.
struct StorageUsage {
    record_count: u64,
    cache_bytes: u64,
    /// Disk usage in bytes, excluding the replication log.
    disk_bytes: u64,
}

async fn fetch_storage_usage(cluster: &BenchCluster, client: &Client) -> Result<StorageUsage, CliError> {
    let statuses = cluster.fetch_node_statuses(client, None).await?;
    Ok(StorageUsage {
        record_count: statuses.iter().map(|status| status.sessions).sum(),
        cache_bytes: statuses.iter().map(|status| status.resident_bytes).sum(),
        disk_bytes: statuses.iter().map(|status| status.disk_bytes.saturating_sub(status.log_bytes)).sum(),
    })
}

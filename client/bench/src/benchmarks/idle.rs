//! Measures the CPU usage and background replication traffic (gossip) of nodes that receive no requests.

use std::time::Duration;

use sojourn_toolkit::error::CliError;

use super::scrape::scrape_inter_node_sent_bytes;
use crate::bench_cluster::BenchCluster;
use crate::procfs;

/// How long to wait before measuring an idle node, so that its background work has finished. That work is a
/// checkpoint, and two cleanup passes that remove obsolete version vector entries after node restarts.
const WAIT_BEFORE_MEASUREMENT: Duration = Duration::from_secs(25);
const MEASUREMENT_DURATION: Duration = Duration::from_secs(20);

/// The resource usage of an idle node, averaged over all nodes.
pub(super) struct IdleResourceUsage {
    pub(super) gossip_bytes_per_s: f64,
    pub(super) cpu_percent: f64,
}

impl IdleResourceUsage {
    pub(super) async fn measure(cluster: &BenchCluster) -> Result<Self, CliError> {
        tokio::time::sleep(WAIT_BEFORE_MEASUREMENT).await;
        // Scraping metrics uses CPU time, so it happens outside the interval in which CPU time is measured.
        let gossip_bytes = scrape_inter_node_sent_bytes(cluster, "gossip").await?;
        let started_at = sojourn_toolkit::host::now();
        let cpu_us = sum_procfs_stat_over_nodes_or_fail(cluster, procfs::cpu_time_us).await?;
        tokio::time::sleep(MEASUREMENT_DURATION).await;
        let cpu_us = sum_procfs_stat_over_nodes_or_fail(cluster, procfs::cpu_time_us).await? - cpu_us;
        let elapsed = started_at.elapsed();
        let gossip_bytes = scrape_inter_node_sent_bytes(cluster, "gossip").await? - gossip_bytes;
        let nodes = cluster.state().nodes.len() as f64;
        Ok(Self {
            gossip_bytes_per_s: gossip_bytes / elapsed.as_secs_f64() / nodes,
            cpu_percent: cpu_us / MEASUREMENT_DURATION.as_secs_f64() / 1e4 / nodes,
        })
    }
}

/// Sums a `/proc` statistic over all node processes, and fails if the statistic is unavailable.
pub(super) async fn sum_procfs_stat_over_nodes_or_fail(
    cluster: &BenchCluster,
    read_stat: fn(u32) -> Option<u64>,
) -> Result<f64, CliError> {
    cluster
        .sum_procfs_stat_over_nodes(read_stat)
        .await
        .map(|sum| sum as f64)
        .ok_or_else(procfs_unavailable_error)
}

pub(super) fn procfs_unavailable_error() -> CliError {
    CliError::Other("this benchmark requires running nodes and the Linux /proc file system".into())
}

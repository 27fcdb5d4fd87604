//! Measures the gossip traffic and CPU usage of nodes that receive no requests.

use std::time::Duration;

use sojourn_toolkit::error::CliError;

use super::scrape::sent_bytes;
use crate::bed::Bed;
use crate::proc;

/// The wait before measuring. It covers a checkpoint and two rounds of retiring old incarnations from the
/// version vectors.
const SETTLE: Duration = Duration::from_secs(25);
const MEASURED: Duration = Duration::from_secs(20);

/// The resource usage of an idle node, averaged over all nodes.
pub(super) struct Idle {
    pub(super) gossip_bytes_per_s: f64,
    pub(super) cpu_percent: f64,
}

impl Idle {
    pub(super) async fn measure(bed: &Bed) -> Result<Self, CliError> {
        tokio::time::sleep(SETTLE).await;
        // Scraping metrics uses CPU time, so it happens outside the interval in which CPU time is measured.
        let (gossip, began) = (sent_bytes(bed, "gossip").await?, sojourn_toolkit::host::now());
        let cpu_us = counted(bed, proc::cpu_us).await?;
        tokio::time::sleep(MEASURED).await;
        let cpu_us = counted(bed, proc::cpu_us).await? - cpu_us;
        let elapsed = began.elapsed();
        let gossip = sent_bytes(bed, "gossip").await? - gossip;
        let nodes = bed.state().nodes.len() as f64;
        Ok(Self {
            gossip_bytes_per_s: gossip / elapsed.as_secs_f64() / nodes,
            cpu_percent: cpu_us / MEASURED.as_secs_f64() / 1e4 / nodes,
        })
    }
}

/// Sums a `/proc` statistic over all node processes, and fails if the statistic is unavailable.
pub(super) async fn counted(bed: &Bed, count: fn(u32) -> Option<u64>) -> Result<f64, CliError> {
    bed.counted(count).await.map(|sum| sum as f64).ok_or_else(needs_proc)
}

pub(super) fn needs_proc() -> CliError {
    CliError::Failed("this benchmark requires running nodes and the Linux /proc file system".into())
}

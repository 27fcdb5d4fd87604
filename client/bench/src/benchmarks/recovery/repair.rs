//! Measures the repair traffic when a node has missed writes that are no longer in its peer's replication
//! log.

use futures::{StreamExt, TryStreamExt, stream};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use super::fixture::RecoveryFixture;
use crate::args::BenchArgs;
use crate::benchmarks::CHECKPOINT_INTERVAL_WITH_MARGIN;
use crate::benchmarks::scrape::scrape_inter_node_sent_bytes;
use crate::report::BenchReport;
use crate::sessions::BENCH_NAMESPACE;

const DIVERGED_SESSION_COUNTS_TO_TEST: [usize; 3] = [0, 100, 10_000];
const REPLICATION_LOG_BYTES_MAX: u64 = 16 << 20;

pub(super) async fn run(
    args: &BenchArgs,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let sessions = args.sessions as usize;
    progress.set_message(format!("repair: creating {sessions} sessions"));
    let engine =
        EngineSection { log_disk_bytes_max: Some(REPLICATION_LOG_BYTES_MAX), ..EngineSection::default() };
    let region = RecoveryFixture::start(args, 2, sessions, engine).await?;
    let content_bytes = u64::from(args.fields) * u64::from(args.value_bytes);
    for differences in
        DIVERGED_SESSION_COUNTS_TO_TEST.into_iter().filter(|differences| *differences <= sessions)
    {
        progress.set_message(format!("repair: {differences} differences"));
        // A restart resets the last node's traffic counter, so restart it before reading the starting value.
        region.restart_last_node().await?;
        let before = scrape_inter_node_sent_bytes(&region.cluster, "repair").await?;
        region.stop_last_node().await?;
        // Overwrite the same sessions until their first changes are trimmed from the log. This forces a
        // repair instead of a catch-up.
        let writes = if differences == 0 {
            0
        } else {
            differences + (2 * REPLICATION_LOG_BYTES_MAX / content_bytes) as usize
        };
        let write = |id| {
            region
                .client
                .update(BENCH_NAMESPACE, id, region.session_shape.changes_setting_all_attributes())
                .into_future()
        };
        let writes = stream::iter(region.session_ids[..differences].iter().cycle().take(writes)).map(write);
        writes.buffer_unordered(args.callers as usize).try_for_each(async |_| Ok(())).await?;
        tokio::time::sleep(2 * CHECKPOINT_INTERVAL_WITH_MARGIN).await;
        region.restart_last_node().await?;
        region.wait_for_convergence().await?;

        let bytes = scrape_inter_node_sent_bytes(&region.cluster, "repair").await? - before;
        let name = format!("repair of {differences} among {sessions} sessions");
        report.add_metric(&format!("{name}: bytes"), bytes, "B", "");
        if differences > 0 {
            let ratio = bytes / (differences as u64 * content_bytes) as f64;
            report.add_metric(&format!("{name}: bytes / their content"), ratio, "", "≤ 3");
        }
    }
    region.cluster.stop().await
}

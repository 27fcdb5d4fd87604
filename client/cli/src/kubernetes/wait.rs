//! The `sojourn kubernetes wait` command, which delays a restore until a new region has formed.

use std::time::Duration;

use serde_json::json;
use sojourn_toolkit::cluster::{ClusterLocation, fetch_member_views};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;

use crate::args::WaitForRegionArgs;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) async fn run(
    target: &ClusterLocation,
    args: &WaitForRegionArgs,
    output: &Output,
) -> Result<(), CliError> {
    let region = &args.region;
    let started_at = host::now();
    loop {
        let problem = match count_ready_nodes(target, region).await {
            Ok(ready) if ready >= args.nodes => {
                output.print_line(format!("region {region} is ready"));
                output.print_json(&json!({ "region": region, "ready": ready }));
                return Ok(());
            }
            Ok(ready) => format!("{ready} of {} nodes are ready and have finished rebalancing", args.nodes),
            Err(error) => error.to_string(),
        };
        if started_at.elapsed() >= WAIT_TIMEOUT {
            return Err(CliError::TimedOut(format!("region {region} is not ready: {problem}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn count_ready_nodes(target: &ClusterLocation, region: &str) -> Result<usize, CliError> {
    let views = fetch_member_views(target, REQUEST_TIMEOUT, false).await?;
    let statuses =
        views.into_iter().filter(|view| view.node.region == region).filter_map(|view| view.status.ok());
    Ok(statuses.filter(|status| status.ready && status.next_layout_version == 0).count())
}

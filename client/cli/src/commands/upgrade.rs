//! The `sojourn upgrade` command, which shows and finalizes an upgrade.

use std::num::NonZeroU32;
use std::time::Duration;

use serde_json::json;
use sojourn_node::internal::{UpgradeState, describe_build};
use sojourn_toolkit::cluster::{
    ClusterLocation, NodeStatusView, connect_to_region, connect_via_node, fetch_member_views,
};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::members::REQUEST_TIMEOUT;
use crate::args::UpgradeCommand;
use crate::confirm::{announce_cluster, require_confirmation};
use crate::doctor::{find_rejected_releases, upgrade_state};

/// The node contacts every member three times, and must have the time to name those that do not respond.
const FINALIZE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn run(
    target: &ClusterLocation,
    command: UpgradeCommand,
    output: &Output,
) -> Result<(), CliError> {
    let mut views = fetch_views(target).await?;
    if let UpgradeCommand::Finalize { yes } = command {
        finalize(target, &views, yes, output).await?;
        views = fetch_views(target).await?;
    }
    print_status(&views, output);
    Ok(())
}

/// Fails unless some node reports its status, because the state of the upgrade is unknown otherwise.
async fn fetch_views(target: &ClusterLocation) -> Result<Vec<NodeStatusView>, CliError> {
    let views = fetch_member_views(target, REQUEST_TIMEOUT, false).await?;
    if views.iter().any(|view| view.status.is_ok()) {
        return Ok(views);
    }
    // A view has only the text of its error. This request needs the same role, and returns the typed one.
    connect_to_region(&target.load_cluster_state().await?, None, REQUEST_TIMEOUT).await?.members().await?;
    Err(CliError::ClusterUnreachable("no node reported its status; run `sojourn doctor`".to_owned()))
}

async fn finalize(
    target: &ClusterLocation,
    views: &[NodeStatusView],
    is_confirmed: bool,
    output: &Output,
) -> Result<(), CliError> {
    let state = upgrade_state(views);
    let progress =
        |view: &&NodeStatusView| view.status.as_ref().ok().map(|it| (it.data_format, it.cluster_data_format));
    let Some(newest) = views.iter().rev().max_by_key(progress).filter(|_| state != UpgradeState::NotStarted)
    else {
        return Err(CliError::ChecksFailed("no node runs this release; upgrade all nodes first".to_owned()));
    };
    if !is_confirmed && state.is_reversible() {
        announce_cluster(target).await?;
        let question = "Afterward, no node can return to the previous release. Finalize the upgrade?";
        require_confirmation(question, "add --yes to give up the rollback", output).await?;
    }
    let cluster = target.load_cluster_state().await?;
    let client = connect_via_node(&cluster, &newest.node, FINALIZE_TIMEOUT).await?;
    client.finalize_upgrade(&newest.node.address).await.map(drop).map_err(to_cli_error)
}

fn to_cli_error(error: sojourn_client::Error) -> CliError {
    match error {
        // This is not a rejection: the cluster has given up the rollback, and finishes by itself.
        sojourn_client::Error::NotYet(details) => CliError::MembershipChangeInProgress(details.message),
        other => other.into(),
    }
}

fn print_status(views: &[NodeStatusView], output: &Output) {
    let state = upgrade_state(views);
    let rejected = find_rejected_releases(views);
    let is_reversible = rejected.is_none() && state.is_reversible();
    let format_cell = |format: Option<NonZeroU32>| format.map_or("unknown".to_owned(), |it| it.to_string());
    let mut table =
        Table::new(["NODE", "REGION", "VERSION", "SUPPORTS FORMAT", "WRITES FORMAT", "CAN ROLL BACK"]);
    let mut nodes = Vec::new();
    for NodeStatusView { node, status, .. } in views {
        let [version, supported, written, rollback] = match status {
            Ok(status) => {
                // Older releases report 0.
                let supported = NonZeroU32::new(status.data_format);
                let written = NonZeroU32::new(status.cluster_data_format).or(supported);
                let can_roll_back = (status.cluster_data_format > 0).then_some(is_reversible);
                nodes.push(json!({
                    "name": node.name, "region": node.region, "version": status.version, "commit": status.commit,
                    "supported_format": supported, "written_format": written, "can_roll_back": can_roll_back,
                }));
                let rollback = can_roll_back.map_or("not upgraded", |it| if it { "yes" } else { "no" });
                [
                    describe_build(&status.version, &status.commit),
                    format_cell(supported),
                    format_cell(written),
                    rollback.to_owned(),
                ]
            }
            Err(error) => {
                nodes.push(json!({ "name": node.name, "region": node.region, "error": error }));
                ["no response", "", "", ""].map(str::to_owned)
            }
        };
        table.add_row([node.name.clone(), node.region.clone(), version, supported, written, rollback]);
    }
    output.print_table(&table);
    match rejected {
        Some(finding) => finding.print('✗', output),
        None => output.print_line(state.description()),
    }
    output.print_json(&json!({ "state": state, "nodes": nodes }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_finalizing_is_not_reported_as_a_rejection() {
        assert_eq!(to_cli_error(sojourn_client::Error::NotYet(Box::default())).exit_code(), 5);
    }
}

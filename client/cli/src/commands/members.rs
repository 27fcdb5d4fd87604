//! The `sojourn members` command, which lists the cluster's nodes.

use std::time::Duration;

use serde_json::json;
use sojourn_client::cluster_types::{Member, NodeState};
use sojourn_toolkit::cluster::{ClusterLocation, connect_to_region, connect_via_node};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use crate::args::NodeSelectionArgs;

/// How long to wait for a node's response.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to the named node or, if no node is named, to the first node that responds.
pub(super) async fn connect_to_named_or_any_node(
    target: &ClusterLocation,
    name: &NodeSelectionArgs,
) -> Result<sojourn_client::Client, CliError> {
    let state = target.load_cluster_state().await?;
    match &name.node {
        Some(node) => connect_via_node(&state, state.find_node(node)?, REQUEST_TIMEOUT).await,
        None => connect_to_region(&state, None, REQUEST_TIMEOUT).await,
    }
}

/// Returns the lowercase name of a protobuf `NodeState` value, such as "active".
pub(crate) fn node_state_name(state: i32) -> &'static str {
    match NodeState::try_from(state) {
        Ok(NodeState::Joining) => "joining",
        Ok(NodeState::Active) => "active",
        Ok(NodeState::Draining) => "draining",
        Ok(NodeState::Removed) => "removed",
        Ok(NodeState::Unspecified) | Err(_) => "unknown",
    }
}

/// Prints the cluster's members and the membership epoch, which is the version number of the member list.
pub(crate) async fn run(
    target: &ClusterLocation,
    args: &NodeSelectionArgs,
    output: &Output,
) -> Result<(), CliError> {
    let response = connect_to_named_or_any_node(target, args).await?.members().await?;
    let mut table = Table::new(["ID", "NODE", "REGION", "ADDRESS", "WEIGHT", "STATE", "VOTER"]);
    for member in &response.members {
        let voter = if member.voter { "yes" } else { "no" };
        table.add_row([
            member.replica_id.to_string(),
            member.name.clone(),
            if member.zone.is_empty() {
                member.region.clone()
            } else {
                format!("{}/{}", member.region, member.zone)
            },
            member.address.clone(),
            member.weight.to_string(),
            node_state_name(member.state).to_owned(),
            voter.to_owned(),
        ]);
    }
    output.print_table(&table);
    output.print_line(format!("cluster {}, epoch {}", response.cluster_id, response.epoch));
    let members: Vec<_> = response.members.iter().map(member_to_json).collect();
    output.print_json(
        &json!({ "cluster_id": response.cluster_id, "epoch": response.epoch, "members": members }),
    );
    Ok(())
}

fn member_to_json(member: &Member) -> serde_json::Value {
    json!({
        "replica_id": member.replica_id, "name": member.name, "region": member.region,
        "address": member.address, "weight": member.weight, "state": node_state_name(member.state),
        "voter": member.voter, "zone": member.zone,
    })
}

//! The `sojourn members` command, which lists the cluster's nodes.

use std::time::Duration;

use serde_json::json;
use sojourn_client::cluster_types::{Member, NodeState};
use sojourn_toolkit::cluster::{Place, client, client_of};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use crate::args::NodeName;

/// How long to wait for a node's response.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to the named node or, if no node is named, to the first node that responds.
pub(super) async fn connect(place: &Place, name: &NodeName) -> Result<sojourn_client::Client, CliError> {
    let state = place.state().await?;
    match &name.node {
        Some(node) => client_of(&state, state.node(node)?, TIMEOUT).await,
        None => client(&state, None, TIMEOUT).await,
    }
}

/// Returns the lowercase name of a protobuf `NodeState` value, such as "active".
pub(crate) fn state_name(state: i32) -> &'static str {
    match NodeState::try_from(state) {
        Ok(NodeState::Joining) => "joining",
        Ok(NodeState::Active) => "active",
        Ok(NodeState::Draining) => "draining",
        Ok(NodeState::Removed) => "removed",
        Ok(NodeState::Unspecified) | Err(_) => "unknown",
    }
}

/// Prints the cluster's members and the membership epoch.
pub(crate) async fn run(place: &Place, args: &NodeName, output: &Output) -> Result<(), CliError> {
    let answer = connect(place, args).await?.members().await?;
    let mut table = Table::new(["ID", "NODE", "REGION", "ADDRESS", "WEIGHT", "STATE", "VOTER"]);
    for member in &answer.members {
        let voter = if member.voter { "yes" } else { "no" };
        table.row([
            member.replica_id.to_string(),
            member.name.clone(),
            if member.zone.is_empty() {
                member.region.clone()
            } else {
                format!("{}/{}", member.region, member.zone)
            },
            member.address.clone(),
            member.weight.to_string(),
            state_name(member.state).to_owned(),
            voter.to_owned(),
        ]);
    }
    output.table(&table);
    output.line(format!("cluster {}, epoch {}", answer.cluster_id, answer.epoch));
    let members: Vec<_> = answer.members.iter().map(member_json).collect();
    output.json(&json!({ "cluster_id": answer.cluster_id, "epoch": answer.epoch, "members": members }));
    Ok(())
}

fn member_json(member: &Member) -> serde_json::Value {
    json!({
        "replica_id": member.replica_id, "name": member.name, "region": member.region,
        "address": member.address, "weight": member.weight, "state": state_name(member.state),
        "voter": member.voter, "zone": member.zone,
    })
}

//! The `sojourn node` command, which changes the membership and controls the processes of a local cluster.

use serde_json::json;
use sojourn_toolkit::cluster::control::{ControlRequest, ControlResponse, send_control_request};
use sojourn_toolkit::cluster::{ClusterLocation, ClusterState, NodeProcessReport};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::members::connect_to_named_or_any_node;
use super::status::in_sync_to_json;
use crate::args::{NodeCommand, NodeSelectionArgs};
use crate::confirm::{announce_cluster, require_confirmation};
use crate::nodes;

/// Runs a `sojourn node` subcommand. `kill`, `stop`, `restart` and `list` work only on a local cluster.
pub(crate) async fn run(
    target: &ClusterLocation,
    command: NodeCommand,
    output: &Output,
) -> Result<(), CliError> {
    // Validate the name first, so that a typo is reported as a usage error.
    if let NodeCommand::Kill { name: node_name }
    | NodeCommand::Stop { name: node_name }
    | NodeCommand::Restart { name: node_name } = &command
    {
        ClusterState::read(target.local_dir()?)?.find_node(node_name)?;
    }
    if let NodeCommand::Drain(_)
    | NodeCommand::Remove(_)
    | NodeCommand::Replace(_)
    | NodeCommand::Reweight(_)
    | NodeCommand::ServeAlone { .. } = &command
    {
        announce_cluster(target).await?;
    }
    let any_node = NodeSelectionArgs { node: None };
    let request = match command {
        NodeCommand::Drain(args) => {
            return nodes::drain_node(&connect_to_named_or_any_node(target, &any_node).await?, &args, output)
                .await;
        }
        NodeCommand::Remove(args) => {
            return nodes::remove_node(
                &connect_to_named_or_any_node(target, &any_node).await?,
                &args,
                output,
            )
            .await;
        }
        NodeCommand::Replace(args) => {
            return nodes::replace_node(
                &connect_to_named_or_any_node(target, &any_node).await?,
                &args,
                output,
            )
            .await;
        }
        NodeCommand::Reweight(args) => {
            return nodes::reweight_node(
                &connect_to_named_or_any_node(target, &any_node).await?,
                &args,
                output,
            )
            .await;
        }
        NodeCommand::ServeAlone { name, yes } => return serve_alone(target, &name, yes, output).await,
        NodeCommand::LogFilter { name: node_name, filter } => {
            return set_log_filter(target, &node_name, &filter, output).await;
        }
        NodeCommand::Kill { name: node_name } => ControlRequest::Kill { node_name },
        NodeCommand::Stop { name: node_name } => ControlRequest::Stop { node_name },
        NodeCommand::Restart { name: node_name } => ControlRequest::Restart { node_name },
        NodeCommand::List => ControlRequest::ListNodes,
    };
    let dir = target.local_dir()?;
    send_control_request(dir, &request).await?;
    if let ControlResponse::Nodes(nodes) = send_control_request(dir, &ControlRequest::ListNodes).await? {
        print_node_processes(&nodes, output);
    }
    Ok(())
}

async fn serve_alone(
    target: &ClusterLocation,
    name: &str,
    is_confirmed: bool,
    output: &Output,
) -> Result<(), CliError> {
    let address = target.load_cluster_state().await?.find_node(name)?.address.clone();
    if !is_confirmed {
        let question =
            format!("If the rest of its region is running, this causes split brain. Let {name} serve alone?");
        require_confirmation(&question, "add --yes if the other nodes are down", output).await?;
    }
    let client =
        connect_to_named_or_any_node(target, &NodeSelectionArgs { node: Some(name.to_owned()) }).await?;
    let in_sync = client.serve_alone(&address).await?.in_sync;
    output.print_line(format!("{name} may serve alone until a majority of its region is in sync again"));
    output.print_json(&json!({ "node": name, "in_sync": in_sync.as_ref().map(in_sync_to_json) }));
    Ok(())
}

async fn set_log_filter(
    target: &ClusterLocation,
    name: &str,
    filter: &str,
    output: &Output,
) -> Result<(), CliError> {
    let address = target.load_cluster_state().await?.find_node(name)?.address.clone();
    let client =
        connect_to_named_or_any_node(target, &NodeSelectionArgs { node: Some(name.to_owned()) }).await?;
    let active_filter = client.set_log_filter(&address, filter).await?;
    output.print_line(format!("log filter of {name}: {active_filter}"));
    output.print_json(&json!({ "node": name, "log_filter": active_filter }));
    Ok(())
}

fn print_node_processes(nodes: &[NodeProcessReport], output: &Output) {
    let mut table = Table::new(["NODE", "STATE", "PID"]);
    for node in nodes {
        let state = if node.pid.is_some() { "running" } else { "stopped" };
        let pid = node.pid.map(|pid| pid.to_string()).unwrap_or_default();
        table.add_row([node.name.clone(), state.to_owned(), pid]);
    }
    output.print_table(&table);
    output.print_json(&nodes);
}

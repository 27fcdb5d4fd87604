//! The `sojourn node` command, which changes the membership and controls the processes of a local cluster.

use serde_json::json;
use sojourn_toolkit::cluster::control::{Answer, Request, send};
use sojourn_toolkit::cluster::{ClusterState, NodeReport, Place};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::members::connect;
use crate::args::{NodeCommand, NodeName};
use crate::nodes;

/// Runs a `sojourn node` subcommand. `kill`, `stop`, `restart` and `list` work only on a local cluster.
pub(crate) async fn run(place: &Place, command: NodeCommand, output: &Output) -> Result<(), CliError> {
    // Validate the name first, so that a typo is reported as a usage error.
    if let NodeCommand::Kill { name } | NodeCommand::Stop { name } | NodeCommand::Restart { name } = &command
    {
        ClusterState::read(place.dir()?)?.node(name)?;
    }
    let anywhere = NodeName { node: None };
    let request = match command {
        NodeCommand::Drain(args) => {
            return nodes::drain(&connect(place, &anywhere).await?, &args, output).await;
        }
        NodeCommand::Remove(args) => {
            return nodes::remove(&connect(place, &anywhere).await?, &args, output).await;
        }
        NodeCommand::Replace(args) => {
            return nodes::replace(&connect(place, &anywhere).await?, &args, output).await;
        }
        NodeCommand::Reweight(args) => {
            return nodes::reweight(&connect(place, &anywhere).await?, &args, output).await;
        }
        NodeCommand::LogFilter { name, filter } => {
            return set_log_filter(place, &name, &filter, output).await;
        }
        NodeCommand::Kill { name } => Request::Kill { name },
        NodeCommand::Stop { name } => Request::Stop { name },
        NodeCommand::Restart { name } => Request::Restart { name },
        NodeCommand::List => Request::Nodes,
    };
    let dir = place.dir()?;
    send(dir, &request).await?;
    if let Answer::Nodes(nodes) = send(dir, &Request::Nodes).await? {
        print(&nodes, output);
    }
    Ok(())
}

async fn set_log_filter(place: &Place, name: &str, filter: &str, output: &Output) -> Result<(), CliError> {
    let address = place.state().await?.node(name)?.address.clone();
    let client = connect(place, &NodeName { node: Some(name.to_owned()) }).await?;
    let in_force = client.set_log_filter(&address, filter).await?;
    output.line(format!("log filter of {name}: {in_force}"));
    output.json(&json!({ "node": name, "log_filter": in_force }));
    Ok(())
}

fn print(nodes: &[NodeReport], output: &Output) {
    let mut table = Table::new(["NODE", "STATE", "PID"]);
    for node in nodes {
        let state = if node.pid.is_some() { "running" } else { "stopped" };
        let pid = node.pid.map(|pid| pid.to_string()).unwrap_or_default();
        table.row([node.name.clone(), state.to_owned(), pid]);
    }
    output.table(&table);
    output.json(&nodes);
}

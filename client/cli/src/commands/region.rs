//! The `sojourn region` command, which removes a whole region from the cluster.

use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::members::connect_to_named_or_any_node;
use crate::args::{NodeSelectionArgs, RegionCommand};
use crate::confirm::announce_cluster;
use crate::nodes;

/// Permanently removes all nodes of a region.
pub(crate) async fn run(
    target: &ClusterLocation,
    command: RegionCommand,
    output: &Output,
) -> Result<(), CliError> {
    let client = connect_to_named_or_any_node(target, &NodeSelectionArgs { node: None }).await?;
    let RegionCommand::Remove(args) = command;
    announce_cluster(target).await?;
    nodes::remove_region(&client, &args, output).await
}

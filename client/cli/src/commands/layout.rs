//! The `sojourn layout` command, which shows how partitions are assigned to nodes.

use std::collections::BTreeMap;

use serde_json::json;
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::members::connect_to_named_or_any_node;
use crate::args::NodeSelectionArgs;

/// Prints how many partitions each node serves. During rebalancing, also prints the nodes that are still
/// syncing their new partitions. The JSON output additionally lists each partition's replicas.
pub(crate) async fn run(
    target: &ClusterLocation,
    args: &NodeSelectionArgs,
    output: &Output,
) -> Result<(), CliError> {
    let layout = connect_to_named_or_any_node(target, args).await?.layout().await?;
    let mut partition_counts: BTreeMap<u32, usize> = BTreeMap::new();
    for id in layout.partitions.iter().flat_map(|partition| &partition.replica_ids) {
        *partition_counts.entry(*id).or_default() += 1;
    }
    let mut table = Table::new(["ID", "NODE", "REGION", "WEIGHT", "PARTITIONS"]);
    for node in &layout.nodes {
        let count = partition_counts.get(&node.replica_id).copied().unwrap_or(0);
        table.add_row([
            node.replica_id.to_string(),
            node.name.clone(),
            node.region.clone(),
            node.weight.to_string(),
            count.to_string(),
        ]);
    }
    output.print_table(&table);
    output.print_line(format!("layout version {}, {} partitions", layout.version, layout.partition_count));
    let nodes: BTreeMap<u32, &str> =
        layout.nodes.iter().map(|node| (node.replica_id, node.name.as_str())).collect();
    let names = |ids: &[u32]| -> Vec<&str> { ids.iter().filter_map(|id| nodes.get(id).copied()).collect() };
    let unsynced = names(&layout.unsynced_replica_ids);
    if layout.next_version > 0 {
        let waiting = unsynced.join(" ");
        output.print_line(format!(
            "version {} becomes active when these nodes have synced: {waiting}",
            layout.next_version
        ));
    }
    let partitions: Vec<_> =
        layout.partitions.iter().map(|partition| names(&partition.replica_ids)).collect();
    output.print_json(&json!({
        "version": layout.version, "partition_count": layout.partition_count, "partitions": partitions,
        "next_version": layout.next_version, "unsynced": unsynced,
    }));
    Ok(())
}

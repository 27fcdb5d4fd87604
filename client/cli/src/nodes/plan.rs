//! Previews a membership change: the data that would move, the estimated time and the risks.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value as Json, json};
use sojourn_client::Client;
use sojourn_client::cluster_types::{NodeAction, NodeChange, NodeChangePlan};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table, format_byte_size};

use super::snapshot::{ClusterSnapshot, DataSize};
use crate::commands::members::node_state_name;

/// A conservative estimate of how fast one node receives partition data during rebalancing. Even a
/// three-region test cluster that shared two CPU cores was faster.
const ESTIMATED_TRANSFER_BYTES_PER_SECOND: u64 = 8 << 20;

/// The estimated fixed time to activate a new assignment of partitions to nodes, excluding the time to copy
/// data.
const ESTIMATED_REBALANCING_OVERHEAD: Duration = Duration::from_secs(3);

/// A number of partitions to transfer, and their total size.
#[derive(Clone, Copy, Debug, Default)]
struct PartitionTransferSize {
    partition_count: usize,
    data_size: DataSize,
}

/// The predicted effects of a membership change.
pub(super) struct MembershipChangePreview {
    partition_move_plan: NodeChangePlan,
    /// The data that each node would receive, by node name.
    incoming_volume_by_node: BTreeMap<String, PartitionTransferSize>,
    total_data_to_move: PartitionTransferSize,
    risk_warnings: Vec<String>,
}

impl MembershipChangePreview {
    /// Previews a membership change without applying it. Asks the cluster which partitions would move, then
    /// estimates the amount of data to transfer and lists the risks.
    pub(super) async fn fetch(
        client: &Client,
        snapshot: &ClusterSnapshot,
        change: &NodeChange,
    ) -> Result<Self, CliError> {
        let partition_move_plan = client.plan_node_change(change).await?;
        let sizes = snapshot.partition_sizes();
        let mut incoming_volume_by_node = BTreeMap::<String, PartitionTransferSize>::new();
        let mut total_data_to_move = PartitionTransferSize::default();
        for partition_move in &partition_move_plan.moves {
            let size = sizes.get(&partition_move.partition).copied().unwrap_or_default();
            for replica_id in &partition_move.gaining_replica_ids {
                incoming_volume_by_node
                    .entry(snapshot.node_name(*replica_id).to_owned())
                    .or_default()
                    .add_partition(size);
            }
            total_data_to_move.add_partition(size);
        }
        let risk_warnings = describe_risks(snapshot, &partition_move_plan, change, &incoming_volume_by_node);
        Ok(Self { partition_move_plan, incoming_volume_by_node, total_data_to_move, risk_warnings })
    }

    /// Returns whether the change would leave any partition without a replica.
    pub(super) fn would_lose_partitions(&self) -> bool {
        !self.partition_move_plan.lost_partitions.is_empty()
    }

    /// Estimates how long the change takes. Nodes receive data in parallel, so the node that receives the
    /// most determines the time.
    fn estimated_duration(&self) -> Duration {
        let bytes =
            self.incoming_volume_by_node.values().map(|load| load.data_size.bytes).max().unwrap_or_default();
        ESTIMATED_REBALANCING_OVERHEAD + Duration::from_secs(bytes / ESTIMATED_TRANSFER_BYTES_PER_SECOND)
    }

    pub(super) fn print(&self, output: &Output) {
        for node in &self.partition_move_plan.nodes {
            output.print_line(format!(
                "{}: replica {}, region {}, {}, address {}",
                node.name,
                node.replica_id,
                node.region,
                node_state_name(node.state),
                node.address
            ));
        }
        if self.incoming_volume_by_node.is_empty() {
            output.print_line("No data needs to be copied.");
        } else {
            let mut table = Table::new(["RECEIVING NODE", "PARTITIONS", "SESSIONS", "DATA"]);
            for (name, PartitionTransferSize { partition_count, data_size }) in &self.incoming_volume_by_node
            {
                table.add_row([
                    name.clone(),
                    partition_count.to_string(),
                    data_size.record_count.to_string(),
                    format_byte_size(data_size.bytes),
                ]);
            }
            output.print_table(&table);
        }
        output.print_line(format!(
            "{} partitions will be reassigned. Estimated time: {} s.",
            self.total_data_to_move.partition_count,
            self.estimated_duration().as_secs()
        ));
        self.risk_warnings.iter().for_each(|risk| output.print_line(format!("! {risk}")));
    }

    pub(super) fn to_json(&self) -> Json {
        let nodes: Vec<_> = self.partition_move_plan.nodes.iter().map(|node| {
            json!({ "name": node.name, "replica_id": node.replica_id, "region": node.region, "state": node_state_name(node.state) })
        }).collect();
        let gaining: Vec<_> = self.incoming_volume_by_node.iter().map(|(name, PartitionTransferSize { partition_count, data_size })| {
            json!({ "name": name, "partitions": partition_count, "records": data_size.record_count, "bytes": data_size.bytes })
        }).collect();
        let moves: Vec<_> = self.partition_move_plan.moves.iter().map(|moved| {
            json!({
                "partition": moved.partition, "gaining": moved.gaining_replica_ids, "leaving": moved.leaving_replica_ids,
            })
        }).collect();
        json!({
            "nodes": nodes, "partitions": self.total_data_to_move.partition_count, "fetches": gaining, "moves": moves,
            "estimate_s": self.estimated_duration().as_secs(), "lost_partitions": self.partition_move_plan.lost_partitions,
            "risks": self.risk_warnings,
        })
    }
}

impl PartitionTransferSize {
    fn add_partition(&mut self, size: DataSize) {
        self.partition_count += 1;
        self.data_size.record_count += size.record_count;
        self.data_size.bytes += size.bytes;
    }
}

fn describe_risks(
    snapshot: &ClusterSnapshot,
    cluster_plan: &NodeChangePlan,
    change: &NodeChange,
    incoming_by_node: &BTreeMap<String, PartitionTransferSize>,
) -> Vec<String> {
    let mut risks = Vec::new();
    let removes = change.action() == NodeAction::Remove;
    for node in cluster_plan.nodes.iter().filter(|node| removes && !snapshot.is_reachable(node)) {
        risks.push(format!(
            "{} is unreachable. Any writes that it had not yet replicated to a surviving node will \
             be lost.",
            node.name
        ));
    }
    if removes && cluster_plan.missing_entries > 0 {
        risks.push(format!(
            "{} of its writes are known to be missing on other nodes.",
            cluster_plan.missing_entries
        ));
    }
    if !cluster_plan.lost_partitions.is_empty() {
        risks.push(format!(
            "{} partitions have no other reachable replica. Their sessions will be lost.",
            cluster_plan.lost_partitions.len()
        ));
    }
    for region in cluster_plan.regions.iter().filter(|region| region.replicas_after < region.replicas) {
        risks.push(match region.replicas_after {
            0 => {
                format!("Region {} will have no nodes. Other regions will serve its clients.", region.region)
            }
            after => format!(
                "Partitions will have {after} replica{} in region {} instead of {}. Add a node to restore \
                 the replication factor.",
                if after == 1 { "" } else { "s" },
                region.region,
                region.replicas
            ),
        });
    }
    let voters = snapshot.members.iter().filter(|member| member.voter).count();
    if cluster_plan.voter_replica_ids.len() == 1 && voters > 1 {
        let name = snapshot.node_name(cluster_plan.voter_replica_ids[0]);
        risks.push(format!(
            "{name} will be the only Raft voter. Membership changes will fail whenever it is down."
        ));
    }
    let unreachable_receivers = incoming_by_node
        .keys()
        .filter(|name| snapshot.find_current_member(name).is_ok_and(|node| !snapshot.is_reachable(node)));
    for name in unreachable_receivers {
        risks
            .push(format!("{name} is unreachable and must receive partitions. The change will wait for it."));
    }
    risks
}

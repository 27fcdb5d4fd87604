//! Previews a membership change: the data that would move, the estimated time and the risks.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value as Json, json};
use sojourn_client::Client;
use sojourn_client::cluster_types::{NodeAction, NodeChange, NodeChangePlan};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table, human_bytes};

use super::survey::{Size, Survey};
use crate::commands::members::state_name;

/// A conservative estimate of how fast one node receives partition data. A three-region cluster on two cores
/// exceeded it.
const BYTES_A_SECOND: u64 = 8 << 20;

/// The estimated time to switch to a new layout when no data needs to be copied.
const SETTLING: Duration = Duration::from_secs(3);

/// A number of partitions to transfer, and their total size.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    partitions: usize,
    size: Size,
}

/// The predicted effects of a membership change.
pub(super) struct Plan {
    made: NodeChangePlan,
    /// The data that each node would receive, by node name.
    gaining: BTreeMap<String, Load>,
    moved: Load,
    risks: Vec<String>,
}

impl Plan {
    /// Asks the cluster to plan `change` without applying it, and adds size estimates and risks.
    pub(super) async fn make(
        client: &Client,
        survey: &Survey,
        change: &NodeChange,
    ) -> Result<Self, CliError> {
        let made = client.plan_node_change(change).await?;
        let sizes = survey.sizes();
        let (mut gaining, mut moved) = (BTreeMap::<String, Load>::new(), Load::default());
        for one in &made.moves {
            let size = sizes.get(&one.partition).copied().unwrap_or_default();
            for to in &one.gaining_replica_ids {
                gaining.entry(survey.name(*to).to_owned()).or_default().add(size);
            }
            moved.add(size);
        }
        let risks = risks(survey, &made, change, &gaining);
        Ok(Self { made, gaining, moved, risks })
    }

    /// Returns whether the change would leave any partition without a replica.
    pub(super) fn loses_partitions(&self) -> bool {
        !self.made.lost_partitions.is_empty()
    }

    /// Estimates how long the change takes. Nodes receive data in parallel, so the node that receives the
    /// most determines the time.
    fn estimate(&self) -> Duration {
        let bytes = self.gaining.values().map(|load| load.size.bytes).max().unwrap_or_default();
        SETTLING + Duration::from_secs(bytes / BYTES_A_SECOND)
    }

    pub(super) fn show(&self, output: &Output) {
        for node in &self.made.nodes {
            output.line(format!(
                "{}: replica {}, region {}, {}, address {}",
                node.name,
                node.replica_id,
                node.region,
                state_name(node.state),
                node.address
            ));
        }
        if self.gaining.is_empty() {
            output.line("No data needs to be copied.");
        } else {
            let mut table = Table::new(["RECEIVING NODE", "PARTITIONS", "SESSIONS", "DATA"]);
            for (name, Load { partitions, size }) in &self.gaining {
                table.row([
                    name.clone(),
                    partitions.to_string(),
                    size.records.to_string(),
                    human_bytes(size.bytes),
                ]);
            }
            output.table(&table);
        }
        output.line(format!(
            "{} partitions will be reassigned. Estimated time: {} s.",
            self.moved.partitions,
            self.estimate().as_secs()
        ));
        self.risks.iter().for_each(|risk| output.line(format!("! {risk}")));
    }

    pub(super) fn to_json(&self) -> Json {
        let nodes: Vec<_> = self.made.nodes.iter().map(|node| {
            json!({ "name": node.name, "replica_id": node.replica_id, "region": node.region, "state": state_name(node.state) })
        }).collect();
        let gaining: Vec<_> = self.gaining.iter().map(|(name, Load { partitions, size })| {
            json!({ "name": name, "partitions": partitions, "records": size.records, "bytes": size.bytes })
        }).collect();
        let moves: Vec<_> = self.made.moves.iter().map(|moved| {
            json!({
                "partition": moved.partition, "gaining": moved.gaining_replica_ids, "leaving": moved.leaving_replica_ids,
            })
        }).collect();
        json!({
            "nodes": nodes, "partitions": self.moved.partitions, "fetches": gaining, "moves": moves,
            "estimate_s": self.estimate().as_secs(), "lost_partitions": self.made.lost_partitions,
            "risks": self.risks,
        })
    }
}

impl Load {
    fn add(&mut self, size: Size) {
        self.partitions += 1;
        self.size.records += size.records;
        self.size.bytes += size.bytes;
    }
}

fn risks(
    survey: &Survey,
    made: &NodeChangePlan,
    change: &NodeChange,
    gaining: &BTreeMap<String, Load>,
) -> Vec<String> {
    let mut risks = Vec::new();
    let removes = change.action() == NodeAction::Remove;
    for node in made.nodes.iter().filter(|node| removes && !survey.answers(node)) {
        risks.push(format!(
            "{} is unreachable. Any writes that it had not yet replicated to a surviving node will \
             be lost.",
            node.name
        ));
    }
    if removes && made.missing_entries > 0 {
        risks.push(format!("{} of its writes are known to be missing on other nodes.", made.missing_entries));
    }
    if !made.lost_partitions.is_empty() {
        risks.push(format!(
            "{} partitions have no other reachable replica. Their sessions will be lost.",
            made.lost_partitions.len()
        ));
    }
    for region in made.regions.iter().filter(|region| region.replicas_after < region.replicas) {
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
    let voters = survey.members.iter().filter(|member| member.voter).count();
    if made.voter_replica_ids.len() == 1 && voters > 1 {
        let name = survey.name(made.voter_replica_ids[0]);
        risks.push(format!(
            "{name} will be the only Raft voter. Membership changes will fail whenever it is down."
        ));
    }
    let silent = gaining.keys().filter(|name| survey.node(name).is_ok_and(|node| !survey.answers(node)));
    for name in silent {
        risks
            .push(format!("{name} is unreachable and must receive partitions. The change will wait for it."));
    }
    risks
}

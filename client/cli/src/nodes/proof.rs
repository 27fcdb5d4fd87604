//! Verifies the result of a membership change: every partition has enough replicas, and their digests match.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value as Json, json};
use sojourn_client::cluster_types::{GetStatusResponse, Layout, Member, NodeState};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;

use super::Work;
use super::survey::statuses;

/// How long to keep comparing digests. Under load, each round finds some replicas that differ because of
/// in-flight writes.
const SEEN_EQUAL_MAX: Duration = Duration::from_secs(60);

/// The delay between two rounds of digest comparison.
const PAUSE: Duration = Duration::from_millis(200);

/// The result of verifying the replicas after a membership change.
#[derive(Debug, Default)]
pub(super) struct Proof {
    partitions: usize,
    /// A description of each check that did not pass. Empty if the verification succeeded.
    open: Vec<String>,
}

impl Proof {
    /// Compares digests until the replicas of every partition have matched at least once, or until
    /// `VERIFICATION_TIMEOUT`. Also checks the replica counts, and that the `drained` nodes have handed over
    /// all their data.
    pub(super) async fn seek(work: &Work<'_>, left: &[Member]) -> Result<Self, CliError> {
        let began = host::now();
        let mut equal = BTreeSet::new();
        loop {
            let layout = work.client.layout().await?;
            let nodes = layout.nodes.iter().chain(left.iter().filter(|node| !layout.nodes.contains(node)));
            let statuses = statuses(work.client, nodes, true).await;
            let mut open = short(&layout);
            // Accumulate matches across rounds, because under load the partitions may never all match at the
            // same time.
            equal.extend(seen_equal(&layout, &statuses));
            // Add one for the global partition.
            let partitions = layout.partition_count as usize + 1;
            if equal.len() < partitions {
                let silent = layout.nodes.iter().filter(|node| !statuses.contains_key(&node.replica_id));
                let silent: Vec<&str> = silent.map(|node| node.name.as_str()).collect();
                let why = match silent.as_slice() {
                    [] => "their replicas differed in every comparison".to_owned(),
                    silent => format!("no response from {}", silent.join(", ")),
                };
                open.push(format!("{} of {partitions} partitions: {why}", partitions - equal.len()));
            }
            open.extend(left.iter().filter_map(|node| kept(node, statuses.get(&node.replica_id))));
            if open.is_empty() || began.elapsed() >= SEEN_EQUAL_MAX {
                return Ok(Self { partitions, open });
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(super) fn show(&self, output: &Output) {
        if self.open.is_empty() {
            let count = self.partitions;
            output.line(format!("✓ all {count} partitions are fully replicated, and their replicas match"));
        }
        self.open.iter().for_each(|open| output.line(format!("✗ not verified: {open}")));
    }

    pub(super) fn to_json(&self) -> Json {
        json!({ "proven": self.open.is_empty(), "partitions": self.partitions, "open": self.open })
    }

    pub(super) fn judge(&self) -> Result<(), CliError> {
        match self.open.is_empty() {
            true => Ok(()),
            false => Err(CliError::ChecksFailed(
                "the change was applied but could not be fully verified; run the same command to check again"
                    .to_owned(),
            )),
        }
    }
}

/// Returns a message for each region that has under-replicated partitions. The required count is the
/// replication factor, capped at the region's number of active nodes.
fn short(layout: &Layout) -> Vec<String> {
    let mut nodes: BTreeMap<&str, BTreeSet<u32>> = BTreeMap::new();
    for node in layout.nodes.iter().filter(|node| node.state() == NodeState::Active) {
        nodes.entry(&node.region).or_default().insert(node.replica_id);
    }
    let mut short = Vec::new();
    for (region, nodes) in nodes {
        let wanted = nodes.len().min(layout.replicas_per_region as usize);
        let of_region = |ids: &[u32]| ids.iter().filter(|id| nodes.contains(id)).count();
        let few =
            layout.partitions.iter().filter(|partition| of_region(&partition.replica_ids) < wanted).count();
        if few > 0 {
            short.push(format!("{few} partitions have fewer than {wanted} replicas in {region}"));
        }
    }
    short
}

/// Returns the partitions whose replicas all reported the same digest. The global partition, which every node
/// stores, is numbered last.
fn seen_equal(layout: &Layout, statuses: &BTreeMap<u32, GetStatusResponse>) -> BTreeSet<u32> {
    let mut digests: BTreeMap<u32, BTreeMap<u32, &Bytes>> = BTreeMap::new();
    for (replica, status) in statuses {
        for digest in &status.digests {
            digests.entry(digest.partition).or_default().insert(*replica, &digest.digest);
        }
    }
    let all: Vec<u32> = layout.nodes.iter().map(|node| node.replica_id).collect();
    let sessions = layout.partitions.iter().map(|partition| &partition.replica_ids);
    let is_equal = |(number, replicas): &(u32, &Vec<u32>)| {
        let Some(digests) = digests.get(number) else { return false };
        let given: Vec<_> = replicas.iter().map(|replica| digests.get(replica)).collect();
        !given.is_empty() && given.iter().all(|digest| digest.is_some() && *digest == given[0])
    };
    (0..).zip(sessions.chain([&all])).filter(is_equal).map(|(number, _)| number).collect()
}

/// Describes why a drained node's handover cannot be confirmed, or returns `None` if it is complete.
fn kept(node: &Member, status: Option<&GetStatusResponse>) -> Option<String> {
    let Some(status) = status else { return Some(format!("{} is no longer reachable", node.name)) };
    match status.handover {
        None => {
            Some(format!("{} runs an earlier release and cannot report its handover progress", node.name))
        }
        Some(handover) if handover.unconfirmed_partitions > 0 => Some(format!(
            "in {} partitions, some replicas have not confirmed that they have all data from {}",
            handover.unconfirmed_partitions, node.name
        )),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use sojourn_client::cluster_types::{PartitionDigest, PartitionReplicas};

    use super::*;

    /// Returns a layout with nodes 1 and 2 in `eu`, and node 3 in `us`. Partition 0 is on nodes 1 and 3, and
    /// partition 1 is on nodes 2 and 3.
    fn layout() -> Layout {
        let node = |(replica_id, region): (u32, &str)| Member {
            replica_id,
            name: format!("n{replica_id}"),
            region: region.to_owned(),
            state: NodeState::Active.into(),
            ..Member::default()
        };
        let replicas = |replica_ids: [u32; 2]| PartitionReplicas { replica_ids: replica_ids.into() };
        Layout {
            version: 1,
            partition_count: 2,
            replicas_per_region: 1,
            nodes: [(1, "eu"), (2, "eu"), (3, "us")].map(node).into(),
            partitions: [[1, 3], [2, 3]].map(replicas).into(),
            ..Layout::default()
        }
    }

    fn status(digests: &[(u32, &'static str)]) -> GetStatusResponse {
        let digest = |(partition, digest): &(u32, &'static str)| PartitionDigest {
            partition: *partition,
            digest: Bytes::from_static(digest.as_bytes()),
            records: 1,
        };
        GetStatusResponse { digests: digests.iter().map(digest).collect(), ..GetStatusResponse::default() }
    }

    #[test]
    fn a_partition_is_equal_once_all_its_replicas_say_the_same() {
        let mut statuses = BTreeMap::from([
            (1, status(&[(0, "a"), (2, "g")])),
            (2, status(&[(1, "b"), (2, "g")])),
            (3, status(&[(0, "a"), (1, "x"), (2, "g")])),
        ]);
        assert_eq!(seen_equal(&layout(), &statuses), BTreeSet::from([0, 2]));
        statuses.insert(3, status(&[(0, "a"), (1, "b")]));
        assert_eq!(
            seen_equal(&layout(), &statuses),
            BTreeSet::from([0, 1]),
            "the global one is on all nodes"
        );
        statuses.remove(&1);
        assert_eq!(seen_equal(&layout(), &statuses), BTreeSet::from([1]));
    }

    #[test]
    fn fewer_replicas_than_nodes_allow_are_told() {
        assert!(short(&layout()).is_empty());
        let mut lacking = layout();
        lacking.partitions[1].replica_ids = vec![3];
        assert_eq!(short(&lacking), ["1 partitions have fewer than 1 replicas in eu"]);
        let drained = Layout { replicas_per_region: 3, ..layout() };
        assert_eq!(short(&drained).len(), 1, "eu has two nodes");
    }

    #[test]
    fn a_drained_node_must_say_that_others_hold_all() {
        let node = layout().nodes.remove(0);
        let says = |unconfirmed_partitions| GetStatusResponse {
            handover: Some(sojourn_client::cluster_types::Handover { partitions: 9, unconfirmed_partitions }),
            ..GetStatusResponse::default()
        };
        assert!(kept(&node, Some(&says(0))).is_none());
        assert!(kept(&node, Some(&says(2))).unwrap().contains("in 2 partitions"));
        assert!(kept(&node, Some(&GetStatusResponse::default())).unwrap().contains("earlier release"));
        assert!(kept(&node, None).is_some());
    }
}

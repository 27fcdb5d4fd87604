//! Collects the status of all nodes, and compares their digests (the content hash of each partition).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use sojourn_client::Client;
use sojourn_client::cluster_types::{GetStatusResponse, Member, NodeState};

use super::connect::connect_to_region;
use super::location::ClusterLocation;
use super::state::{ClusterState, NodeEntry};
use crate::error::CliError;

/// A node together with the result of requesting its status.
#[derive(Clone, Debug)]
pub struct NodeStatusView {
    /// The node's name, region and address.
    pub node: NodeEntry,
    /// Whether the node votes in Raft. Only [`fetch_member_views`] fills this in; other functions leave it
    /// `false`.
    pub is_voter: bool,
    /// The node's status, or the error message if the request failed.
    pub status: Result<GetStatusResponse, String>,
}

/// Requests the status of every node concurrently, optionally with each partition's digest (content hash).
pub(crate) async fn fetch_node_views(
    client: &Client,
    state: &ClusterState,
    include_digests: bool,
) -> Vec<NodeStatusView> {
    let fetch_view = async |node: &NodeEntry| NodeStatusView {
        node: node.clone(),
        is_voter: false,
        status: client.status(&node.address, include_digests).await.map_err(|error| error.to_string()),
    };
    join_all(state.nodes.iter().map(fetch_view)).await
}

/// Connects to a local or remote cluster and requests the status of every member that has not been removed.
pub async fn fetch_member_views(
    location: &ClusterLocation,
    timeout: Duration,
    include_digests: bool,
) -> Result<Vec<NodeStatusView>, CliError> {
    let mut state = location.load_cluster_state().await?;
    let client = connect_to_region(&state, None, timeout).await?;
    let members = client.members().await.map(|known| known.members).unwrap_or_default();
    drop_removed_members(&mut state, &members);
    let mut views = fetch_node_views(&client, &state, include_digests).await;
    for view in &mut views {
        view.is_voter = members.iter().any(|member| member.voter && member.name == view.node.name);
    }
    Ok(views)
}

/// Drops from `state` the nodes that have been removed from the cluster. This is needed because a local
/// cluster's `cluster.json` still lists them.
fn drop_removed_members(state: &mut ClusterState, members: &[Member]) {
    // A new member can reuse a removed member's name, so drop a node only if every member with that name was
    // removed.
    state.nodes.retain(|node| {
        let mut same_name_members = members.iter().filter(|member| member.name == node.name).peekable();
        same_name_members.peek().is_none()
            || same_name_members.any(|member| member.state() != NodeState::Removed)
    });
}

impl NodeStatusView {
    /// Returns whether the node responded and is ready to serve requests.
    pub fn is_ready(&self) -> bool {
        self.status.as_ref().is_ok_and(|status| status.ready)
    }

    /// Returns `ready`, `not ready` or `unreachable`.
    pub fn readiness_label(&self) -> &'static str {
        match &self.status {
            Ok(status) if status.ready => "ready",
            Ok(_) => "not ready",
            Err(_) => "unreachable",
        }
    }

    /// Returns `ready`, `unreachable`, or `not ready` followed by the reasons.
    pub fn readiness_description(&self) -> String {
        match &self.status {
            Ok(status) if !status.ready => format!("not ready: {}", status.not_ready_reasons.join("; ")),
            _ => self.readiness_label().to_owned(),
        }
    }

    /// Returns the number of live sessions on the node, or `None` if it did not respond. Older releases do
    /// not report that number, so their total record count is returned instead.
    pub fn live_session_count(&self) -> Option<u64> {
        let status = self.status.as_ref().ok()?;
        Some(status.live_sessions.unwrap_or(status.sessions))
    }

    /// Returns the node's largest replication lag to any peer, in milliseconds.
    pub fn highest_replication_lag_ms(&self) -> u64 {
        let peers = self.status.as_ref().map(|status| status.peers.as_slice()).unwrap_or_default();
        peers.iter().map(|peer| peer.lag_ms).max().unwrap_or(0)
    }
}

/// Returns whether all nodes are ready, agree on the assignment of partitions, and have finished rebalancing.
pub(crate) fn is_cluster_stable(views: &[NodeStatusView]) -> bool {
    let layouts: BTreeSet<(u64, u64)> = views
        .iter()
        .filter_map(|view| view.status.as_ref().ok())
        .map(|status| (status.layout_version, status.next_layout_version))
        .collect();
    let has_one_stable_layout = layouts.len() == 1 && layouts.iter().all(|(_, next)| *next == 0);
    has_one_stable_layout && views.iter().all(NodeStatusView::is_ready)
}

/// The result of comparing the digests (content hashes) of every partition's replicas.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct DigestComparison {
    /// The number of partitions that could be compared, because at least two replicas returned a content
    /// hash.
    pub compared_partition_count: usize,
    /// The number of partitions that could not be compared, because only one replica returned a content hash.
    pub single_replica_partition_count: usize,
    /// The partitions whose replicas differ, by partition number. Each value groups the names of the nodes
    /// that have identical content.
    pub divergent_partitions: BTreeMap<u32, Vec<Vec<String>>>,
    /// The names of the nodes that returned no partition digests (content hashes), for example because they
    /// are unreachable.
    pub nodes_without_digests: Vec<String>,
}

impl DigestComparison {
    /// Returns whether every node returned digests (content hashes), and the replicas of every partition
    /// match. A partition with a single replica counts as matching.
    pub fn is_converged(&self) -> bool {
        self.compared_partition_count + self.single_replica_partition_count > 0
            && self.divergent_partitions.is_empty()
            && self.nodes_without_digests.is_empty()
    }
}

/// Compares each partition's digest (content hash) across all the nodes in `views`.
pub fn compare_digests(views: &[NodeStatusView]) -> DigestComparison {
    let mut comparison = DigestComparison::default();
    let mut partitions: BTreeMap<u32, BTreeMap<Bytes, Vec<String>>> = BTreeMap::new();
    for view in views {
        let name = &view.node.name;
        match &view.status {
            Ok(status) if !status.digests.is_empty() => {
                for digest in &status.digests {
                    let nodes_by_digest = partitions.entry(digest.partition).or_default();
                    nodes_by_digest.entry(digest.digest.clone()).or_default().push(name.clone());
                }
            }
            _ => comparison.nodes_without_digests.push(name.clone()),
        }
    }
    for (partition, nodes_by_digest) in partitions {
        match nodes_by_digest.values().map(Vec::len).sum::<usize>() {
            0 | 1 => comparison.single_replica_partition_count += 1,
            _ => comparison.compared_partition_count += 1,
        }
        if nodes_by_digest.len() > 1 {
            comparison.divergent_partitions.insert(partition, nodes_by_digest.into_values().collect());
        }
    }
    comparison
}

#[cfg(test)]
mod tests {
    use sojourn_client::cluster_types::PartitionDigest;

    use super::*;

    fn view_with_digests(name: &str, digests: &[(u32, &'static str)]) -> NodeStatusView {
        let digest = |(partition, digest): &(u32, &'static str)| PartitionDigest {
            partition: *partition,
            digest: Bytes::from_static(digest.as_bytes()),
            records: 1,
        };
        let digests = digests.iter().map(digest).collect();
        let node = NodeEntry { name: name.into(), region: "eu".into(), address: String::new() };
        NodeStatusView {
            node,
            is_voter: false,
            status: Ok(GetStatusResponse { digests, ..Default::default() }),
        }
    }

    #[test]
    fn equal_digests_are_converged() {
        let views = [
            view_with_digests("a", &[(0, "x"), (1, "y")]),
            view_with_digests("b", &[(0, "x")]),
            view_with_digests("c", &[(1, "y")]),
        ];
        let comparison = compare_digests(&views);
        assert!(comparison.is_converged());
        assert_eq!(comparison.compared_partition_count, 2);
    }

    #[test]
    fn single_replica_is_converged_but_no_responses_is_not() {
        let comparison = compare_digests(&[view_with_digests("a", &[(0, "x"), (1, "y")])]);
        assert!(comparison.is_converged());
        assert_eq!((comparison.compared_partition_count, comparison.single_replica_partition_count), (0, 2));
        assert!(!compare_digests(&[]).is_converged());
    }

    #[test]
    fn reports_nodes_with_divergent_digests() {
        let comparison =
            compare_digests(&[view_with_digests("a", &[(7, "x")]), view_with_digests("b", &[(7, "z")])]);
        assert!(!comparison.is_converged());
        assert_eq!(comparison.divergent_partitions[&7], [["a"], ["b"]]);
    }

    #[test]
    fn unreachable_node_prevents_convergence() {
        let mut unreachable_node = view_with_digests("b", &[]);
        unreachable_node.status = Err("no answer".into());
        let comparison = compare_digests(&[
            view_with_digests("a", &[(0, "x")]),
            view_with_digests("c", &[(0, "x")]),
            unreachable_node,
        ]);
        assert!(!comparison.is_converged());
        assert_eq!(comparison.nodes_without_digests, ["b"]);
    }
}

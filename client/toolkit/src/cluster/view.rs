//! Collects the status of all nodes, and compares their partition digests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use sojourn_client::Client;
use sojourn_client::cluster_types::{GetStatusResponse, Member, NodeState};

use super::connect::client;
use super::place::Place;
use super::state::{ClusterState, NodeEntry};
use crate::error::CliError;

/// A node together with the result of requesting its status.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// The node's name, region and address.
    pub node: NodeEntry,
    /// Whether the node votes in Raft. Only [`fetch_member_views`] sets this; it is `false` otherwise.
    pub is_voter: bool,
    /// The node's status, or the error message if the request failed.
    pub status: Result<GetStatusResponse, String>,
}

/// Requests the status of every node concurrently, optionally with partition digests.
pub(crate) async fn views(client: &Client, state: &ClusterState, digests: bool) -> Vec<NodeView> {
    let ask = async |node: &NodeEntry| NodeView {
        node: node.clone(),
        is_voter: false,
        status: client.status(&node.address, digests).await.map_err(|error| error.to_string()),
    };
    join_all(state.nodes.iter().map(ask)).await
}

/// Connects to a local or remote cluster and requests the status of every member that has not been removed.
pub async fn views_of(place: &Place, timeout: Duration, digests: bool) -> Result<Vec<NodeView>, CliError> {
    let mut state = place.state().await?;
    let client = client(&state, None, timeout).await?;
    let members = client.members().await.map(|known| known.members).unwrap_or_default();
    forget_removed(&mut state, &members);
    let mut views = views(&client, &state, digests).await;
    for view in &mut views {
        view.is_voter = members.iter().any(|member| member.voter && member.name == view.node.name);
    }
    Ok(views)
}

/// Drops removed members from `state`, because a local cluster's state file still lists them.
fn forget_removed(state: &mut ClusterState, members: &[Member]) {
    // A new member can reuse a removed member's name, so drop a node only if every member with that name was
    // removed.
    state.nodes.retain(|node| {
        let mut namesakes = members.iter().filter(|member| member.name == node.name).peekable();
        namesakes.peek().is_none() || namesakes.any(|member| member.state() != NodeState::Removed)
    });
}

impl NodeView {
    /// Returns whether the node responded and is ready to serve requests.
    pub fn is_ready(&self) -> bool {
        self.status.as_ref().is_ok_and(|status| status.ready)
    }

    /// Returns `ready`, `not ready` or `unreachable`.
    pub fn state(&self) -> &'static str {
        match &self.status {
            Ok(status) if status.ready => "ready",
            Ok(_) => "not ready",
            Err(_) => "unreachable",
        }
    }

    /// Returns the state label, followed by the reasons if the node is not ready.
    pub fn readiness(&self) -> String {
        match &self.status {
            Ok(status) if !status.ready => format!("not ready: {}", status.not_ready_reasons.join("; ")),
            _ => self.state().to_owned(),
        }
    }

    /// Returns the number of live sessions on the node. For a node of an older release, returns its total
    /// record count instead.
    pub fn live_sessions(&self) -> Option<u64> {
        let status = self.status.as_ref().ok()?;
        Some(status.live_sessions.unwrap_or(status.sessions))
    }

    /// Returns the node's largest replication lag to any peer, in milliseconds.
    pub fn lag_ms(&self) -> u64 {
        let peers = self.status.as_ref().map(|status| status.peers.as_slice()).unwrap_or_default();
        peers.iter().map(|peer| peer.lag_ms).max().unwrap_or(0)
    }
}

/// Returns whether all nodes are ready and have the same layout, with no rebalancing in progress.
pub(crate) fn are_settled(views: &[NodeView]) -> bool {
    let layouts: BTreeSet<(u64, u64)> = views
        .iter()
        .filter_map(|view| view.status.as_ref().ok())
        .map(|status| (status.layout_version, status.next_layout_version))
        .collect();
    let one = layouts.len() == 1 && layouts.iter().all(|(_, next)| *next == 0);
    one && views.iter().all(NodeView::is_ready)
}

/// The result of comparing the digests of every partition's replicas.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Comparison {
    /// The number of partitions for which at least two replicas returned a digest.
    pub compared: usize,
    /// The number of partitions for which only one replica returned a digest.
    pub alone: usize,
    /// The partitions whose replicas differ. Each maps to its node names, grouped by digest.
    pub differing: BTreeMap<u32, Vec<Vec<String>>>,
    /// The names of the nodes that returned no digests.
    pub silent: Vec<String>,
}

impl Comparison {
    /// Returns whether every node returned digests and all replicas match. A partition with a single replica
    /// counts as matching.
    pub fn agrees(&self) -> bool {
        self.compared + self.alone > 0 && self.differing.is_empty() && self.silent.is_empty()
    }
}

/// Compares each partition's digest across all the nodes in `views`.
pub fn compare_digests(views: &[NodeView]) -> Comparison {
    let mut comparison = Comparison::default();
    let mut partitions: BTreeMap<u32, BTreeMap<Bytes, Vec<String>>> = BTreeMap::new();
    for view in views {
        let name = &view.node.name;
        match &view.status {
            Ok(status) if !status.digests.is_empty() => {
                for digest in &status.digests {
                    let holders = partitions.entry(digest.partition).or_default();
                    holders.entry(digest.digest.clone()).or_default().push(name.clone());
                }
            }
            _ => comparison.silent.push(name.clone()),
        }
    }
    for (partition, holders) in partitions {
        match holders.values().map(Vec::len).sum::<usize>() {
            0 | 1 => comparison.alone += 1,
            _ => comparison.compared += 1,
        }
        if holders.len() > 1 {
            comparison.differing.insert(partition, holders.into_values().collect());
        }
    }
    comparison
}

#[cfg(test)]
mod tests {
    use sojourn_client::cluster_types::PartitionDigest;

    use super::*;

    fn view(name: &str, digests: &[(u32, &'static str)]) -> NodeView {
        let digest = |(partition, digest): &(u32, &'static str)| PartitionDigest {
            partition: *partition,
            digest: Bytes::from_static(digest.as_bytes()),
            records: 1,
        };
        let digests = digests.iter().map(digest).collect();
        let node = NodeEntry { name: name.into(), region: "eu".into(), address: String::new() };
        NodeView { node, is_voter: false, status: Ok(GetStatusResponse { digests, ..Default::default() }) }
    }

    #[test]
    fn equal_digests_agree() {
        let views = [view("a", &[(0, "x"), (1, "y")]), view("b", &[(0, "x")]), view("c", &[(1, "y")])];
        let comparison = compare_digests(&views);
        assert!(comparison.agrees());
        assert_eq!(comparison.compared, 2);
    }

    #[test]
    fn one_replica_agrees_with_itself_and_no_answer_with_nobody() {
        let comparison = compare_digests(&[view("a", &[(0, "x"), (1, "y")])]);
        assert!(comparison.agrees());
        assert_eq!((comparison.compared, comparison.alone), (0, 2));
        assert!(!compare_digests(&[]).agrees());
    }

    #[test]
    fn a_differing_replica_is_named() {
        let comparison = compare_digests(&[view("a", &[(7, "x")]), view("b", &[(7, "z")])]);
        assert!(!comparison.agrees());
        assert_eq!(comparison.differing[&7], [["a"], ["b"]]);
    }

    #[test]
    fn a_node_that_does_not_answer_is_no_agreement() {
        let mut silent = view("b", &[]);
        silent.status = Err("no answer".into());
        let comparison = compare_digests(&[view("a", &[(0, "x")]), view("c", &[(0, "x")]), silent]);
        assert!(!comparison.agrees());
        assert_eq!(comparison.silent, ["b"]);
    }
}

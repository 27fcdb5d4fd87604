//! The read-only view of the membership that the rest of the node uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sojourn_base::security::KeyFingerprint;
use sojourn_model::placement::Layout;
use sojourn_model::session::ReplicaId;
use tokio::sync::watch;

/// The lifecycle state of a cluster member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The node has been admitted and has a replica ID, but no partitions are assigned to it yet.
    Joining,
    /// The node stores partitions and serves requests.
    Active,
    /// The node is handing its partitions over to other nodes.
    Draining,
    /// The node was permanently removed, and can never return under the same replica ID.
    Removed,
}

/// A node of the cluster, as recorded in Raft. In a `Membership` value, `address` is replaced by the address
/// that the node reported most recently, which may not be committed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's replica ID, which is assigned once and never reused.
    pub replica: ReplicaId,
    /// The node's name. It is unique among current members, and matches the node's certificate.
    pub name: String,
    /// The node's region, which matches the node's certificate.
    pub region: String,
    /// The `host:port` address at which clients and peers reach the node.
    pub address: String,
    /// The node's share of partitions relative to the other nodes in its region. At least 1.
    pub weight: u32,
    /// The node's availability zone, or empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// Whether the node is joining, active, draining or removed.
    pub state: NodeState,
    /// The random 16-byte ID of the node's data directory, in hexadecimal. The cluster uses it to tell a
    /// restarted node from a node that has the same name but a different data directory.
    pub store_id: String,
}

/// A snapshot of the cluster membership, as this node knows it.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The cluster's name, which is the same on all nodes and appears in their certificates.
    pub cluster_id: String,
    /// The version of the membership, which is the Raft log index of the last entry that it includes.
    pub epoch: u64,
    /// All nodes that have ever joined, including removed nodes.
    pub nodes: BTreeMap<ReplicaId, Node>,
    /// The assignment of partitions to nodes.
    pub layout: Arc<Layout>,
    /// The nodes that are Raft voters.
    pub voters: Vec<ReplicaId>,
    /// The current Raft leader, if this node knows of one.
    pub leader: Option<ReplicaId>,
    /// The current Raft term.
    pub term: u64,
    /// The fingerprint of the cluster key (shared secret) that each node uses. Nodes that have not reported a
    /// fingerprint are omitted.
    pub keys: BTreeMap<ReplicaId, KeyFingerprint>,
}

/// A receiver that provides the current membership view and notifies of changes.
pub type MembershipWatch = watch::Receiver<Arc<Membership>>;

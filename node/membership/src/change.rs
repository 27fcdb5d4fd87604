//! The changes that can be proposed to the membership, and their outcomes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;
use sojourn_model::session::rename::IMPORTED_REPLICA_ID_MIN;

use super::{Node, NodeState};

/// The highest replica ID that the cluster assigns to a node. Higher IDs are reserved for writes that came
/// from another cluster.
pub const REPLICA_ID_MAX: u16 = IMPORTED_REPLICA_ID_MIN - 1;

/// A node that requests to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinCandidate {
    /// The node's name.
    pub name: String,
    /// The node's region.
    pub region: String,
    /// The `host:port` address that the node advertises.
    pub address: String,
    /// The node's share of the partitions, relative to the other nodes in its region. At least 1.
    pub weight: u32,
    /// The node's availability zone, or empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// The random 16-byte ID of the node's data directory, in hexadecimal.
    pub store_id: String,
    /// Whether to ignore `weight`, so that a rejoining node keeps its current share of the partitions.
    ///
    /// A node sets this flag unless the weight in its configuration has changed. A restart then does not undo
    /// a weight that an operator has set at runtime. [`MembershipChange::with_joining_node_weight_resolved`] clears the
    /// flag before the change is written to the Raft log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_weight: bool,
}

/// A change to the cluster membership, which is committed through Raft. Every change is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MembershipChange {
    /// Founds (bootstraps) a new cluster with its first node, which becomes active immediately.
    Found {
        /// The ID of the new cluster.
        cluster_id: String,
        /// The number of partitions (shards) in the new cluster. It cannot be changed later.
        partition_count: u32,
        /// The number of replicas of each partition in each region.
        replicas_per_region: u32,
        /// The first node, which gets replica ID 1.
        node: JoinCandidate,
    },
    /// Adds a node to the cluster. A node that joins again with the same name and data directory keeps its
    /// replica ID.
    Join(JoinCandidate),
    /// Makes a joining node active, so that partitions are assigned to it. The leader proposes this change
    /// once the node has caught up with the Raft log.
    Activate {
        /// The node to activate.
        replica: ReplicaId,
    },
    /// Updates a node's address, and the weight that determines its share of the partitions.
    SetAddress {
        /// The node to update.
        replica: ReplicaId,
        /// The node's new address, as `host:port`.
        address: String,
        /// The node's new share of the partitions, relative to the other nodes in its region. At least 1.
        weight: u32,
    },
    /// Drains, reactivates or removes a node at an operator's request.
    SetState {
        /// The node whose state changes.
        replica: ReplicaId,
        /// The node's new state: draining, active or removed. An invalid transition is rejected with
        /// [`ChangeRejection::NotAllowed`].
        state: NodeState,
    },
    /// Reports that a node has finished copying the data of the partitions that a rebalancing assigns to it.
    /// The report is ignored if `layout_version` is no longer the version of the newest partition assignment.
    Synced {
        /// The node that has received the data of its new partitions.
        replica: ReplicaId,
        /// The version of the partition assignment (layout) for which the node has received all data.
        layout_version: u64,
    },
}

impl MembershipChange {
    /// Returns a copy of this change that is ready to be written to the Raft log.
    ///
    /// If a join asks to keep the node's existing weight (`keeps_weight`), the copy contains that weight from
    /// `nodes`, and the flag is cleared. Older releases do not know the flag, so they would otherwise apply
    /// the change differently.
    #[must_use]
    pub fn with_joining_node_weight_resolved(&self, nodes: &BTreeMap<ReplicaId, Node>) -> Self {
        let Self::Join(candidate) = self else { return self.clone() };
        let mut candidate = candidate.clone();
        if std::mem::take(&mut candidate.keeps_weight)
            && let Some(known) = nodes.values().find(|node| node.store_id == candidate.store_id)
        {
            candidate.weight = known.weight;
        }
        Self::Join(candidate)
    }
}

/// The result of applying a membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeOutcome {
    /// The join or bootstrap succeeded, and the node is now a member of the cluster.
    Joined {
        /// The node's replica ID.
        replica: ReplicaId,
    },
    /// The change was applied, or was already in effect.
    Done,
    /// The change was rejected, and the state is unchanged.
    Refused(ChangeRejection),
}

/// The reason that a membership change was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum ChangeRejection {
    /// A node tried to bootstrap a cluster that already exists.
    #[error("the cluster has already been bootstrapped as {cluster_id:?}")]
    AlreadyFounded {
        /// The ID with which the cluster was already bootstrapped.
        cluster_id: String,
    },
    /// The cluster has not been bootstrapped yet.
    #[error(
        "the cluster has not been bootstrapped yet: the bootstrap node (node.founder or node.bootstrap) waits \
         until more than half of its other seeds respond; if it is running, its log names the missing ones"
    )]
    NotFounded,
    /// The node name is in use by a member with a different data directory.
    #[error(
        "the name {name:?} belongs to replica {replica}, which has a different data directory; if that \
         directory is lost, run `sojourn node replace {name}`; otherwise start the node with it, or choose \
         another name"
    )]
    NameTaken {
        /// The requested node name.
        name: String,
        /// The replica ID of the member that already uses the name.
        replica: ReplicaId,
    },
    /// The joining node has a different cluster key (shared secret) than the cluster. It could not find any
    /// session, because sessions are stored under hashes that depend on that key.
    #[error(
        "WRONG_CLUSTER_KEY: the node's cluster key has fingerprint {node}, but the cluster's key has \
         {cluster}; keys.cluster_key_file must contain the same key on all nodes"
    )]
    WrongClusterKey {
        /// The fingerprint of the joining node's cluster key.
        node: KeyFingerprint,
        /// The fingerprint of the key that the cluster's members use.
        cluster: KeyFingerprint,
    },
    /// The joining node's data directory already belongs to a member with a different name or region.
    #[error(
        "this data directory belongs to replica {replica} (node {name:?} in region {region:?}) and cannot be \
         used by another node"
    )]
    DiskTaken {
        /// The replica ID of the member that the data directory belongs to.
        replica: ReplicaId,
        /// The name of the member that the data directory belongs to.
        name: String,
        /// The region of the member that the data directory belongs to.
        region: String,
    },
    /// The node was permanently removed from the cluster.
    #[error(
        "replica {replica} was permanently removed; start with an empty data directory to join as a new node"
    )]
    Removed {
        /// The removed node's replica ID.
        replica: ReplicaId,
    },
    /// No node has the given replica ID.
    #[error("there is no replica {replica}")]
    UnknownReplica {
        /// The replica ID that was not found.
        replica: ReplicaId,
    },
    /// The node cannot change from its current state to the requested state. A node can only switch between
    /// active and draining, or be removed.
    #[error(
        "replica {replica} cannot change from {from:?} to {to:?}: a node can only switch between active and \
         draining, or be removed"
    )]
    NotAllowed {
        /// The node for which the state change was requested.
        replica: ReplicaId,
        /// The node's current state.
        from: NodeState,
        /// The state that the node was asked to change to.
        to: NodeState,
    },
    /// The node to drain or remove is the cluster's last active node.
    #[error("replica {replica} is the last active node and cannot be drained or removed")]
    LastActive {
        /// The node that cannot be drained or removed, because it is the last active one.
        replica: ReplicaId,
    },
    /// No more nodes can join, because all 32,767 replica IDs have been assigned and IDs are never reused.
    #[error("no replica IDs are left: all {REPLICA_ID_MAX} have been used, and IDs are never reused")]
    IdsExhausted,
    /// A value in the change is invalid.
    #[error("{what} {rule}")]
    Invalid {
        /// The name of the invalid value, such as `weight`.
        what: String,
        /// The rule that the value violates, such as "must be 1 to 1000".
        rule: String,
    },
}

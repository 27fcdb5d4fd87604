//! The changes that can be proposed to the membership, and their outcomes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;
use sojourn_model::session::rename::FOREIGN_REPLICA_MIN;

use super::{Node, NodeState};

/// The highest replica ID that the cluster assigns. Higher IDs are reserved for writes that come from other
/// clusters.
pub const REPLICA_ID_MAX: u16 = FOREIGN_REPLICA_MIN - 1;

/// A node that requests to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinCandidate {
    /// The node's name.
    pub name: String,
    /// The node's region.
    pub region: String,
    /// The `host:port` address that the node advertises.
    pub address: String,
    /// The node's relative share of its region's partitions. At least 1.
    pub weight: u32,
    /// The node's availability zone, or empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// The random 16-byte ID of the node's data directory, in hexadecimal.
    pub store_id: String,
    /// Whether to keep the weight that the cluster has stored for this node, instead of using `weight`.
    ///
    /// This is true if the configured weight is unchanged since the node last announced it, so that a restart
    /// does not undo an operator's change. The flag never enters the Raft log; see
    /// [`Change::with_resolved_weight`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_weight: bool,
}

/// A change to the cluster state. Every change is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Bootstraps the cluster with its first node, which becomes active immediately.
    Found {
        /// The ID of the new cluster.
        cluster_id: String,
        /// The number of partitions, which can never change.
        partition_count: u32,
        /// The number of replicas of each partition in each region.
        replicas_per_region: u32,
        /// The first node, which gets replica ID 1.
        node: JoinCandidate,
    },
    /// Adds a node to the cluster. A node that joins again with the same name and store ID keeps its replica
    /// ID.
    Join(JoinCandidate),
    /// Adds a joining node to the layout, once it has caught up with the Raft log.
    Activate {
        /// The node to activate.
        replica: ReplicaId,
    },
    /// Updates a node's address and weight.
    SetAddress {
        /// The node to update.
        replica: ReplicaId,
        /// The node's new address, as `host:port`.
        address: String,
        /// The node's new weight. At least 1.
        weight: u32,
    },
    /// Drains, reactivates or removes a node at an operator's request.
    SetState {
        /// The node whose state changes.
        replica: ReplicaId,
        /// The new state: draining, active or removed. See [`Refusal::NotAllowed`] for invalid transitions.
        state: NodeState,
    },
    /// Reports that a node has all the data that the next layout assigns to it. The report is ignored if
    /// `layout_version` is not the next layout's version.
    Synced {
        /// The node that has finished syncing.
        replica: ReplicaId,
        /// The version of the layout that the node has synced.
        layout_version: u64,
    },
}

impl Change {
    /// Returns the change in the form that is written to the Raft log. A join with `keeps_weight` gets the
    /// node's current weight instead of the flag, so that nodes of every release apply the change
    /// identically.
    #[must_use]
    pub fn with_resolved_weight(&self, nodes: &BTreeMap<ReplicaId, Node>) -> Self {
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
    /// The node is a member of the cluster.
    Joined {
        /// The node's replica ID.
        replica: ReplicaId,
    },
    /// The change was applied, or was already in effect.
    Done,
    /// The change was rejected, and the state is unchanged.
    Refused(Refusal),
}

/// The reason that a membership change was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The cluster has already been bootstrapped.
    #[error("the cluster has already been bootstrapped as {cluster_id:?}")]
    AlreadyFounded {
        /// The ID of the existing cluster.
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
        /// The member that has the name.
        replica: ReplicaId,
    },
    /// The node's cluster key differs from the cluster's key, so the node could not look up any session.
    #[error(
        "WRONG_CLUSTER_KEY: the node's cluster key has fingerprint {node}, but the cluster's key has \
         {cluster}; keys.cluster_key_file must contain the same key on all nodes"
    )]
    WrongClusterKey {
        /// The fingerprint of the node's key.
        node: KeyFingerprint,
        /// The fingerprint of the cluster's key.
        cluster: KeyFingerprint,
    },
    /// The data directory belongs to a member with a different name or region.
    #[error(
        "this data directory belongs to replica {replica} (node {name:?} in region {region:?}) and cannot be \
         used by another node"
    )]
    DiskTaken {
        /// The member that owns the data directory.
        replica: ReplicaId,
        /// The owning member's name.
        name: String,
        /// The owning member's region.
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
    /// The requested state transition is not allowed.
    #[error(
        "replica {replica} cannot change from {from:?} to {to:?}: a node can only switch between active and \
         draining, or be removed"
    )]
    NotAllowed {
        /// The node whose state was to change.
        replica: ReplicaId,
        /// The node's current state.
        from: NodeState,
        /// The requested state.
        to: NodeState,
    },
    /// The change would leave the cluster without an active node.
    #[error("replica {replica} is the last active node and cannot be drained or removed")]
    LastActive {
        /// The last active node.
        replica: ReplicaId,
    },
    /// All 32,767 replica IDs have been assigned.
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

#[deprecated(note = "renamed to `JoinCandidate`")]
#[doc(hidden)]
pub type Candidate = JoinCandidate;

impl Change {
    #[deprecated(note = "renamed to `with_resolved_weight`")]
    #[doc(hidden)]
    pub fn settled(&self, nodes: &BTreeMap<ReplicaId, Node>) -> Self {
        self.with_resolved_weight(nodes)
    }
}

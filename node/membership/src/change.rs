//! What may be asked of the membership, and what comes of it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;
use sojourn_model::session::rename::FOREIGN_REPLICA_MIN;

use super::{Node, NodeState};

/// The highest replica id that is allotted; the others name writers of other clusters.
pub const REPLICA_ID_MAX: u16 = FOREIGN_REPLICA_MIN - 1;

/// A node that asks to be let in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// `host:port` where it is reached.
    pub address: String,
    /// Its weight, from 1.
    pub weight: u32,
    /// Its availability zone; empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// 16 random bytes of its disk, as hexadecimal.
    pub store_id: String,
    /// Its own file says the same weight as when it last told one: what an operator has set since
    /// holds. Never in Raft's log, see [`Change::settled`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_weight: bool,
}

/// One change of the cluster's state. Each is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Founds the cluster with its first node, which is active at once.
    Found {
        /// The cluster.
        cluster_id: String,
        /// Partitions, for ever.
        partition_count: u32,
        /// Replicas of a partition in each region.
        replicas_per_region: u32,
        /// The first node; gets replica id 1.
        node: Candidate,
    },
    /// Lets a node in. The same name and store get the same id again.
    Join(Candidate),
    /// A joining node has caught up and becomes part of the layout.
    Activate {
        /// The node.
        replica: ReplicaId,
    },
    /// A node came back with another address or weight.
    SetAddress {
        /// The node.
        replica: ReplicaId,
        /// `host:port`.
        address: String,
        /// Its weight, from 1.
        weight: u32,
    },
    /// An operator drains, returns or removes a node.
    SetState {
        /// The node.
        replica: ReplicaId,
        /// Draining, active or removed; see [`Refusal::NotAllowed`].
        state: NodeState,
    },
    /// A node holds all that the next layout wants it to serve. Of another
    /// version than the next layout's it changes nothing.
    Synced {
        /// The node.
        replica: ReplicaId,
        /// The next layout's version.
        layout_version: u64,
    },
}

impl Change {
    /// The change as it goes into Raft's log: what it leaves to the present state is said
    /// outright, so that nodes of any release make the same of it.
    #[must_use]
    pub fn settled(&self, nodes: &BTreeMap<ReplicaId, Node>) -> Self {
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

/// What came of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeOutcome {
    /// The node is in, with this id.
    Joined {
        /// Its id.
        replica: ReplicaId,
    },
    /// The state is as asked for.
    Done,
    /// Nothing changed.
    Refused(Refusal),
}

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The cluster exists already.
    #[error("the cluster has already been bootstrapped as {cluster_id:?}")]
    AlreadyFounded {
        /// Its id.
        cluster_id: String,
    },
    /// There is no cluster yet.
    #[error(
        "the cluster has not been bootstrapped yet: the bootstrap node (node.founder or node.bootstrap) waits \
         until more than half of its other seeds respond; if it is running, its log names the missing ones"
    )]
    NotFounded,
    /// Another disk holds the name.
    #[error(
        "the name {name:?} belongs to replica {replica}, which has a different data directory; if that \
         directory is lost, run `sojourn node replace {name}`; otherwise start the node with it, or choose \
         another name"
    )]
    NameTaken {
        /// The name.
        name: String,
        /// Who has it.
        replica: ReplicaId,
    },
    /// The node's cluster key is not the cluster's, so that it would find no session.
    #[error(
        "WRONG_CLUSTER_KEY: the node's cluster key has fingerprint {node}, but the cluster's key has \
         {cluster}; keys.cluster_key_file must contain the same key on all nodes"
    )]
    WrongClusterKey {
        /// The fingerprint of the node's key.
        node: KeyFingerprint,
        /// That of the cluster's.
        cluster: KeyFingerprint,
    },
    /// The disk belongs to a node of another name or region.
    #[error(
        "this data directory belongs to replica {replica} (node {name:?} in region {region:?}) and cannot be \
         used by another node"
    )]
    DiskTaken {
        /// Who has it.
        replica: ReplicaId,
        /// Its name.
        name: String,
        /// Its region.
        region: String,
    },
    /// The node was removed for ever.
    #[error(
        "replica {replica} was permanently removed; start with an empty data directory to join as a new node"
    )]
    Removed {
        /// Its id.
        replica: ReplicaId,
    },
    /// No node has the id.
    #[error("there is no replica {replica}")]
    UnknownReplica {
        /// The id.
        replica: ReplicaId,
    },
    /// A node cannot go from its state to that one.
    #[error(
        "replica {replica} cannot change from {from:?} to {to:?}: a node can only switch between active and \
         draining, or be removed"
    )]
    NotAllowed {
        /// Its id.
        replica: ReplicaId,
        /// Its state.
        from: NodeState,
        /// The state asked for.
        to: NodeState,
    },
    /// Without it nobody would be left.
    #[error("replica {replica} is the last active node and cannot be drained or removed")]
    LastActive {
        /// Its id.
        replica: ReplicaId,
    },
    /// All 32 767 replica ids were given away.
    #[error("no replica IDs are left: all {REPLICA_ID_MAX} have been used, and IDs are never reused")]
    IdsExhausted,
    /// A value is out of bounds.
    #[error("{what} {rule}")]
    Invalid {
        /// Which value.
        what: String,
        /// What is allowed.
        rule: String,
    },
}

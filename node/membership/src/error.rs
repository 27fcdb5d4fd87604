//! What can go wrong with the membership.

use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;
use sojourn_storage::store::StoreError;

use super::{NodeState, Refusal};

/// A failure of the membership. None of them stops sessions, unless the node may not run at all.
#[derive(Clone, Debug, thiserror::Error)]
pub enum MembershipError {
    /// A setting is wrong.
    #[error("{setting} {rule}")]
    Configuration {
        /// Which.
        setting: &'static str,
        /// What is allowed.
        rule: &'static str,
    },
    /// The disk belongs to another node or cluster.
    #[error(
        "the data directory belongs to {what} {on_disk:?}, but the configuration specifies {configured:?}; \
         use the correct directory, or an empty one to join as a new node"
    )]
    ForeignDisk {
        /// What differs: cluster or node.
        what: &'static str,
        /// What the disk says.
        on_disk: String,
        /// What the configuration says.
        configured: String,
    },
    /// This node's id was removed from the cluster.
    #[error(
        "replica {replica} was permanently removed from the cluster; start with an empty data directory to \
         join as a new node"
    )]
    Removed {
        /// The id.
        replica: ReplicaId,
    },
    /// The node's cluster key is not the cluster's.
    #[error(
        "WRONG_CLUSTER_KEY: this node's cluster key has fingerprint {ours}, but the cluster's key has \
         {theirs}; {key_file} (keys.cluster_key_file) must contain the same key as on the other nodes"
    )]
    WrongClusterKey {
        /// The fingerprint of this node's key.
        ours: KeyFingerprint,
        /// That of the cluster's.
        theirs: KeyFingerprint,
        /// The file.
        key_file: String,
    },
    /// The data directory was written under another cluster key.
    #[error(
        "WRONG_CLUSTER_KEY: the data directory was written with a cluster key that has fingerprint \
         {on_disk}, but the key in {key_file} (keys.cluster_key_file) has {ours}; use the same key as the \
         other nodes. If the directory was written with the wrong key, its sessions are lost and you must \
         replace the node"
    )]
    OtherKeyOnDisk {
        /// The fingerprint of the key that it was written with.
        on_disk: KeyFingerprint,
        /// That of the key now.
        ours: KeyFingerprint,
        /// The file.
        key_file: String,
    },
    /// The founder's disk is empty, but its cluster exists.
    #[error(
        "cluster {cluster_id:?} already exists{}, but the data directory of node {name:?} is empty; if its \
         data was lost, run `sojourn node replace {name}` on another node, list other nodes in node.seeds, \
         and restart this node",
        member.as_ref().map(|member| format!(" (reported by node {member:?})")).unwrap_or_default()
    )]
    DiskLost {
        /// This node.
        name: String,
        /// The cluster.
        cluster_id: String,
        /// Who has shown that it exists.
        member: Option<String>,
    },
    /// This node has founded a cluster that another node knows to be older.
    #[error(
        "node {member:?} belongs to an older cluster {cluster_id:?}, in which node {name:?} has a different \
         data directory: this node lost its data and bootstrapped a second cluster. Empty its data \
         directory, run `sojourn node replace {name}` on another node, and restart this node"
    )]
    FoundedTwice {
        /// This node.
        name: String,
        /// The cluster.
        cluster_id: String,
        /// A member of the older one.
        member: String,
    },
    /// The other node belongs to another cluster.
    #[error("{detail}")]
    WrongCluster {
        /// Which clusters.
        detail: String,
    },
    /// The cluster's rules do not allow the change.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Another node refused the call for good.
    #[error("{peer} rejected the request: {detail}")]
    RefusedByPeer {
        /// Its address.
        peer: String,
        /// What it said.
        detail: String,
    },
    /// The cluster has no leader that can be reached; nothing was changed as far as this node knows.
    #[error("cannot change the membership because no Raft leader is reachable: {detail}")]
    NoLeader {
        /// The last failure.
        detail: String,
    },
    /// The other node did not answer.
    #[error("{peer} is unreachable: {detail}")]
    Unreachable {
        /// Its address.
        peer: String,
        /// The failure.
        detail: String,
    },
    /// Neither on disk nor from a seed did the node find a cluster.
    #[error(
        "no cluster to join: list other nodes in node.seeds, or set node.founder to this node's name to \
         bootstrap a new cluster"
    )]
    NoCluster,
    /// No seed let the node in.
    #[error("could not join the cluster within {timeout_ms} ms: {detail}")]
    JoinTimedOut {
        /// `join_timeout_ms`.
        timeout_ms: u64,
        /// The last failure.
        detail: String,
    },
    /// A lost majority cannot be replaced from this disk.
    #[error(transparent)]
    Unfit(#[from] super::recovery::Unfit),
    /// The disk failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Raft stopped.
    #[error("the membership service stopped: {detail}")]
    Stopped {
        /// Why.
        detail: String,
    },
}

/// Fails if a node in this state may not run.
pub(super) fn must_not_be_removed(replica: ReplicaId, state: NodeState) -> Result<(), MembershipError> {
    match state {
        NodeState::Removed => Err(MembershipError::Removed { replica }),
        NodeState::Joining | NodeState::Active | NodeState::Draining => Ok(()),
    }
}

//! The errors of the membership module.

use sojourn_base::internal::CERTIFICATE_REVOKED_MESSAGE;
use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;
use sojourn_storage::store::StoreError;

use super::{ChangeRejection, NodeState};

/// An error in starting the node, joining the cluster or changing the membership. Session requests are
/// unaffected, unless the error forces the node to stop.
#[derive(Clone, Debug, thiserror::Error)]
pub enum MembershipError {
    /// A configuration setting is invalid.
    #[error("{setting} {rule}")]
    Configuration {
        /// The name of the invalid setting.
        setting: &'static str,
        /// The rule that the setting violates.
        rule: &'static str,
    },
    /// The data directory belongs to another node or cluster.
    #[error(
        "the data directory belongs to {what} {on_disk:?}, but the configuration specifies {configured:?}; \
         use the correct directory, or an empty one to join as a new node"
    )]
    ForeignDisk {
        /// Which identifier differs between the data directory and the configuration: `"cluster"` for the
        /// cluster ID, or `"node"` for the node name.
        what: &'static str,
        /// The cluster ID or node name that is stored in the data directory.
        on_disk: String,
        /// The configured value of the identifier that does not match: the cluster ID or the node name.
        configured: String,
    },
    /// This node was permanently removed from the cluster.
    #[error(
        "replica {replica} was permanently removed from the cluster; start with an empty data directory to \
         join as a new node"
    )]
    Removed {
        /// This node's replica ID.
        replica: ReplicaId,
    },
    /// This node's cluster key differs from the key of the other nodes.
    #[error(
        "WRONG_CLUSTER_KEY: this node's cluster key has fingerprint {ours}, but the cluster's key has \
         {theirs}; {key_file} (keys.cluster_key_file) must contain the same key as on the other nodes"
    )]
    WrongClusterKey {
        /// The fingerprint of this node's cluster key.
        ours: KeyFingerprint,
        /// The fingerprint of the cluster key that the other nodes use.
        theirs: KeyFingerprint,
        /// The path of this node's cluster key file.
        key_file: String,
    },
    /// The data directory was written with a different cluster key than the one that is configured now.
    #[error(
        "WRONG_CLUSTER_KEY: the data directory was written with a cluster key that has fingerprint \
         {on_disk}, but the key in {key_file} (keys.cluster_key_file) has {ours}; use the same key as the \
         other nodes. If the directory was written with the wrong key, its sessions are lost and you must \
         replace the node"
    )]
    OtherKeyOnDisk {
        /// The fingerprint of the key that the data directory was written with.
        on_disk: KeyFingerprint,
        /// The fingerprint of the cluster key that is currently in this node's key file.
        ours: KeyFingerprint,
        /// The path of this node's cluster key file.
        key_file: String,
    },
    /// This node has probably lost its data: its cluster already exists, but its data directory is empty. It
    /// cannot rejoin, because it does not know the address of any member.
    #[error(
        "cluster {cluster_id:?} already exists{}, but the data directory of node {name:?} is empty; if its \
         data was lost, run `sojourn node replace {name}` on another node, list other nodes in node.seeds, \
         and restart this node",
        member.as_ref().map(|member| format!(" (reported by node {member:?})")).unwrap_or_default()
    )]
    DiskLost {
        /// This node's name.
        name: String,
        /// The ID of the existing cluster.
        cluster_id: String,
        /// The name of the member that reported the existing cluster, if known.
        member: Option<String>,
    },
    /// This node bootstrapped a second cluster after losing its data, and a member of the original cluster
    /// has contacted it.
    #[error(
        "node {member:?} belongs to an older cluster {cluster_id:?}, in which node {name:?} has a different \
         data directory: this node lost its data and bootstrapped a second cluster. Empty its data \
         directory, run `sojourn node replace {name}` on another node, and restart this node"
    )]
    FoundedTwice {
        /// This node's name.
        name: String,
        /// The cluster ID, which the original cluster and the accidental second cluster share.
        cluster_id: String,
        /// The name of the peer that revealed that the cluster already existed before this node bootstrapped
        /// it again.
        member: String,
    },
    /// The contacted node belongs to a different cluster.
    #[error("{detail}")]
    WrongCluster {
        /// The contacted node's error message, which includes its own cluster ID and the requested one.
        detail: String,
    },
    /// The cluster rejected a membership change, for the contained reason.
    #[error(transparent)]
    Refused(#[from] ChangeRejection),
    /// Another node rejected the request, and a retry will not help.
    #[error("{peer} rejected the request: {detail}")]
    RefusedByPeer {
        /// The address of the rejecting node.
        peer: String,
        /// The error message from the rejecting node.
        detail: String,
    },
    /// No Raft leader confirmed the membership change, for example because a majority of the voters is
    /// unreachable. If the request timed out, the change may still be committed later.
    #[error("cannot change the membership because no Raft leader is reachable: {detail}")]
    NoLeader {
        /// A description of the most recent failed attempt to reach a leader.
        detail: String,
    },
    /// The contacted node did not respond, or is still starting.
    #[error("{peer} is unreachable: {detail}")]
    Unreachable {
        /// The address of the unreachable node.
        peer: String,
        /// A description of the connection failure.
        detail: String,
    },
    /// The node's data directory belongs to no cluster yet, and no seed nodes are configured through which it
    /// could join one.
    #[error(
        "no cluster to join: list other nodes in node.seeds, or set node.founder to this node's name to \
         bootstrap a new cluster"
    )]
    NoCluster,
    /// The node could not join the cluster through any seed node before the join timeout.
    #[error("could not join the cluster within {timeout_ms} ms: {detail}")]
    JoinTimedOut {
        /// The configured `join_timeout_ms`.
        timeout_ms: u64,
        /// A description of the most recent failed attempt to join.
        detail: String,
    },
    /// This node cannot run the recovery from a permanent loss of the Raft majority, for the contained
    /// reason.
    #[error(transparent)]
    Unfit(#[from] RecoveryError),
    /// A disk operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The Raft instance has stopped.
    #[error("the membership service stopped: {detail}")]
    Stopped {
        /// The reason that Raft stopped.
        detail: String,
    },
}

impl MembershipError {
    /// Returns whether a peer has rejected this node's certificate as revoked. The node must then stop, or it would
    /// serve clients as if it were partitioned.
    pub(crate) fn is_own_certificate_revoked(&self) -> bool {
        matches!(self, Self::RefusedByPeer { detail, .. } if detail == CERTIFICATE_REVOKED_MESSAGE)
    }
}

/// The reason that this node may not recover the cluster from the loss of its Raft majority.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// The data directory has never belonged to a cluster member.
    #[error(
        "this data directory has never belonged to a cluster member; run the recovery on a node that was a \
         member"
    )]
    NoMember,
    /// This node was removed from the cluster.
    #[error("replica {0} was removed from the cluster; run the recovery on a node that is still a member")]
    Removed(ReplicaId),
    /// A majority of the Raft voters is still available, so no recovery is needed.
    #[error(
        "no recovery is needed: {there} of {voters} voters are available, including this node; start it, and \
         they will elect a leader"
    )]
    MajorityIsThere {
        /// The number of Raft voters that are available, including this node.
        there: usize,
        /// The total number of Raft voters.
        voters: usize,
    },
    /// The node with this name has a newer Raft log than this node, so the recovery must run on that node
    /// instead.
    #[error("{0} has a newer membership log than this node; run the recovery on that node")]
    NewerElsewhere(String),
    /// The nodes with these names did not respond, but the operator did not list them as permanently lost.
    #[error(
        "{} did not respond. Start every node that still has its data directory. If all of these nodes are \
         permanently lost, confirm that with --lost {}", .0.join(", "), .0.join(",")
    )]
    Silent(Vec<String>),
    /// The operator listed the node with this name as permanently lost, but it is running: it responds, or
    /// another node is connected to it.
    #[error("{0} is not lost: it responds, or a responding node is connected to it")]
    NotLost(String),
    /// The operator listed this name as permanently lost, but the cluster has no node with that name.
    #[error("this cluster has no node named {0}")]
    Unknown(String),
}

/// Returns [`MembershipError::Removed`] if `state` is `Removed`.
pub(super) fn ensure_not_removed(replica: ReplicaId, state: NodeState) -> Result<(), MembershipError> {
    match state {
        NodeState::Removed => Err(MembershipError::Removed { replica }),
        NodeState::Joining | NodeState::Active | NodeState::Draining => Ok(()),
    }
}

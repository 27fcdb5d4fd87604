//! The openraft type configuration, and aliases for the openraft types that this module uses.

use std::io::Cursor;

use serde::{Deserialize, Serialize};
use sojourn_base::transport::ExpectedPeerIdentity;
use sojourn_model::session::ReplicaId;

use super::{ChangeOutcome, MembershipChange, Node};

openraft::declare_raft_types!(
    /// The openraft type configuration. Log entries contain membership changes, and node IDs are replica IDs.
    pub(super) TypeConfig:
        D = MembershipChange,
        R = ChangeOutcome,
        NodeId = u64,
        Node = RaftPeer,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = Cursor<Vec<u8>>,
);

pub(super) type Raft = openraft::Raft<TypeConfig>;
pub(super) type RaftMetrics = openraft::RaftMetrics<u64, RaftPeer>;
pub(super) type LogId = openraft::LogId<u64>;
pub(super) type Entry = openraft::Entry<TypeConfig>;
pub(super) type StoredMembership = openraft::StoredMembership<u64, RaftPeer>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<u64, RaftPeer>;
pub(super) type Snapshot = openraft::Snapshot<TypeConfig>;
pub(super) type StorageError = openraft::StorageError<u64>;
pub(super) type StorageIoError = openraft::StorageIOError<u64>;

/// The address and identity of a Raft member. Raft does not update the stored address when a member moves, so
/// use `Membership` for the current one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RaftPeer {
    pub(super) address: String,
    pub(super) name: String,
    pub(super) region: String,
}

impl RaftPeer {
    pub(super) fn from_node(node: &Node) -> Self {
        Self { address: node.address.clone(), name: node.name.clone(), region: node.region.clone() }
    }

    pub(super) fn expected_identity(&self) -> ExpectedPeerIdentity {
        ExpectedPeerIdentity::Node { name: self.name.clone(), region: self.region.clone() }
    }
}

pub(super) fn to_raft_id(replica: ReplicaId) -> u64 {
    u64::from(replica.0)
}

/// Converts a Raft node ID to a replica ID. An out-of-range ID should never occur, and is converted to 0,
/// which is never assigned to a node.
pub(super) fn to_replica_id(raft_id: u64) -> ReplicaId {
    ReplicaId(u16::try_from(raft_id).unwrap_or(0))
}

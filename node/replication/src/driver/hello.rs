//! The link handshake, and the checks that decide whether a peer may replicate with this node.

use sojourn_base::security::{KeyFingerprint, PeerIdentity};
use sojourn_membership::{Membership, NodeState};
use sojourn_model::session::{Origin, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use tonic::Status;

/// The version of the replication protocol. Both ends of a link must use the same version.
pub const PROTOCOL_VERSION: u32 = 1;

/// The reason why a peer may not replicate with this node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRejection {
    /// The first message does not identify the caller, or contains an invalid replica ID.
    #[error("the first message must identify the caller")]
    Nameless,
    /// The caller belongs to a different cluster.
    #[error("this node belongs to cluster {ours}, but the caller belongs to cluster {theirs}")]
    ForeignCluster {
        /// This node's cluster ID.
        ours: String,
        /// The caller's cluster ID.
        theirs: String,
    },
    /// The caller uses a protocol version that this node does not support.
    #[error("this node uses replication protocol version {PROTOCOL_VERSION}, but the caller uses {0}")]
    Protocol(u32),
    /// The caller is not in this node's current view of the membership.
    #[error(
        "replica {replica} is not a member as of epoch {epoch}; it must join the cluster, or retry after \
         this node learns that it has joined"
    )]
    Unknown {
        /// The replica ID that the caller claims.
        replica: ReplicaId,
        /// The version of the membership list that this node checked. It increases with each membership
        /// change.
        epoch: u64,
    },
    /// The caller was removed from the cluster. Its replica ID is rejected permanently.
    #[error(
        "replica {0} was removed from the cluster; it can rejoin only as a new node, with an empty data \
         directory"
    )]
    Removed(ReplicaId),
    /// The name or region in the caller's certificate does not match the caller's membership entry.
    #[error("the certificate does not belong to replica {0}")]
    Certificate(ReplicaId),
    /// The two nodes have different cluster keys. They would hash session IDs differently, so neither could
    /// find the other's sessions.
    #[error(
        "WRONG_CLUSTER_KEY: this node's cluster key has fingerprint {ours}, but the caller's key has \
         {theirs}; compare keys.cluster_key_file on both nodes"
    )]
    ClusterKey {
        /// The fingerprint of this node's cluster key.
        ours: KeyFingerprint,
        /// The fingerprint of the caller's cluster key.
        theirs: KeyFingerprint,
    },
    /// The connecting peer claims the same replica ID as this node.
    #[error(
        "replica {0} is this node's own ID; the caller may be running on a copy of this node's data directory"
    )]
    Itself(ReplicaId),
}

impl From<PeerRejection> for Status {
    fn from(refusal: PeerRejection) -> Self {
        let message = refusal.to_string();
        match refusal {
            PeerRejection::Nameless => Self::invalid_argument(message),
            // The caller may have just joined, so return a status that it can retry.
            PeerRejection::Unknown { .. } => Self::unavailable(message),
            PeerRejection::ForeignCluster { .. } | PeerRejection::Certificate(_) => {
                Self::permission_denied(message)
            }
            PeerRejection::Protocol(_)
            | PeerRejection::Removed(_)
            | PeerRejection::Itself(_)
            | PeerRejection::ClusterKey { .. } => Self::failed_precondition(message),
        }
    }
}

/// Builds the `Caller` message that identifies node `me` to a peer. It includes the cluster ID and the
/// version of the membership list.
#[must_use]
pub fn build_caller_identity(membership: &Membership, me: Origin) -> pb::Caller {
    pb::Caller {
        cluster_id: membership.cluster_id.clone(),
        replica_id: me.replica.0.into(),
        incarnation: me.incarnation,
        epoch: membership.epoch,
    }
}

/// Builds the `Hello` frame, which each side sends first on a new link.
#[must_use]
pub fn build_hello_frame(membership: &Membership, me: Origin) -> pb::Frame {
    build_hello_frame_with_url(membership, me, String::new())
}

pub(super) fn build_hello_frame_with_url(membership: &Membership, me: Origin, http_url: String) -> pb::Frame {
    let key = membership.keys.get(&me.replica);
    let hello = pb::Hello {
        caller: Some(build_caller_identity(membership, me)),
        protocol_version: PROTOCOL_VERSION,
        key_fingerprint: key.map(|key| key.to_bytes()).unwrap_or_default().into(),
        // The previous release falls back to older protocols unless these flags are set.
        opens_sealed_ids: true,
        supports_generations: true,
        supports_recovery: true,
        supports_user_generations: true,
        supports_write_claims: true,
        supports_in_sync_sets: true,
        supports_redis_commands: true,
        data_format: sojourn_storage::store::keys::DISK_FORMAT_VERSION,
        http_url,
    };
    pb::Frame { kind: Some(pb::frame::Kind::Hello(hello)), traces: Vec::new() }
}

/// Checks that `caller` is a current member of this cluster, and that it matches the `identity` in its
/// certificate. Returns the caller's replica ID and incarnation (restart number).
///
/// # Errors
/// Returns the reason why the caller may not replicate with this node.
pub fn authenticate_calling_node(
    membership: &Membership,
    me: ReplicaId,
    caller: Option<&pb::Caller>,
    identity: &PeerIdentity,
) -> Result<Origin, PeerRejection> {
    let caller = caller.ok_or(PeerRejection::Nameless)?;
    if caller.cluster_id != membership.cluster_id {
        let ours = membership.cluster_id.clone();
        let theirs = caller.cluster_id.clone();
        return Err(PeerRejection::ForeignCluster { ours, theirs });
    }
    let replica = u16::try_from(caller.replica_id).map(ReplicaId).map_err(|_| PeerRejection::Nameless)?;
    if replica == me {
        return Err(PeerRejection::Itself(replica));
    }
    let node = membership.nodes.get(&replica);
    let node = node.ok_or(PeerRejection::Unknown { replica, epoch: membership.epoch })?;
    if node.state == NodeState::Removed && !sojourn_model::injected_bug!(RemovedNodeIsHeard) {
        return Err(PeerRejection::Removed(replica));
    }
    match identity {
        PeerIdentity::Node { name, region } if *name == node.name && *region == node.region => {}
        _ => return Err(PeerRejection::Certificate(replica)),
    }
    Ok(Origin { replica, incarnation: caller.incarnation })
}

/// What a peer reports about itself in its `Hello` frame.
#[derive(Default)]
pub(super) struct PeerDescription {
    /// The newest data format that it supports.
    pub(super) data_format: u32,
    pub(super) http_url: String,
}

pub(super) fn describe_peer(first: Option<&pb::Frame>) -> PeerDescription {
    match first.and_then(|frame| frame.kind.as_ref()) {
        Some(pb::frame::Kind::Hello(hello)) => {
            PeerDescription { data_format: hello.data_format, http_url: hello.http_url.clone() }
        }
        _ => PeerDescription::default(),
    }
}

/// Validates the first frame of a link: the peer's identity, cluster key fingerprint and protocol version.
/// Returns the peer's replica ID and incarnation (restart number).
///
/// # Errors
/// Returns the reason why the peer may not replicate with this node.
pub fn check_hello(
    membership: &Membership,
    me: ReplicaId,
    first: Option<pb::Frame>,
    identity: &PeerIdentity,
) -> Result<Origin, PeerRejection> {
    let Some(pb::frame::Kind::Hello(hello)) = first.and_then(|frame| frame.kind) else {
        return Err(PeerRejection::Nameless);
    };
    let origin = authenticate_calling_node(membership, me, hello.caller.as_ref(), identity)?;
    // A node sends no fingerprint until its own membership view has it.
    let theirs = KeyFingerprint::from_bytes(&hello.key_fingerprint);
    if let (Some(ours), Some(theirs)) = (membership.keys.get(&me).copied(), theirs)
        && ours != theirs
    {
        return Err(PeerRejection::ClusterKey { ours, theirs });
    }
    if hello.protocol_version == PROTOCOL_VERSION {
        Ok(origin)
    } else {
        Err(PeerRejection::Protocol(hello.protocol_version))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use sojourn_membership::Node;

    use super::*;

    fn test_membership() -> Membership {
        let node = |id, state| Node {
            replica: ReplicaId(id),
            name: format!("n{id}"),
            region: "eu".into(),
            address: String::new(),
            weight: 1,
            state,
            zone: String::new(),
            store_id: String::new(),
        };
        let nodes = [node(1, NodeState::Active), node(2, NodeState::Active), node(3, NodeState::Removed)];
        Membership {
            cluster_id: "c".into(),
            epoch: 7,
            nodes: nodes.into_iter().map(|node| (node.replica, node)).collect::<BTreeMap<_, _>>(),
            layout: Default::default(),
            voters: Vec::new(),
            leader: None,
            term: 1,
            keys: BTreeMap::from([(ReplicaId(1), fingerprint(1))]),
        }
    }

    fn fingerprint(byte: u8) -> KeyFingerprint {
        KeyFingerprint::from_bytes(&[byte; 8]).unwrap()
    }

    fn check_test_caller(cluster: &str, replica_id: u32, name: &str) -> Result<Origin, PeerRejection> {
        let caller = pb::Caller { cluster_id: cluster.into(), replica_id, incarnation: 5, epoch: 1 };
        let identity = PeerIdentity::Node { name: name.into(), region: "eu".into() };
        authenticate_calling_node(&test_membership(), ReplicaId(1), Some(&caller), &identity)
    }

    #[test]
    fn accepts_only_members_with_matching_certificate() {
        assert_eq!(check_test_caller("c", 2, "n2"), Ok(Origin { replica: ReplicaId(2), incarnation: 5 }));
        assert!(matches!(check_test_caller("d", 2, "n2"), Err(PeerRejection::ForeignCluster { .. })));
        assert_eq!(check_test_caller("c", 2, "n3"), Err(PeerRejection::Certificate(ReplicaId(2))));
        assert_eq!(check_test_caller("c", 3, "n3"), Err(PeerRejection::Removed(ReplicaId(3))));
        assert_eq!(
            check_test_caller("c", 4, "n4"),
            Err(PeerRejection::Unknown { replica: ReplicaId(4), epoch: 7 })
        );
        assert_eq!(check_test_caller("c", 1, "n1"), Err(PeerRejection::Itself(ReplicaId(1))));
        assert_eq!(check_test_caller("c", 70_000, "n1"), Err(PeerRejection::Nameless));
    }

    fn check_test_hello(protocol_version: u32, key_fingerprint: Vec<u8>) -> Result<Origin, PeerRejection> {
        let caller = pb::Caller { cluster_id: "c".into(), replica_id: 2, incarnation: 5, epoch: 1 };
        let key_fingerprint = key_fingerprint.into();
        let hello =
            pb::Hello { caller: Some(caller), protocol_version, key_fingerprint, ..Default::default() };
        let first = pb::Frame { kind: Some(pb::frame::Kind::Hello(hello)), traces: Vec::new() };
        let identity = PeerIdentity::Node { name: "n2".into(), region: "eu".into() };
        check_hello(&test_membership(), ReplicaId(1), Some(first), &identity)
    }

    #[test]
    fn rejects_different_cluster_key_but_accepts_missing_fingerprint() {
        assert!(check_test_hello(PROTOCOL_VERSION, fingerprint(1).to_bytes()).is_ok());
        assert!(check_test_hello(PROTOCOL_VERSION, Vec::new()).is_ok());
        let result = check_test_hello(PROTOCOL_VERSION, fingerprint(2).to_bytes());
        assert_eq!(result, Err(PeerRejection::ClusterKey { ours: fingerprint(1), theirs: fingerprint(2) }));
    }

    #[test]
    fn rejects_different_protocol_version() {
        assert_eq!(check_test_hello(9, Vec::new()), Err(PeerRejection::Protocol(9)));
        let identity = PeerIdentity::Node { name: "n2".into(), region: "eu".into() };
        assert_eq!(
            check_hello(&test_membership(), ReplicaId(1), None, &identity),
            Err(PeerRejection::Nameless)
        );
    }
}

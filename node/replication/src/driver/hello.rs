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
pub enum Refusal {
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
        /// The membership epoch that this node knows.
        epoch: u64,
    },
    /// The caller was removed from the cluster, and is permanently fenced.
    #[error(
        "replica {0} was removed from the cluster; it can rejoin only as a new node, with an empty data \
         directory"
    )]
    Removed(ReplicaId),
    /// The name or region in the caller's certificate does not match the caller's membership entry.
    #[error("the certificate does not belong to replica {0}")]
    Certificate(ReplicaId),
    /// The two nodes have different cluster keys, so neither could find the other's sessions.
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
    /// The caller uses this node's own replica ID.
    #[error(
        "replica {0} is this node's own ID; the caller may be running on a copy of this node's data directory"
    )]
    Itself(ReplicaId),
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let message = refusal.to_string();
        match refusal {
            Refusal::Nameless => Self::invalid_argument(message),
            // The caller may have just joined, so return a status that it can retry.
            Refusal::Unknown { .. } => Self::unavailable(message),
            Refusal::ForeignCluster { .. } | Refusal::Certificate(_) => Self::permission_denied(message),
            Refusal::Protocol(_) | Refusal::Removed(_) | Refusal::Itself(_) | Refusal::ClusterKey { .. } => {
                Self::failed_precondition(message)
            }
        }
    }
}

/// Builds the `Caller` message that identifies `me` to a peer, with the cluster ID and the membership epoch.
#[must_use]
pub fn caller(membership: &Membership, me: Origin) -> pb::Caller {
    pb::Caller {
        cluster_id: membership.cluster_id.clone(),
        replica_id: me.replica.0.into(),
        incarnation: me.incarnation,
        epoch: membership.epoch,
    }
}

/// Builds the `Hello` frame, which each side sends first on a new link.
#[must_use]
pub fn hello(membership: &Membership, me: Origin) -> pb::Frame {
    let key = membership.keys.get(&me.replica);
    let hello = pb::Hello {
        caller: Some(caller(membership, me)),
        protocol_version: PROTOCOL_VERSION,
        key_fingerprint: key.map(|key| key.to_bytes()).unwrap_or_default().into(),
        opens_sealed_ids: true,
        supports_generations: true,
        supports_recovery: true,
    };
    pb::Frame { kind: Some(pb::frame::Kind::Hello(hello)), traces: Vec::new() }
}

/// Checks `caller` against the membership and against the `identity` in its certificate. Returns the caller's
/// origin.
///
/// # Errors
/// Returns the reason why the caller may not replicate with this node.
pub fn check_caller(
    membership: &Membership,
    me: ReplicaId,
    caller: Option<&pb::Caller>,
    identity: &PeerIdentity,
) -> Result<Origin, Refusal> {
    let caller = caller.ok_or(Refusal::Nameless)?;
    if caller.cluster_id != membership.cluster_id {
        let (ours, theirs) = (membership.cluster_id.clone(), caller.cluster_id.clone());
        return Err(Refusal::ForeignCluster { ours, theirs });
    }
    let replica = u16::try_from(caller.replica_id).map(ReplicaId).map_err(|_| Refusal::Nameless)?;
    if replica == me {
        return Err(Refusal::Itself(replica));
    }
    let node = membership.nodes.get(&replica);
    let node = node.ok_or(Refusal::Unknown { replica, epoch: membership.epoch })?;
    if node.state == NodeState::Removed && !sojourn_model::injected_bug!(RemovedNodeIsHeard) {
        return Err(Refusal::Removed(replica));
    }
    match identity {
        PeerIdentity::Node { name, region } if *name == node.name && *region == node.region => {}
        _ => return Err(Refusal::Certificate(replica)),
    }
    Ok(Origin { replica, incarnation: caller.incarnation })
}

/// The optional features that a peer's release supports, as reported in its `Hello` frame.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Features {
    pub(super) opens_sealed_ids: bool,
    pub(super) supports_generations: bool,
    pub(super) supports_recovery: bool,
}

impl Features {
    pub(super) fn of(first: Option<&pb::Frame>) -> Self {
        match first.and_then(|frame| frame.kind.as_ref()) {
            Some(pb::frame::Kind::Hello(hello)) => Self {
                opens_sealed_ids: hello.opens_sealed_ids,
                supports_generations: hello.supports_generations,
                supports_recovery: hello.supports_recovery,
            },
            _ => Self::default(),
        }
    }
}

/// Validates the first frame of a link: the peer's identity, cluster key fingerprint and protocol version.
/// Returns the peer's origin.
///
/// # Errors
/// Returns the reason why the peer may not replicate with this node.
pub fn check_hello(
    membership: &Membership,
    me: ReplicaId,
    first: Option<pb::Frame>,
    identity: &PeerIdentity,
) -> Result<Origin, Refusal> {
    let Some(pb::frame::Kind::Hello(hello)) = first.and_then(|frame| frame.kind) else {
        return Err(Refusal::Nameless);
    };
    let origin = check_caller(membership, me, hello.caller.as_ref(), identity)?;
    // Nodes of older releases send no fingerprint, and are accepted without this check.
    let theirs = KeyFingerprint::from_bytes(&hello.key_fingerprint);
    if let (Some(ours), Some(theirs)) = (membership.keys.get(&me).copied(), theirs)
        && ours != theirs
    {
        return Err(Refusal::ClusterKey { ours, theirs });
    }
    if hello.protocol_version == PROTOCOL_VERSION {
        Ok(origin)
    } else {
        Err(Refusal::Protocol(hello.protocol_version))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use sojourn_membership::Node;

    use super::*;

    fn membership() -> Membership {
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
            keys: BTreeMap::from([(ReplicaId(1), key(1))]),
        }
    }

    fn key(byte: u8) -> KeyFingerprint {
        KeyFingerprint::from_bytes(&[byte; 8]).unwrap()
    }

    fn refusal(cluster: &str, replica_id: u32, name: &str) -> Result<Origin, Refusal> {
        let caller = pb::Caller { cluster_id: cluster.into(), replica_id, incarnation: 5, epoch: 1 };
        let identity = PeerIdentity::Node { name: name.into(), region: "eu".into() };
        check_caller(&membership(), ReplicaId(1), Some(&caller), &identity)
    }

    #[test]
    fn only_members_with_their_own_certificate_are_let_in() {
        assert_eq!(refusal("c", 2, "n2"), Ok(Origin { replica: ReplicaId(2), incarnation: 5 }));
        assert!(matches!(refusal("d", 2, "n2"), Err(Refusal::ForeignCluster { .. })));
        assert_eq!(refusal("c", 2, "n3"), Err(Refusal::Certificate(ReplicaId(2))));
        assert_eq!(refusal("c", 3, "n3"), Err(Refusal::Removed(ReplicaId(3))));
        assert_eq!(refusal("c", 4, "n4"), Err(Refusal::Unknown { replica: ReplicaId(4), epoch: 7 }));
        assert_eq!(refusal("c", 1, "n1"), Err(Refusal::Itself(ReplicaId(1))));
        assert_eq!(refusal("c", 70_000, "n1"), Err(Refusal::Nameless));
    }

    fn greeted(protocol_version: u32, key_fingerprint: Vec<u8>) -> Result<Origin, Refusal> {
        let caller = pb::Caller { cluster_id: "c".into(), replica_id: 2, incarnation: 5, epoch: 1 };
        let key_fingerprint = key_fingerprint.into();
        let hello =
            pb::Hello { caller: Some(caller), protocol_version, key_fingerprint, ..Default::default() };
        let first = pb::Frame { kind: Some(pb::frame::Kind::Hello(hello)), traces: Vec::new() };
        let identity = PeerIdentity::Node { name: "n2".into(), region: "eu".into() };
        check_hello(&membership(), ReplicaId(1), Some(first), &identity)
    }

    #[test]
    fn another_cluster_key_is_refused_and_none_is_not_asked_for() {
        assert!(greeted(PROTOCOL_VERSION, key(1).to_bytes()).is_ok());
        assert!(greeted(PROTOCOL_VERSION, Vec::new()).is_ok());
        let refused = greeted(PROTOCOL_VERSION, key(2).to_bytes());
        assert_eq!(refused, Err(Refusal::ClusterKey { ours: key(1), theirs: key(2) }));
    }

    #[test]
    fn another_protocol_version_is_refused() {
        assert_eq!(greeted(9, Vec::new()), Err(Refusal::Protocol(9)));
        let identity = PeerIdentity::Node { name: "n2".into(), region: "eu".into() };
        assert_eq!(check_hello(&membership(), ReplicaId(1), None, &identity), Err(Refusal::Nameless));
    }
}

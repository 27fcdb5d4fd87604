//! The peers that another member has vouched for. `unknown_peers` explains when this node asks.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::{self as pb};

/// The replica ID that a calling node claims, with the name and region from its certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallerIdentity {
    pub(super) claimed_replica_id: ReplicaId,
    pub(super) name: String,
    pub(super) region: String,
}

/// Tracks the peers that this node's own Raft log does not list yet, but that another member has confirmed as
/// members. This node accepts Raft requests from them.
#[derive(Debug, Default)]
pub(super) struct UnknownPeerVerifier {
    pub(super) peers_vouched_for_by_members: Mutex<BTreeSet<CallerIdentity>>,
    /// Whether a background task is asking other members about an unknown peer. At most one such task runs at
    /// a time, no matter how many requests unknown peers send.
    pub(super) is_verifying: AtomicBool,
}

impl CallerIdentity {
    pub(super) fn matches_member(&self, member: &pb::Member) -> bool {
        let is_member = matches!(
            member.state(),
            pb::NodeState::Joining | pb::NodeState::Active | pb::NodeState::Draining
        );
        is_member
            && (member.replica_id, &member.name, &member.region)
                == (u32::from(self.claimed_replica_id.0), &self.name, &self.region)
    }
}

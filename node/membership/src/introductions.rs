//! Verifies peers that send Raft requests before this node knows that they are members.
//!
//! A node that was down may be contacted by a leader that joined in the meantime, and it can catch up only by
//! accepting that leader. However, a certificate does not prove membership: a removed node has one too, and
//! so may a machine that never joined. This node therefore rejects the request and checks with another
//! member. The peer retries shortly afterward.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::cluster::v1::{self as pb, ListMembersRequest};

use super::core::Core;
use super::peers::within;
use super::raft_types::RaftPeer;
use super::{Node, NodeState};

/// The replica ID that a calling node claims, with the name and region from its certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Caller {
    pub(super) replica: ReplicaId,
    pub(super) name: String,
    pub(super) region: String,
}

/// Tracks peers whose membership another member has confirmed, but that this node has not yet learned of
/// through Raft.
#[derive(Debug, Default)]
pub(super) struct Introductions {
    told: Mutex<BTreeSet<Caller>>,
    /// Whether a verification is in progress. Only one runs at a time, however often unknown peers call.
    asking: AtomicBool,
}

impl Core {
    /// Returns whether another member has confirmed that `caller` belongs to the cluster.
    pub(super) fn is_introduced(&self, caller: &Caller) -> bool {
        self.introductions.told.lock().contains(caller)
    }

    /// Records the nodes in another member's node list as confirmed members. Removed nodes are skipped.
    pub(super) fn introduce(&self, nodes: &BTreeMap<ReplicaId, Node>) {
        let living = nodes.values().filter(|node| node.state != NodeState::Removed);
        let callers = living.map(|node| Caller {
            replica: node.replica,
            name: node.name.clone(),
            region: node.region.clone(),
        });
        self.introductions.told.lock().extend(callers);
    }

    /// Starts a background task that checks `caller` with other members, unless such a task is already
    /// running.
    pub(super) fn ask_about(self: &Arc<Self>, caller: Caller) {
        if self.introductions.asking.swap(true, Ordering::AcqRel) {
            return;
        }
        let core = self.clone();
        let ask = async move {
            if core.is_member_elsewhere(&caller).await {
                sojourn_base::info!(
                    replica = %caller.replica,
                    name = caller.name,
                    "another member confirmed that an unknown node belongs to the cluster"
                );
                core.introductions.told.lock().insert(caller);
            }
            core.introductions.asking.store(false, Ordering::Release);
        };
        self.env.spawn.spawn("membership introduction", Box::pin(ask));
    }

    /// Queries the known members, and returns whether any of them lists `caller` as a member.
    async fn is_member_elsewhere(&self, caller: &Caller) -> bool {
        let known = self.view.borrow().nodes.clone();
        // Skip members that have the caller's name, so that a caller cannot vouch for itself.
        let is_asked = |node: &&Node| {
            node.state != NodeState::Removed && node.replica != self.replica && node.name != caller.name
        };
        for node in known.values().filter(is_asked) {
            let peer = RaftPeer::of(node);
            let channel = self.peers.channels.channel(&peer.address, peer.expectation());
            let mut client =
                ClusterServiceClient::new(channel).max_decoding_message_size(self.peers.message_bytes_max);
            let answer = within(self.peers.call_timeout, client.list_members(ListMembersRequest {})).await;
            if answer.is_ok_and(|told| told.members.iter().any(|member| caller.is(member))) {
                return true;
            }
        }
        false
    }
}

impl Caller {
    fn is(&self, member: &pb::Member) -> bool {
        let lives = matches!(
            member.state(),
            pb::NodeState::Joining | pb::NodeState::Active | pb::NodeState::Draining
        );
        lives
            && (member.replica_id, &member.name, &member.region)
                == (u32::from(self.replica.0), &self.name, &self.region)
    }
}

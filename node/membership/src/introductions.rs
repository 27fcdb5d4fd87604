//! Nodes that call before this one has heard of them.
//!
//! A node that was away may be called by a leader that joined meanwhile: it can catch up only if it
//! listens. But a certificate alone is no membership: a removed node has one too, and so may a machine
//! that never joined. So another member is asked first. The caller tries again after a moment anyway.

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

/// Who says that it calls, with the name and region of its certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Caller {
    pub(super) replica: ReplicaId,
    pub(super) name: String,
    pub(super) region: String,
}

/// Members that others have told this node about, and that it does not know from Raft yet.
#[derive(Debug, Default)]
pub(super) struct Introductions {
    told: Mutex<BTreeSet<Caller>>,
    /// One question at a time, however often somebody knocks.
    asking: AtomicBool,
}

impl Core {
    /// Whether another member has vouched for a caller.
    pub(super) fn is_introduced(&self, caller: &Caller) -> bool {
        self.introductions.told.lock().contains(caller)
    }

    /// Takes note of the members that one of them has told.
    pub(super) fn introduce(&self, nodes: &BTreeMap<ReplicaId, Node>) {
        let living = nodes.values().filter(|node| node.state != NodeState::Removed);
        let callers = living.map(|node| Caller {
            replica: node.replica,
            name: node.name.clone(),
            region: node.region.clone(),
        });
        self.introductions.told.lock().extend(callers);
    }

    /// Asks in the background whether somebody who called is a member.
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

    /// Asks the members that this node knows, but not one under the caller's own name.
    async fn is_member_elsewhere(&self, caller: &Caller) -> bool {
        let known = self.view.borrow().nodes.clone();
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

//! Verifies peers that send Raft requests before this node knows that they are members.
//!
//! A node that was down may be contacted by a leader that joined in the meantime, and it can catch up only by
//! accepting that leader. However, a certificate does not prove membership: a removed node has one too, and
//! so may a machine that never joined. This node therefore rejects the request and checks with another
//! member. The peer retries shortly afterward.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::ListMembersRequest;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;

use super::confirmed_peers::CallerIdentity;
use super::core::MembershipCore;
use super::peers::await_response_with_timeout;
use super::raft_types::RaftPeer;
use super::{Node, NodeState};

impl MembershipCore {
    /// Returns whether another member has confirmed that `caller` belongs to the cluster.
    pub(super) fn is_confirmed_member(&self, caller: &CallerIdentity) -> bool {
        self.peer_verifier.peers_vouched_for_by_members.lock().contains(caller)
    }

    /// Records `nodes`, a member list received from a peer, as confirmed members of the cluster. This node
    /// then accepts their Raft requests, even if its own Raft log does not list them yet. Removed nodes are
    /// skipped.
    pub(super) fn record_confirmed_members(&self, nodes: &BTreeMap<ReplicaId, Node>) {
        let members = nodes.values().filter(|node| node.state != NodeState::Removed);
        let callers = members.map(|node| CallerIdentity {
            claimed_replica_id: node.replica,
            name: node.name.clone(),
            region: node.region.clone(),
        });
        self.peer_verifier.peers_vouched_for_by_members.lock().extend(callers);
    }

    /// Starts a background task that asks other members whether `caller` belongs to the cluster. Does nothing
    /// if such a task is already running.
    pub(super) fn verify_caller_in_background(self: &Arc<Self>, caller: CallerIdentity) {
        if self.peer_verifier.is_verifying.swap(true, Ordering::AcqRel) {
            return;
        }
        let core = self.clone();
        let verification = async move {
            if core.is_listed_by_other_member(&caller).await {
                sojourn_base::info!(
                    replica = %caller.claimed_replica_id,
                    name = caller.name,
                    "another member confirmed that an unknown node belongs to the cluster"
                );
                core.peer_verifier.peers_vouched_for_by_members.lock().insert(caller);
            }
            core.peer_verifier.is_verifying.store(false, Ordering::Release);
        };
        self.env.spawn.spawn("membership introduction", Box::pin(verification));
    }

    /// Queries the known members, and returns whether any of them lists `caller` as a member.
    async fn is_listed_by_other_member(&self, caller: &CallerIdentity) -> bool {
        let known = self.membership_watch.borrow().nodes.clone();
        // Skip members that have the caller's name, so that a caller cannot vouch for itself.
        let should_query = |node: &&Node| {
            node.state != NodeState::Removed
                && node.replica != self.local_replica_id
                && node.name != caller.name
        };
        for node in known.values().filter(should_query) {
            let peer = RaftPeer::from_node(node);
            let channel = self.peer_clients.grpc_channels.channel(&peer.address, peer.expected_identity());
            let mut client = ClusterServiceClient::new(channel)
                .max_decoding_message_size(self.peer_clients.message_bytes_max);
            let response = await_response_with_timeout(
                self.peer_clients.request_timeout,
                client.list_members(ListMembersRequest {}),
            )
            .await;
            if response
                .is_ok_and(|listing| listing.members.iter().any(|member| caller.matches_member(member)))
            {
                return true;
            }
        }
        false
    }
}

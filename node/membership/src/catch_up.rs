//! Fetches the committed cluster state from another node.
//!
//! The nodes of a region serve only under the same layout. A node that the Raft leader cannot reach would
//! otherwise stay excluded from its region after a rebalancing, and reject the links of nodes that have joined.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::MeetResponse;
use tokio::sync::watch;

use super::core::MembershipCore;
use super::raft_types::RaftPeer;
use super::{ClusterState, Node, NodeState, disk};

const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(200);

impl MembershipCore {
    pub(super) fn newest_state(&self) -> Arc<ClusterState> {
        let fetched = self.fetched_state.borrow().clone();
        std::cmp::max_by_key(fetched, self.committed_state.borrow().clone(), |state| state.epoch)
    }

    /// Returns the other members according to the newest known state, at their latest addresses.
    pub(super) fn other_members(&self) -> Vec<Node> {
        let state = self.newest_state();
        let view = self.membership_watch.borrow().clone();
        // The view of a new node starts from the response to its join request.
        let mut nodes = if state.epoch > view.epoch { state.nodes.clone() } else { view.nodes.clone() };
        self.address_exchange.address_book.borrow().copy_addresses_into(&mut nodes);
        nodes.remove(&self.local_replica_id);
        nodes.into_values().filter(|node| node.state != NodeState::Removed).collect()
    }

    /// Adopts the state of `node` if it is newer. Returns `None` unless the node has sent one.
    pub(super) async fn fetch_state_from(&self, node: &Node) -> Option<MeetResponse> {
        let expect = RaftPeer::from_node(node).expected_identity();
        let response = self.peer_clients.fetch_state(&node.address, expect, self.local_replica_id).await;
        let response = response
            .inspect_err(|error| sojourn_base::debug!(peer = %node.replica, %error, "cannot fetch the cluster state from a peer"))
            .ok()?;
        let state: ClusterState = disk::decode_json(&response.state).ok()?;
        self.fetched_state.send_if_modified(|fetched| {
            let is_newer = state.epoch > fetched.epoch;
            if is_newer {
                *fetched = Arc::new(state);
            }
            is_newer
        });
        Some(response)
    }

    /// Waits until a peer is reported to be ahead, and returns the nodes to ask for their state.
    async fn next_nodes_to_ask(&self, peer_ahead: &mut watch::Receiver<ReplicaId>) -> Option<Vec<Node>> {
        tokio::time::sleep(REQUEST_INTERVAL_MIN).await;
        peer_ahead.changed().await.ok()?;
        let peer = *peer_ahead.borrow();
        if let Some(node) = self.membership_watch.borrow().nodes.get(&peer) {
            return Some(vec![node.clone()]);
        }
        // Raft usually delivers the join meanwhile.
        tokio::time::sleep(REQUEST_INTERVAL_MIN).await;
        if self.newest_state().nodes.contains_key(&peer) || sojourn_model::injected_bug!(NewcomerStaysUnknown)
        {
            return Some(Vec::new());
        }
        // A certificate does not prove membership, so only the known members can introduce a newcomer.
        Some(self.other_members())
    }
}

/// Fetches the state of each peer that is reported to be ahead. A member that does not respond has one request in
/// flight, and delays no request to another.
pub(super) async fn fetch_state_from_peers_ahead(core: Arc<MembershipCore>) {
    let core = &core;
    let in_flight = &Mutex::new(BTreeSet::new());
    let rounds = stream::unfold(core.peer_ahead.subscribe(), |mut peer_ahead| async move {
        Some((core.next_nodes_to_ask(&mut peer_ahead).await?, peer_ahead))
    });
    let ask = |node: Node| async move {
        if in_flight.lock().insert(node.replica) {
            core.fetch_state_from(&node).await;
            in_flight.lock().remove(&node.replica);
        }
    };
    rounds.flat_map(stream::iter).for_each_concurrent(None, ask).await;
}

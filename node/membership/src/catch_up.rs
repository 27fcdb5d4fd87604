//! Fetches the committed cluster state from another node.
//!
//! The nodes of a region serve only under the same layout. A node that the Raft leader cannot reach would
//! otherwise stay excluded from its region after a rebalancing.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::transport::ExpectedPeerIdentity;

use super::ClusterState;
use super::core::MembershipCore;

const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(200);

impl MembershipCore {
    pub(super) fn newest_state(&self) -> Arc<ClusterState> {
        let fetched = self.fetched_state.borrow().clone();
        std::cmp::max_by_key(fetched, self.committed_state.borrow().clone(), |state| state.epoch)
    }
}

/// Fetches the state of each peer that is reported to be ahead.
pub(super) async fn fetch_state_from_peers_ahead(core: Arc<MembershipCore>) {
    let mut peer_ahead = core.peer_ahead.subscribe();
    while peer_ahead.changed().await.is_ok() {
        let peer = *peer_ahead.borrow();
        let Some(node) = core.membership_watch.borrow().nodes.get(&peer).cloned() else { continue };
        let expect = ExpectedPeerIdentity::Node { name: node.name, region: node.region };
        match core.peer_clients.fetch_state(&node.address, expect, core.local_replica_id).await {
            Ok(Some(state)) if state.epoch > core.newest_state().epoch => {
                core.fetched_state.send_replace(Arc::new(state));
            }
            Ok(_) => {}
            Err(error) => sojourn_base::debug!(%peer, %error, "cannot fetch the cluster state from a peer"),
        }
        tokio::time::sleep(REQUEST_INTERVAL_MIN).await;
        peer_ahead.mark_unchanged();
    }
}

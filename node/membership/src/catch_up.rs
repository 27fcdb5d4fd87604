//! Fetches the committed cluster state through another node.
//!
//! The nodes of a region serve only under the same layout. A node that the Raft leader cannot reach would
//! otherwise stay excluded from its region after a rebalancing.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::core::MembershipCore;
use super::{ClusterState, JoinCandidate, join};

/// Each request adds an entry to the Raft log.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Sends the state of each peer that is reported to be ahead to `fetched_state`.
pub(super) async fn fetch_state_from_peers_ahead(
    core: Arc<MembershipCore>,
    candidate: JoinCandidate,
    fetched_state: watch::Sender<Arc<ClusterState>>,
) {
    let candidate = JoinCandidate { keeps_weight: true, ..candidate };
    let mut peer_ahead = core.peer_ahead.subscribe();
    while peer_ahead.changed().await.is_ok() {
        let peer = *peer_ahead.borrow();
        let address = core.membership_watch.borrow().nodes.get(&peer).map(|node| node.address.clone());
        // A join request changes nothing for a member, and every release responds with its committed state.
        match join::try_join_once(address.as_slice(), &candidate, &core.peer_clients).await {
            Ok((_, state)) => drop(fetched_state.send_replace(Arc::new(state))),
            Err(error) => sojourn_base::debug!(%peer, %error, "cannot fetch the cluster state from a peer"),
        }
        tokio::time::sleep(REQUEST_INTERVAL_MIN).await;
        peer_ahead.mark_unchanged();
    }
}

//! Announces this node's current settings, such as its address and zone, to the cluster.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::ReplicaId;

use crate::core::{Backoff, MembershipCore};
use crate::disk::MembershipStore;
use crate::identity::DataDirectoryIdentity;
use crate::peers::is_transient_error;
use crate::{ChangeOutcome, ChangeRejection, JoinCandidate, MembershipChange, MembershipError, join};

/// How long a node waits for its availability zone to appear in the committed membership, before it submits
/// the zone again.
const ZONE_ANNOUNCEMENT_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Submits this node's address, weight and availability zone to the cluster, and retries until Raft has
/// committed them. Stops the node if the cluster rejects it, for example because it was removed.
pub(super) async fn register_node_until_committed(
    core: Arc<MembershipCore>,
    mut candidate: JoinCandidate,
    disk: MembershipStore,
) {
    let mut backoff = Backoff::new(&core.config);
    loop {
        let outcome = try_register_local_node(&core, &candidate).await;
        match outcome {
            Ok(_) => {
                if let Err(error) =
                    DataDirectoryIdentity::save_reported_node_weight(&disk, &core.local_node).await
                {
                    sojourn_base::warn!(%error, "cannot save the weight that was announced to the cluster");
                }
                // Further attempts only repeat the zone. They must not undo a weight that an operator sets in
                // the meantime.
                candidate.keeps_weight = true;
                if wait_until_local_zone_committed(&core).await {
                    return;
                }
            }
            Err(MembershipError::Refused(ChangeRejection::Removed { replica })) => {
                core.fatal_error_sender.send_replace(Some(MembershipError::Removed { replica }));
                return;
            }
            Err(error) if is_transient_error(&error) => {
                sojourn_base::info!(%error, "cannot announce this node to the cluster yet; retrying")
            }
            Err(error) => {
                sojourn_base::error!(%error, "the cluster rejected this node");
                core.fatal_error_sender.send_replace(Some(error));
                return;
            }
        }
        tokio::time::sleep(backoff.next_delay(&core.env)).await;
    }
}

/// Waits up to [`ZONE_ANNOUNCEMENT_RETRY_INTERVAL`] for Raft to commit this node's availability zone, and
/// returns whether it was committed. A leader of the previous release commits no zone until it has heard
/// from every member.
async fn wait_until_local_zone_committed(core: &MembershipCore) -> bool {
    let mut view = core.membership_watch.clone();
    let committed = view.wait_for(|view| {
        view.nodes.get(&core.local_replica_id).is_some_and(|node| node.zone == core.local_node.zone)
    });
    let is_committed = tokio::time::timeout(ZONE_ANNOUNCEMENT_RETRY_INTERVAL, committed).await.is_ok();
    if !is_committed {
        sojourn_base::info!("node.zone takes effect once all nodes run a release that supports zones");
    }
    is_committed
}

/// Submits this node's current address, weight and availability zone to the cluster, by sending its join
/// request again. Tries the Raft leader first, and then the other known nodes.
pub(super) async fn try_register_local_node(
    core: &MembershipCore,
    candidate: &JoinCandidate,
) -> Result<ReplicaId, MembershipError> {
    // Use a shorter timeout than `propose_timeout_ms`, because a removed node never finds a leader.
    let timeout = Duration::from_millis(core.config.call_timeout_ms);
    match core.propose_with_retries(timeout, &MembershipChange::Join(candidate.clone())).await {
        Ok(ChangeOutcome::Refused(refusal)) => Err(refusal.into()),
        Ok(_) => Ok(core.local_replica_id),
        // This node cannot reach a leader, but other nodes may be able to.
        Err(error) if is_transient_error(&error) => {
            let mut addresses: Vec<String> = core.local_node.other_seeds().cloned().collect();
            let nodes = core.membership_watch.borrow().nodes.clone();
            addresses.extend(
                nodes
                    .into_values()
                    .filter(|node| node.replica != core.local_replica_id)
                    .map(|node| node.address),
            );
            // A single node is its own leader, and was only slow.
            if addresses.is_empty() {
                return Err(error);
            }
            let (replica, peer_state) =
                join::try_join_once(&addresses, candidate, &core.peer_clients).await?;
            // The leader may have joined while this node was down. Confirming the peer's members lets this
            // node accept that leader's Raft requests.
            core.record_confirmed_members(&peer_state.nodes);
            Ok(replica)
        }
        Err(error) => Err(error),
    }
}

//! Implements `sojournd --recover-majority`. This module queries the other nodes and formats the report, and
//! [`crate::membership::recovery`] contains the recovery logic.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sojourn_base::env::Environment;
use sojourn_base::security::NodeTls;
use sojourn_base::transport::{ExpectedPeerIdentity, PeerChannels, TlsChannels};
use sojourn_config::internal::Settings;
use sojourn_membership::recovery::{
    LostNodesAndPartitions, RecoveryError, RecoveryPeerStatus, SurvivorRaftState,
};
use sojourn_membership::{MembershipError, MembershipStore, Node};
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::cluster::v1::{GetStatusRequest, ListMembersRequest};
use sojourn_storage::store::Store;

use crate::run_error::RunError;

pub use crate::compat::recover::*;

/// Recovers a cluster that has permanently lost its Raft majority, by removing the nodes named in `lost` from
/// the membership in this node's data directory. Returns a report for the operator that says what was lost
/// and what to do next.
///
/// # Errors
/// Fails if recovery from this node is not allowed. The data directory is unchanged in that case.
pub(crate) async fn recover_stopped_node(
    config: &Settings,
    env: &Environment,
    store: Arc<dyn Store>,
    lost: &[String],
) -> Result<String, RunError> {
    let losses = recover(config, env, store, lost).await?;
    Ok(format!(
        "{losses}\nStart this node now; the other surviving nodes will follow it automatically. Never start a lost \
         node with its old data directory, because the cluster will reject it. With an empty data directory \
         it joins as a new node, and it can keep its old name."
    ))
}

/// Performs the recovery, and describes what was lost.
pub(crate) async fn recover(
    config: &Settings,
    env: &Environment,
    store: Arc<dyn Store>,
    lost: &[String],
) -> Result<String, RunError> {
    let (survivor, reports) = check_recovery(config, env, store.clone(), lost).await?;
    let losses = survivor.recover(&MembershipStore::new(store, env.spawn.clone()), &reports, lost).await?;
    Ok(describe_data_lost_in_recovery(&losses))
}

/// Checks that the recovery is allowed, without writing to the store. Returns this node's Raft state, and the status
/// of each peer that responded.
pub(crate) async fn check_recovery(
    config: &Settings,
    env: &Environment,
    store: Arc<dyn Store>,
    lost: &[String],
) -> Result<(SurvivorRaftState, BTreeMap<ReplicaId, RecoveryPeerStatus>), RunError> {
    let cluster_id = &config.node.cluster_id;
    let identity = config.node.identity();
    let tls = NodeTls::load(&config.tls, cluster_id, &identity, env.clock.clone())?;
    let channels = TlsChannels::new(env.clone(), tls, config.transport.clone(), config.node.routes.clone());
    let disk = MembershipStore::new(store, env.spawn.clone());
    let survivor = SurvivorRaftState::read(&disk).await?;
    let timeout = Duration::from_millis(config.membership.call_timeout_ms);
    let others = survivor.other_nodes();
    let queries = others.iter().map(|node| {
        let query = tokio::time::timeout(
            timeout,
            query_peer_recovery_status(&channels, node, survivor.last_log_term_and_index()),
        );
        async move { Some((node.replica, query.await.ok()??)) }
    });
    let reports: BTreeMap<ReplicaId, RecoveryPeerStatus> =
        join_all(queries).await.into_iter().flatten().collect();
    if let Err(RecoveryError::Silent(names)) = survivor.check_can_recover(&reports, lost) {
        let all_lost: Vec<String> = lost.iter().chain(&names).cloned().collect();
        let losses = survivor.predict_losses_from_removing_nodes(&all_lost);
        tracing::warn!(
            "result of recovering without the unresponsive nodes: {}",
            describe_data_lost_in_recovery(&losses)
        );
        return Err(MembershipError::Unfit(RecoveryError::Silent(names)).into());
    }
    survivor.check_can_recover(&reports, lost).map_err(MembershipError::Unfit)?;
    Ok((survivor, reports))
}

/// Asks `node` for the position of its last Raft log entry, and for the peers that it is connected to.
/// Returns `None` if it does not respond.
async fn query_peer_recovery_status(
    channels: &TlsChannels,
    node: &Node,
    local_log_end: (u64, u64),
) -> Option<RecoveryPeerStatus> {
    let expected = ExpectedPeerIdentity::Node { name: node.name.clone(), region: node.region.clone() };
    let mut client = ClusterServiceClient::new(channels.channel(&node.address, expected));
    let status = client.get_status(GetStatusRequest::default()).await.ok()?.into_inner();
    // Check the replica ID, because another node may have taken over this name and address.
    status.node.as_ref().filter(|responder| responder.replica_id == u32::from(node.replica.0))?;
    let mut log_end = (status.raft_log_term, status.raft_log_index);
    if log_end == (0, 0) {
        // Nodes from earlier releases do not report the end of their Raft log, only the entries that they
        // have applied.
        log_end =
            (local_log_end.0, client.list_members(ListMembersRequest {}).await.ok()?.into_inner().epoch);
    }
    let linked = status.peers.iter().filter(|peer| peer.connected);
    let linked = linked.filter_map(|peer| u16::try_from(peer.replica_id).ok().map(ReplicaId)).collect();
    Some(RecoveryPeerStatus { log_end, linked })
}

fn describe_data_lost_in_recovery(losses: &LostNodesAndPartitions) -> String {
    let mut text = format!(
        "Nodes removed: {}. Writes that had not reached any other node are lost, as are membership changes \
         known only to these nodes.",
        losses.nodes.join(", ")
    );
    if !losses.partitions.is_empty() {
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            " They were the only replicas of {} partitions; all sessions in those partitions are lost.",
            losses.partitions.len()
        );
    }
    text
}

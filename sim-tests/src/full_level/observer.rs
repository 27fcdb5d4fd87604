//! The observer, which polls every node's status and sessions for the invariant checks. It also acts as the
//! operator who commits membership changes. Network partitions do not affect its host.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use sojourn_node::membership::ChangeOutcome;
use sojourn_node::status::REVOKE_REASON_METADATA_KEY;
use sojourn_proto::cluster::v1::{GetStatusResponse, ListMembersResponse};
use tokio::sync::mpsc;
use tonic_types::StatusExt;
use xxhash_rust::xxh3::Xxh3;

use super::blackboard::{NodeStatusReport, SharedRunState, SimulationPhase, TrackedSession};
use super::content::{NAMESPACE, to_observed_state};
use super::direct_client::SingleNodeClient;
use super::node::SimNode;
use crate::internal::plan::SessionId;
use crate::internal::record::{NodeSample, NodeState, ObservedSessionState, RunEvent, SessionIdVersion};

/// The name of the simulated host that monitors all nodes.
pub(super) const OBSERVER_HOST: &str = "observer";
/// The interval between status polls of a ready node while faults are being injected.
const SLOW_STATUS_POLL_INTERVAL: Duration = Duration::from_millis(2_000);
/// The interval between polls of a node's status when the node is not ready, or when the run is not in its
/// fault injection phase. Queued membership changes are also polled at this interval.
const FAST_STATUS_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The time limit for reading one session's state from a node, in microseconds. The read may have to try
/// several IDs, because rotations replace a session's ID.
const SESSION_PROBE_TIMEOUT_US: u64 = 1_000_000;

/// Spawns the task that commits membership changes, and a monitoring task for each node received from
/// `nodes`.
#[allow(clippy::disallowed_methods, reason = "tasks of a simulated host")]
pub(super) async fn run_observer(
    blackboard: Arc<SharedRunState>,
    mut nodes: mpsc::UnboundedReceiver<Arc<SimNode>>,
) {
    let (operator_sender, operator_receiver) = mpsc::unbounded_channel();
    tokio::spawn(commit_queued_membership_changes(blackboard.clone(), operator_receiver));
    while let Some(node) = nodes.recv().await {
        let Ok(direct_client) = SingleNodeClient::new(OBSERVER_HOST, &node) else { continue };
        let direct_client = Arc::new(direct_client);
        // The send cannot fail, because the operator task lives as long as this host.
        let _ = operator_sender.send((node.clone(), direct_client.clone()));
        tokio::spawn(monitor_node(blackboard.clone(), node, direct_client));
    }
}

async fn monitor_node(
    blackboard: Arc<SharedRunState>,
    node: Arc<SimNode>,
    direct_client: Arc<SingleNodeClient>,
) {
    let mut round = 0_usize;
    loop {
        let stage = blackboard.phase();
        let is_steady =
            matches!(stage, SimulationPhase::FaultInjection { .. }) && node.state() == NodeState::Up;
        tokio::time::sleep(if is_steady { SLOW_STATUS_POLL_INTERVAL } else { FAST_STATUS_POLL_INTERVAL })
            .await;
        if !node.is_running() || node.state() == NodeState::Paused {
            continue;
        }
        poll_node_status(&blackboard, &node, &direct_client).await;
        round += 1;
        match stage {
            SimulationPhase::FaultInjection { .. } => {
                probe_next_session(&blackboard, &node, &direct_client, round).await
            }
            SimulationPhase::ReplicaComparison
                if !blackboard.progress.lock().has_read_all_sessions_on_node(node.id) =>
            {
                let unread = read_sessions_for_final_check(&blackboard, &node, &direct_client).await;
                blackboard.progress.lock().sessions_left_to_verify_by_node.insert(node.id, unread);
            }
            _ => {}
        }
    }
}

/// Fetches a node's status and member list, updates whether the node is ready, and records the status in the
/// run's history.
async fn poll_node_status(blackboard: &SharedRunState, node: &SimNode, direct_client: &SingleNodeClient) {
    let start_number = node.process_start_count();
    let status = direct_client.get_status().await;
    let members = direct_client.list_members().await;
    let (Ok(status), Ok(members)) = (status, members) else { return };
    // Discard the responses if the node restarted, stopped or was paused in the meantime, because they no
    // longer describe it.
    if node.process_start_count() != start_number || !node.is_running() || node.state() == NodeState::Paused {
        return;
    }
    let report = build_status_report(node, &status);
    let sample = build_node_sample(node, &status, &members, &report);
    {
        let mut state = blackboard.progress.lock();
        if report.replica_id > 0 {
            state.nodes_by_replica_id.insert(report.replica_id, node.id);
        }
        let is_active = |member: &&sojourn_proto::cluster::v1::Member| member.state == MEMBER_STATE_ACTIVE;
        state.active_member_count = members.members.iter().filter(is_active).count();
        state.status_reports_by_node.insert(node.id, report);
    }
    node.set_state(if status.ready { NodeState::Up } else { NodeState::Unready });
    node.recorder.record(RunEvent::NodeStateSampled { node: node.id, sample });
}

const MEMBER_STATE_ACTIVE: i32 = sojourn_proto::cluster::v1::NodeState::Active as i32;

fn build_status_report(node: &SimNode, status: &GetStatusResponse) -> NodeStatusReport {
    let digest = |digest: &sojourn_proto::cluster::v1::PartitionDigest| {
        let bytes: [u8; 16] = digest.digest.as_ref().try_into().unwrap_or_default();
        (u16::try_from(digest.partition).unwrap_or(u16::MAX), u128::from_be_bytes(bytes))
    };
    NodeStatusReport {
        received_at_us: node.recorder.now_us(),
        is_ready: status.ready,
        replica_id: status.node.as_ref().map_or(0, |member| member.replica_id),
        digests_by_partition: status.digests.iter().map(digest).collect(),
        record_count: status.sessions,
        key_file_revision: status.keys.as_ref().map_or(0, |keys| keys.revision),
        future_dated_write_bytes: status.held_bytes,
        partitions_awaiting_handover_ack: status
            .handover
            .map_or(0, |handover| handover.unconfirmed_partitions),
    }
}

fn build_node_sample(
    node: &SimNode,
    status: &GetStatusResponse,
    members: &ListMembersResponse,
    report: &NodeStatusReport,
) -> NodeSample {
    let mut hasher = Xxh3::new();
    // Leave out the addresses, because nodes can learn them before Raft has committed them.
    for member in &members.members {
        (member.replica_id, &member.name, member.state).hash(&mut hasher);
    }
    NodeSample {
        digests_by_partition: report.digests_by_partition.clone(),
        record_count: report.record_count,
        largest_peer_buffer_bytes: status.peers.iter().map(|peer| peer.buffered_bytes).max().unwrap_or(0),
        deferred_write_bytes: report.future_dated_write_bytes,
        clock_offset_ms: node.clock.offset_ms(),
        membership_epoch_and_hash: (members.epoch, hasher.finish()),
        is_rebalancing: status.next_layout_version != 0,
        sent_gossip_bytes: Some(status.gossip_sent_bytes_total),
        connected_peer_count: status.peers.iter().filter(|peer| peer.connected).count(),
    }
}

/// Reads one session from `node`, and records its state. `round` selects the session, round-robin.
async fn probe_next_session(
    blackboard: &SharedRunState,
    node: &SimNode,
    direct_client: &SingleNodeClient,
    round: usize,
) {
    let sessions = blackboard.sessions_created_by_workload();
    let index = (round + usize::from(node.id.0) * 7).checked_rem(sessions.len());
    if let Some((session, known)) = index.and_then(|index| sessions.get(index)) {
        probe_session(blackboard, node, direct_client, *session, known).await;
    }
}

/// Reads sessions from `node` for the end-of-run check that replicas are identical. Returns the sessions that
/// could not be read. The first call reads all sessions, and later calls retry only the failed reads.
async fn read_sessions_for_final_check(
    blackboard: &SharedRunState,
    node: &SimNode,
    direct_client: &SingleNodeClient,
) -> Vec<SessionId> {
    let previously_unread = blackboard.progress.lock().sessions_left_to_verify_by_node.get(&node.id).cloned();
    let mut unread = Vec::new();
    for (session, known) in blackboard.sessions_created_by_workload() {
        let needs_probe =
            previously_unread.as_ref().is_none_or(|previously_unread| previously_unread.contains(&session));
        if needs_probe && !probe_session(blackboard, node, direct_client, session, &known).await {
            unread.push(session);
        }
    }
    unread
}

/// Reads a session on `node` and records its state for the invariant checks. Returns `false` if the read
/// failed.
///
/// If the node has no replica of the session, skips the read and returns `true`, because the node would
/// forward the request.
async fn probe_session(
    blackboard: &SharedRunState,
    node: &SimNode,
    direct_client: &SingleNodeClient,
    session: SessionId,
    known: &TrackedSession,
) -> bool {
    let has_partition =
        |report: &NodeStatusReport| report.digests_by_partition.contains_key(&known.partition);
    if !blackboard.progress.lock().status_reports_by_node.get(&node.id).is_some_and(has_partition) {
        return true;
    }
    let start_number = node.process_start_count();
    let Some(observed_session_state) = read_session_state(blackboard, node, direct_client, session, known)
        .await
        .filter(|_| node.process_start_count() == start_number)
    else {
        return false;
    };
    let mut hasher = Xxh3::new();
    observed_session_state.hash(&mut hasher);
    let state_hash =
        if may_be_due_to_outdated_session_id(&observed_session_state) { 0 } else { hasher.digest128() };
    node.recorder.record(RunEvent::SessionProbed {
        node: node.id,
        session,
        observed_session_state,
        state_hash,
    });
    if let Some(token) = known.access_token.clone() {
        // A node that does not respond has reported nothing to check.
        let _ = direct_client.introspect(node, token).await;
    }
    true
}

/// Reads a session's state from `node`. Rotations change a session's ID, so this tries each known ID until
/// one is accepted. Returns `None` if the node fails, forwards the read, or takes too long.
async fn read_session_state(
    blackboard: &SharedRunState,
    node: &SimNode,
    direct_client: &SingleNodeClient,
    session: SessionId,
    known: &TrackedSession,
) -> Option<ObservedSessionState> {
    let started_us = node.recorder.now_us();
    let mut fallback = ObservedSessionState::Absent;
    // A node always recognizes the original ID, so trying it early saves a lookup for each ID of an expired session.
    let mut ids: Vec<_> = known.id_versions.iter_most_likely_valid_first().collect();
    ids[1..].sort_by_key(|id| *id != SessionIdVersion::Original);
    for id in ids {
        let response =
            direct_client.get_session(NAMESPACE, known.session_ids_by_version.get(&id)?.reveal()).await;
        let is_served_locally = |response: &sojourn_proto::session::v1::GetResponse| {
            blackboard.progress.lock().nodes_by_replica_id.get(&response.replica_id) == Some(&node.id)
        };
        if response.as_ref().is_ok_and(|response| !is_served_locally(response)) {
            return None;
        }
        let error = response.as_ref().err().and_then(StatusExt::get_details_error_info);
        if let Some(reason) = error.and_then(|mut error| error.metadata.remove(REVOKE_REASON_METADATA_KEY)) {
            node.recorder.record(RunEvent::EndingReported {
                node: Some(node.id),
                session,
                reason,
                asked_at_us: started_us,
            });
        }
        match to_observed_state(response, id)? {
            // This ID was replaced, but is still in its grace period. Keep looking for the current ID.
            ObservedSessionState::Live(content) if content.current_id.is_none() => {
                fallback = ObservedSessionState::Live(content)
            }
            ObservedSessionState::IdRotated if fallback == ObservedSessionState::Absent => {
                fallback = ObservedSessionState::IdRotated
            }
            ObservedSessionState::Absent if id == SessionIdVersion::Original => {
                return Some(ObservedSessionState::Absent);
            }
            observed if may_be_due_to_outdated_session_id(&observed) => {}
            observed => return Some(observed),
        }
        if node.recorder.now_us() > started_us + SESSION_PROBE_TIMEOUT_US {
            return None;
        }
    }
    Some(fallback)
}

/// Returns whether the read result `observed` may only mean that the read used an outdated session ID. This
/// is the case if the session was not found, or if the ID was rejected as rotated.
fn may_be_due_to_outdated_session_id(observed: &ObservedSessionState) -> bool {
    matches!(observed, ObservedSessionState::Absent | ObservedSessionState::IdRotated)
}

type NodeWithClient = (Arc<SimNode>, Arc<SingleNodeClient>);

/// Commits the queued membership changes one at a time. Proposes each change to one running node after
/// another, until a node accepts the proposal.
async fn commit_queued_membership_changes(
    blackboard: Arc<SharedRunState>,
    mut nodes: mpsc::UnboundedReceiver<NodeWithClient>,
) {
    let mut known_nodes: Vec<NodeWithClient> = Vec::new();
    loop {
        tokio::time::sleep(FAST_STATUS_POLL_INTERVAL).await;
        while let Ok(node) = nodes.try_recv() {
            known_nodes.push(node);
        }
        let Some(change) = blackboard.progress.lock().pending_membership_changes.front().cloned() else {
            continue;
        };
        // Include nodes that are not ready, because a drained node can still be the Raft leader.
        let is_running = |node: &SimNode| matches!(node.state(), NodeState::Up | NodeState::Unready);
        for (node, direct_client) in known_nodes.iter().filter(|(node, _)| is_running(node)) {
            match direct_client.propose_membership_change(&change).await {
                Ok(outcome) => {
                    let mut state = blackboard.progress.lock();
                    if let ChangeOutcome::Refused(rejection) = outcome {
                        state.membership_change_rejections.push(rejection.to_string());
                    }
                    state.pending_membership_changes.pop_front();
                    state.completed_membership_change_count += 1;
                    node.recorder
                        .add_to_trace_hash(&("change made", state.completed_membership_change_count));
                    break;
                }
                Err(status) => node.recorder.add_to_trace_hash(&("change not made", status.code() as i32)),
            }
        }
    }
}

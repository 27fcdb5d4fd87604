//! The simulated clients. Each client runs its operations sequentially.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::coordinator::{RequestedSession, WriteOptions};
use sojourn_node::session::{Origin, Partition, ReplicaId, VersionVector};
use sojourn_node::{engine, replication};

use super::id::session_id_to_hash;
use super::request::{ClientRequest, build_request_for_action, encode_causal_token};
use super::{ClientSessionTracker, send_request};
use crate::core_level::SimulatedWorld;
use crate::internal::plan::{Action, CausalTokenChoice, Consistency, Durability, NodeId, PlannedOperation};
use crate::internal::record::{
    ObservedSessionState, RequestRejectionReason, RequestResult, RunEvent, SessionIdVersion,
};

type WeakWorld = Weak<Mutex<SimulatedWorld>>;

/// Spawns one task for each simulated client. The planned times of the clients' operations are relative to
/// this call.
#[allow(clippy::disallowed_methods, reason = "clients are part of the world, not of a node")]
pub(in crate::core_level) fn spawn_clients(world: &mut SimulatedWorld) {
    let mut by_client: BTreeMap<u16, Vec<(usize, PlannedOperation)>> = BTreeMap::new();
    for (operation_index, operation) in world.plan.operations.iter().enumerate() {
        by_client.entry(operation.client_index).or_default().push((operation_index, *operation));
    }
    let started_us = world.now_us();
    world.client_sessions.running_client_count = by_client.len();
    for (_, operations) in by_client {
        let weak_world = world.weak_handle();
        tokio::spawn(async move {
            for (operation_index, operation) in operations {
                if sleep_until_us(&weak_world, started_us + operation.at_ms * 1_000).await.is_none() {
                    return;
                }
                run_operation(&weak_world, operation_index, operation).await;
            }
            if let Some(sim) = weak_world.upgrade() {
                sim.lock().client_sessions.running_client_count -= 1;
            }
        });
    }
}

async fn sleep_until_us(weak_world: &WeakWorld, at_us: u64) -> Option<()> {
    let at = weak_world.upgrade()?.lock().true_time.instant_at(at_us);
    tokio::time::sleep_until(at).await;
    Some(())
}

async fn run_operation(weak_world: &WeakWorld, operation_index: usize, operation: PlannedOperation) {
    let Some(sent) = send_operation(weak_world, operation_index, operation, None, false).await else {
        return;
    };
    if operation.is_sent_twice && operation.action.is_write() {
        // Act like a client that got no response: resend the request to the node that may have applied it.
        send_operation(weak_world, operation_index, operation, sent.0, true).await;
    }
}

/// Sends an operation's request and records the result. Returns the node that handled it, or `None` if the
/// operation was skipped.
async fn send_operation(
    weak_world: &WeakWorld,
    operation_index: usize,
    operation: PlannedOperation,
    only_node: Option<NodeId>,
    is_retry: bool,
) -> Option<(Option<NodeId>,)> {
    let (region, presented_id, request) = {
        let sim = weak_world.upgrade()?;
        let mut world = sim.lock();
        let (presented_id, request) = world.build_request(operation_index, &operation)?;
        world.record_event(RunEvent::RequestSent { operation_index, is_retry, presented_id });
        (world.plan.shape.region_of_client(operation.client_index), presented_id, request)
    };
    let timeout = Duration::from_millis(operation.timeout_ms);
    let (node, result, token) = send_request(weak_world, region, only_node, request, timeout).await;
    let sim = weak_world.upgrade()?;
    let mut world = sim.lock();
    world.client_sessions.update_from_request_result(operation_index, &operation, presented_id, &result);
    if let Some(token) = token.filter(|_| operation.action.targets_session()) {
        world.client_sessions.merge_causal_token(operation.client_index, operation.session, &token);
    }
    world.record_event(RunEvent::RequestCompleted { operation_index, is_retry, result });
    Some((node,))
}

impl SimulatedWorld {
    /// Returns whether the create request `operation` may be sent now.
    ///
    /// The first create request for a session is always allowed. A repeated request must finish within half
    /// of the session's absolute timeout. If it arrived after the session expired, it would create a second
    /// session with the same ID, and the invariant checks would confuse the two.
    fn may_send_create_request(&mut self, operation: &PlannedOperation) -> bool {
        let now_us = self.now_us();
        let first_us =
            *self.client_sessions.first_create_sent_at_us.entry(operation.session).or_insert(now_us);
        let policy_timeouts_ms = self.plan.operations.iter().filter_map(|planned| match planned.action {
            Action::SetPolicy(policy) => policy.absolute_timeout_ms.map(u64::from),
            _ => None,
        });
        let window_ms = policy_timeouts_ms.fold(self.plan.shape.absolute_timeout_ms, u64::min) / 2;
        let window_end_us = first_us + window_ms * 1_000;
        now_us == first_us || now_us + operation.timeout_ms * 1_000 < window_end_us
    }

    /// Builds the request for a planned operation, and returns it with the session ID that it uses. Returns
    /// `None` if the operation must be skipped, for example because its session was never created.
    fn build_request(
        &mut self,
        operation_index: usize,
        operation: &PlannedOperation,
    ) -> Option<(SessionIdVersion, ClientRequest)> {
        let session = operation.session;
        let should_send = match operation.action {
            action if action.is_create() => self.may_send_create_request(operation),
            _ => self.client_sessions.created_sessions.contains(&session),
        };
        if !should_send {
            return None;
        }
        let token = match operation.causal_token {
            CausalTokenChoice::None => None,
            CausalTokenChoice::NewestFromThisClient => {
                self.client_sessions.causal_tokens_by_client.get(&(operation.client_index, session)).cloned()
            }
            CausalTokenChoice::NewestFromAnyClient => {
                self.client_sessions.merged_causal_token_by_session.get(&session).cloned()
            }
            CausalTokenChoice::Forged => Some(forged_causal_token(operation_index)),
        };
        let targets_session = operation.action.targets_session();
        // Principals and policies are in the global partition, where the session's token does not apply.
        let token = token.filter(|_| targets_session).unwrap_or_default();
        let session_partition = self.client_sessions.partition_of_session(session);
        let partition = if targets_session {
            session_partition
        } else {
            Partition::global(self.plan.shape.partition_count)
        };
        let presented_id = self.client_sessions.select_session_id_to_send(operation_index, operation);
        let is_repeated = operation.is_sent_twice && operation.action.is_write();
        let options = WriteOptions {
            consistency: Some(consistency_level(operation)),
            durability: Some(match operation.durability {
                Durability::Buffered => engine::Durability::Buffered,
                Durability::Synced => engine::Durability::Synced,
            }),
            idempotency_key: if is_repeated {
                format!("op {operation_index}").into()
            } else {
                bytes::Bytes::new()
            },
            causal_token: encode_causal_token(partition, &token),
        };
        let request = ClientRequest {
            target_session: RequestedSession {
                key: ClientSessionTracker::session_key(session),
                partition,
                shown: session_id_to_hash(presented_id),
            },
            kind: build_request_for_action(operation.action, operation_index, &self.plan.shape, options)?,
            planned_session: Some(session),
        };
        Some((presented_id, request))
    }
}

impl ClientSessionTracker {
    /// Chooses the session ID that an operation sends: the original ID, or one that a rotation assigned. A
    /// retry sends the same ID as the first attempt.
    fn select_session_id_to_send(
        &mut self,
        operation_index: usize,
        operation: &PlannedOperation,
    ) -> SessionIdVersion {
        if !operation.action.sends_existing_session_id() {
            return SessionIdVersion::Original;
        }
        let ids = self.known_ids_by_session.entry(operation.session).or_default();
        *self
            .sent_session_id_by_operation
            .entry(operation_index)
            .or_insert_with(|| ids.select_id(operation.session_id_choice))
    }

    /// Updates which sessions exist and which of their IDs are valid, based on an operation's result.
    fn update_from_request_result(
        &mut self,
        operation_index: usize,
        operation: &PlannedOperation,
        presented_id: SessionIdVersion,
        result: &RequestResult,
    ) {
        let ids = self.known_ids_by_session.entry(operation.session).or_default();
        match (result, operation.action) {
            (RequestResult::Acknowledged { .. } | RequestResult::AppliedButUnconfirmed { .. }, action)
                if action.is_create() =>
            {
                ids.record_issued_id(SessionIdVersion::Original);
                self.created_sessions.insert(operation.session);
            }
            (RequestResult::Acknowledged { .. } | RequestResult::AppliedButUnconfirmed { .. }, action)
                if action.rotation_grace_ms().is_some() =>
            {
                ids.record_issued_id(SessionIdVersion::FromRotation(operation_index));
            }
            (
                RequestResult::Rejected(RequestRejectionReason::IdRotated)
                | RequestResult::Read { observed: ObservedSessionState::IdRotated, .. },
                _,
            ) => {
                ids.record_rejected_id(presented_id);
            }
            _ => {}
        }
    }
}

fn consistency_level(operation: &PlannedOperation) -> replication::Consistency {
    match operation.consistency {
        Consistency::LocalOne => replication::Consistency::LocalOne,
        Consistency::LocalQuorum => replication::Consistency::LocalQuorum,
        Consistency::EachQuorum if operation.action.is_write() => replication::Consistency::EachQuorum,
        Consistency::EachQuorum | Consistency::All => replication::Consistency::All,
    }
}

/// Returns a forged causal token, which refers to writes that never happened. The token names an existing
/// replica if `operation_index` is even, and a nonexistent replica otherwise.
fn forged_causal_token(operation_index: usize) -> VersionVector {
    let replica = if operation_index.is_multiple_of(2) { ReplicaId(1) } else { ReplicaId(60_000) };
    crdts::Dot::new(Origin { replica, incarnation: u32::MAX }, 1 << 40).into()
}

//! Handles a client request on a node with the production `Coordinator`, and converts the outcome to a
//! `RequestResult` for the run's history.

use std::sync::Weak;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_node::coordinator::{
    self, AttemptError, CausalToken, LiveSession, LogoutToken, OperationOutcome, PartitionLocation,
    PrincipalName, ReadResult, RequestCoordinator, RevocationWaitOptions,
};
use sojourn_node::directory::policy::history::POLICY_TIMEOUT_REASON;
use sojourn_node::session::{DecodeLimits, SessionValidity, SessionView, VersionVector};
use sojourn_node::status::{Failure, REVOKE_REASON_METADATA_KEY, Reason};

use super::NAMESPACE;
use super::id::hash_to_session_id;
use super::request::{ClientRequest, RequestKind};
use crate::core_level::SimulatedWorld;
use crate::core_level::node::NodeContext;
use crate::internal::plan::{NodeId, OidcClaim};
use crate::internal::record::{
    ObservedSessionContent, ObservedSessionState, RequestRejectionReason, RequestResult, RunEvent,
};
use crate::session_content::{COUNTER_NAME, END_SESSION_REASON, SET_NAME, is_filler, to_observed_login};

type WeakWorld = Weak<Mutex<SimulatedWorld>>;

/// The result of a request, with its causal token.
#[derive(Clone, Debug)]
pub(super) struct NodeResponse {
    pub(super) result: RequestResult,
    pub(super) causal_token: Option<VersionVector>,
}

/// The outcome of a successful request. The bytes are the encoded causal token.
enum SuccessfulResponse {
    Read(ObservedSessionState, Bytes),
    Written(Bytes),
    Listed,
    /// A successful revocation. The first field is its causal token. The second is a token for polling which
    /// regions have applied the revocation.
    Revoked(Bytes, Bytes),
}

/// Handles a request on `node`. Returns `None` if the node is not ready or has no replica of the partition.
pub(super) async fn handle_request(
    weak_world: &WeakWorld,
    node: &NodeContext,
    request: ClientRequest,
    timeout: Duration,
) -> Option<NodeResponse> {
    let coordinator = weak_world.upgrade()?.lock().running_node(node.process_id())?.coordinator.clone();
    if coordinator.check_ready().is_err()
        || !node.engine.monitor().is_caught_up()
        || !node.membership().serves_traffic(node.replica_identity.replica)
        || coordinator.locate_partition(request.target_session.partition) != PartitionLocation::Here
    {
        return None;
    }
    let is_write = request.is_write();
    let planned_session = request.planned_session;
    let key = request.target_session.key;
    let is_directory_write = is_write && !matches!(request.kind, RequestKind::SessionOperation(_));
    let asked_at_us = weak_world.upgrade()?.lock().now_us();
    let execution = execute_request(&coordinator, request, Some(timeout));
    let (result, token) = match execution.await {
        Ok(SuccessfulResponse::Read(observed, token)) => {
            (RequestResult::Read { node: node.node_id, observed }, token)
        }
        Ok(SuccessfulResponse::Written(token)) => (RequestResult::Acknowledged { node: node.node_id }, token),
        Ok(SuccessfulResponse::Revoked(token, receipt)) => {
            if let (Some(session), Some(revocation)) = (planned_session, decode_causal_token(&receipt)) {
                weak_world.upgrade()?.lock().start_polling_revocation_progress(
                    node.process_id(),
                    session,
                    revocation,
                );
            }
            (RequestResult::Acknowledged { node: node.node_id }, token)
        }
        Ok(SuccessfulResponse::Listed) => (RequestResult::Succeeded, Bytes::new()),
        // A logout consists of several writes, so it can fail after it has taken effect.
        Err(failure)
            if is_directory_write
                && !failure.guarantees_no_effect()
                && failure.reason() != Reason::ConsistencyNotReached =>
        {
            (RequestResult::OutcomeUnknown, Bytes::new())
        }
        Err(failure) => {
            if let (Some(session), Some(reason)) =
                (planned_session, failure.metadata_value(REVOKE_REASON_METADATA_KEY))
            {
                let ending = RunEvent::EndingReported {
                    node: Some(node.node_id),
                    session,
                    reason: reason.into(),
                    asked_at_us,
                };
                weak_world.upgrade()?.lock().record_event(ending);
            }
            // The response does not reveal a policy's tombstone, whose justification depends on the exact time.
            if let (Some(session), Reason::SessionNotFound) = (planned_session, failure.reason()) {
                let state = node.engine.read_if_in_memory(key).flatten().map(|record| record.state);
                weak_world.upgrade()?.lock().record_tombstone(
                    node.node_id,
                    session,
                    state.as_ref(),
                    asked_at_us,
                );
            }
            // A failure can include a causal token, for example after a partial success.
            let token =
                failure.metadata_value("causal_token").and_then(|token| URL_SAFE_NO_PAD.decode(token).ok());
            (failure_to_result(&failure, is_write, node.node_id), token.unwrap_or_default().into())
        }
    };
    Some(NodeResponse { result, causal_token: decode_causal_token(&token) })
}

async fn execute_request(
    coordinator: &RequestCoordinator,
    request: ClientRequest,
    timeout: Option<Duration>,
) -> Result<SuccessfulResponse, Failure> {
    let wait = RevocationWaitOptions::default();
    let key = request.target_session.key;
    let receipt = match request.kind {
        RequestKind::SessionOperation(operation) => {
            let call = coordinator::RequestContext {
                namespace: NAMESPACE,
                target_session: request.target_session,
                operation: &operation,
            };
            return run_session_operation(coordinator, call, timeout).await.map(outcome_to_request_success);
        }
        RequestKind::EndSession { principal, options } => {
            let name = PrincipalName { namespace: NAMESPACE, principal: &principal };
            let end = |deadline| {
                coordinator.principals().revoke_principal_session(
                    name,
                    key,
                    END_SESSION_REASON,
                    options,
                    wait,
                    deadline,
                )
            };
            coordinator.run_with_in_flight_slot(timeout, end).await?
        }
        RequestKind::OidcLogout { claim, token_id } => {
            let token = LogoutToken {
                issuer: "provider".into(),
                token_id,
                session_id: matches!(claim, OidcClaim::Sid(_)).then(|| claim.value()),
                subject: matches!(claim, OidcClaim::Sub(_)).then(|| claim.value()),
            };
            let end = |deadline| coordinator.principals().apply_provider_logout(NAMESPACE, &token, deadline);
            coordinator.run_with_in_flight_slot(timeout, end).await?;
            return Ok(SuccessfulResponse::Written(Bytes::new()));
        }
        RequestKind::SetPolicy(policy, options) => {
            let set = |deadline| coordinator.policies().set_policy(NAMESPACE, &policy, options, deadline);
            coordinator.run_with_in_flight_slot(timeout, set).await?;
            return Ok(SuccessfulResponse::Written(Bytes::new()));
        }
        RequestKind::ListSessions { principal } => {
            let name = PrincipalName { namespace: NAMESPACE, principal: &principal };
            coordinator
                .run_with_in_flight_slot(timeout, |deadline| {
                    coordinator.principals().list_sessions(name, deadline)
                })
                .await?;
            return Ok(SuccessfulResponse::Listed);
        }
        RequestKind::GlobalLogout { principal, keeps_session, options } => {
            let principal_name = PrincipalName { namespace: NAMESPACE, principal: &principal };
            let end = |deadline| {
                coordinator.principals().revoke_all_sessions(
                    principal_name,
                    keeps_session.then_some(key),
                    options,
                    wait,
                    deadline,
                )
            };
            coordinator.run_with_in_flight_slot(timeout, end).await?
        }
        RequestKind::NamespaceLogout(options) => {
            let end = |deadline| {
                coordinator.policies().revoke_all_sessions_in_namespace(NAMESPACE, options, wait, deadline)
            };
            coordinator.run_with_in_flight_slot(timeout, end).await?
        }
    };
    Ok(SuccessfulResponse::Written(receipt.token))
}

/// Runs a session operation as a real node does. Tries the synchronous fast path first, and continues
/// asynchronously if the operation must wait.
async fn run_session_operation(
    coordinator: &RequestCoordinator,
    request_context: coordinator::RequestContext<'_>,
    timeout: Option<Duration>,
) -> Result<OperationOutcome, Failure> {
    let wait = match coordinator.attempt_request(request_context, ReadResult::from_record) {
        Ok(outcome) => return Ok(outcome),
        Err(AttemptError::Failed(failure)) => return Err(failure),
        Err(AttemptError::MustWait(wait)) => wait,
    };
    coordinator
        .run_with_in_flight_slot(timeout, |deadline| {
            coordinator.resume_request(request_context, wait, deadline)
        })
        .await
}

fn outcome_to_request_success(outcome: OperationOutcome) -> SuccessfulResponse {
    match outcome {
        OperationOutcome::Read(read) => SuccessfulResponse::Read(
            ObservedSessionState::Live(to_observed_content(read.session)),
            read.causal_token,
        ),
        OperationOutcome::Created(written)
        | OperationOutcome::Updated(written)
        | OperationOutcome::Touched(written)
        | OperationOutcome::Rotated(written) => SuccessfulResponse::Written(written.causal_token),
        OperationOutcome::Revoked(revoked) => {
            SuccessfulResponse::Revoked(revoked.causal_token, revoked.receipt.token)
        }
        OperationOutcome::Receipt(receipt) => SuccessfulResponse::Written(receipt.token),
    }
}

/// Decodes a causal token to its version vector.
fn decode_causal_token(token: &[u8]) -> Option<VersionVector> {
    CausalToken::decode(token).ok().map(|token| token.vector)
}

/// Converts an error from the node's `Coordinator` to the result that a client would observe.
fn failure_to_result(failure: &Failure, is_write: bool, node: NodeId) -> RequestResult {
    let rejection = match failure.reason() {
        Reason::ConsistencyNotReached => return RequestResult::AppliedButUnconfirmed { node },
        // For a read, these failures describe the session's state. For a write, they are rejections.
        Reason::SessionNotFound if !is_write => {
            return RequestResult::Read { node, observed: ObservedSessionState::Absent };
        }
        Reason::SessionRevoked if !is_write => {
            return RequestResult::Read { node, observed: ObservedSessionState::Revoked };
        }
        Reason::SessionRotated if !is_write => {
            return RequestResult::Read { node, observed: ObservedSessionState::IdRotated };
        }
        // The write may have been applied despite the error.
        Reason::TimedOut | Reason::StoreFailed | Reason::Internal if is_write => {
            return RequestResult::OutcomeUnknown;
        }
        Reason::SessionNotFound => RequestRejectionReason::NotFound,
        Reason::SessionRevoked => RequestRejectionReason::Revoked,
        Reason::SessionRotated => RequestRejectionReason::IdRotated,
        Reason::SessionAlreadyRotated => RequestRejectionReason::SessionIdAlreadyRotatedOnce,
        Reason::SessionExists => RequestRejectionReason::AlreadyExists,
        Reason::NotYet => RequestRejectionReason::ReplicaBehindCausalToken,
        Reason::InvalidField | Reason::LimitExceeded | Reason::NotAsExpected | Reason::TooManySessions => {
            RequestRejectionReason::InvalidRequest
        }
        _ => RequestRejectionReason::Unavailable,
    };
    RequestResult::Rejected(rejection)
}

/// Returns the session state that a reader would see in the encoded record `state` at `now_ms`.
pub(in crate::core_level) fn to_observed_state(state: &Bytes, now_ms: u64) -> ObservedSessionState {
    let Ok(view) = SessionView::open(state, &DecodeLimits::default()) else {
        return ObservedSessionState::MissingSomeWrites;
    };
    match view.liveness(now_ms) {
        SessionValidity::Partial => ObservedSessionState::MissingSomeWrites,
        SessionValidity::Expired => ObservedSessionState::Absent,
        SessionValidity::Revoked
            if view.revocation().is_some_and(|it| *it.reason == *POLICY_TIMEOUT_REASON) =>
        {
            ObservedSessionState::Absent
        }
        SessionValidity::Revoked => ObservedSessionState::Revoked,
        SessionValidity::Live => LiveSession::from_view(view)
            .map_or(ObservedSessionState::MissingSomeWrites, |session| {
                ObservedSessionState::Live(to_observed_content(session))
            }),
    }
}

fn to_observed_content(session: LiveSession) -> ObservedSessionContent {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let attributes = session.attributes.iter().map(|(name, value)| (name.clone(), text(&value.bytes)));
    let counter =
        session.counters.iter().find(|(name, _)| *name == COUNTER_NAME).map_or(0, |(_, value)| *value);
    let members = session.sets.iter().filter(|(name, _)| *name == SET_NAME).flat_map(|(_, members)| members);
    ObservedSessionContent {
        attributes: attributes.filter(|(name, _)| !is_filler(name)).collect(),
        counter,
        set_members: members.map(text).collect(),
        principal: session.principal().map(str::to_owned),
        login: session
            .auth
            .as_ref()
            .and_then(|auth| to_observed_login(&auth.principal, auth.level, &auth.roles, &auth.methods)),
        current_id: session.id.map(hash_to_session_id),
        absolute_deadline_ms: session.absolute_deadline_ms,
        expires_at_ms: session.expires_at_ms,
    }
}

//! Handles a client request on a node with the production `Coordinator`, and converts the outcome to a
//! `RequestResult` for the run's history.

use std::sync::Weak;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_node::coordinator::{
    self, AttemptError, CausalToken, LiveSession, OperationOutcome, PartitionLocation, PrincipalName,
    ReadResult, RequestCoordinator, RevocationWaitOptions,
};
use sojourn_node::session::{DecodeLimits, SessionValidity, SessionView, VersionVector};
use sojourn_node::status::{Failure, Reason};

use super::NAMESPACE;
use super::id::hash_to_session_id;
use super::request::{ClientRequest, RequestKind};
use crate::core_level::SimulatedWorld;
use crate::core_level::node::NodeContext;
use crate::plan::NodeId;
use crate::record::{ObservedSessionContent, ObservedSessionState, RequestRejectionReason, RequestResult};

type WeakWorld = Weak<Mutex<SimulatedWorld>>;

/// The result of a request, with its causal token.
#[derive(Clone, Debug)]
pub(super) struct NodeResponse {
    pub(super) result: RequestResult,
    pub(super) causal_token: Option<VersionVector>,
}

/// The outcome of a successful request. Each variant contains the encoded causal token.
enum SuccessfulResponse {
    Read(ObservedSessionState, Bytes),
    Written(Bytes),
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
        || !node.engine.is_caught_up()
        || !node.membership().serves_traffic(node.replica_identity.replica)
        || coordinator.locate_partition(request.target_session.partition) != PartitionLocation::Here
    {
        return None;
    }
    let is_write = request.is_write();
    let revokes = request.session_to_revoke;
    let execution = execute_request(&coordinator, request, Some(timeout));
    let (result, token) = match execution.await {
        Ok(SuccessfulResponse::Read(observed, token)) => {
            (RequestResult::Read { node: node.node_id, observed }, token)
        }
        Ok(SuccessfulResponse::Written(token)) => (RequestResult::Acknowledged { node: node.node_id }, token),
        Ok(SuccessfulResponse::Revoked(token, receipt)) => {
            if let (Some(session), Some(revocation)) = (revokes, decode_causal_token(&receipt)) {
                weak_world.upgrade()?.lock().start_polling_revocation_progress(
                    node.process_id(),
                    session,
                    revocation,
                );
            }
            (RequestResult::Acknowledged { node: node.node_id }, token)
        }
        Err(failure) => {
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
    let receipt = match request.kind {
        RequestKind::SessionOperation(operation) => {
            let call = coordinator::RequestContext {
                namespace: NAMESPACE,
                target_session: request.target_session,
                operation: &operation,
            };
            return run_session_operation(coordinator, call, timeout).await.map(outcome_to_request_success);
        }
        RequestKind::GlobalLogout { principal, options } => {
            let principal_name = PrincipalName { namespace: NAMESPACE, principal: &principal };
            let end =
                |deadline| coordinator.revoke_all_sessions(principal_name, None, options, wait, deadline);
            coordinator.run_with_in_flight_slot(timeout, end).await?
        }
        RequestKind::NamespaceLogout(options) => {
            let end =
                |deadline| coordinator.revoke_all_sessions_in_namespace(NAMESPACE, options, wait, deadline);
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
    let counter = session.counters.iter().find(|(name, _)| *name == "n").map_or(0, |(_, value)| *value);
    let members = session.sets.iter().filter(|(name, _)| *name == "s").flat_map(|(_, members)| members);
    ObservedSessionContent {
        attributes: attributes.collect(),
        counter,
        set_members: members.map(text).collect(),
        principal: session.auth.as_ref().map(|auth| auth.principal.to_string()),
        current_id: session.id.map(hash_to_session_id),
        absolute_deadline_ms: session.absolute_deadline_ms,
        expires_at_ms: session.expires_at_ms,
    }
}

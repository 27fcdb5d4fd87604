//! Decodes the requests of `SessionService`.

use sojourn_base::status::Failure;
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::Update;
use sojourn_model::session::SessionIdSecretHash;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_service::coordinator::{
    CreateSessionRequest, RevocationReceiptQuery, RevokeSessionRequest, RotateSessionRequest, SessionChanges,
    SessionOperation, TouchSessionRequest, UpdateSessionRequest,
};
use sojourn_service::service::{BatchRead, MalformedOperation, RequestSource, SessionRequest};

use super::write::{decode_changes, decode_preconditions};
use super::{decode_read_options, decode_revocation_wait_options, decode_write_options};

/// A gRPC request that has been converted from protobuf to the node's internal request types.
#[allow(clippy::large_enum_variant, reason = "it is matched at once, and a box would cost an allocation")]
pub(crate) enum DecodedRequest {
    SingleSession(SessionRequest),
    BatchRead(BatchRead),
}

/// Returns a request's RPC method and namespace, and leaves the request's namespace field empty. Moving the
/// namespace out lets the caller keep borrowing it for authorization after decoding has consumed the request.
pub(crate) fn take_method_and_namespace(call: &mut Call) -> (RequestMethod, String) {
    let (method, namespace) = match call {
        Call::Get(request) => (access_control_method_for_get(request), &mut request.namespace),
        Call::BatchGet(request) => (RequestMethod::BatchGet, &mut request.namespace),
        Call::Create(request) => (RequestMethod::Create, &mut request.namespace),
        Call::Update(request) => (RequestMethod::Update, &mut request.namespace),
        Call::Touch(request) => (RequestMethod::Touch, &mut request.namespace),
        Call::Rotate(request) => (RequestMethod::Rotate, &mut request.namespace),
        Call::Revoke(request) => (RequestMethod::Revoke, &mut request.namespace),
        Call::Receipt(request) => (RequestMethod::Receipt, &mut request.namespace),
    };
    (method, std::mem::take(namespace))
}

pub(crate) fn decode_request(call: Call, source: RequestSource) -> DecodedRequest {
    let (method, session_id, login, operation) = match call {
        Call::BatchGet(pb::BatchGetRequest { session_ids, options, .. }) => {
            return DecodedRequest::BatchRead(BatchRead {
                source,
                session_ids,
                read_options: decode_read_options(options),
            });
        }
        Call::Get(get) => (
            access_control_method_for_get(&get),
            get.session_id,
            None,
            decode_read_options(get.options).map(SessionOperation::Read),
        ),
        Call::Create(mut message) => {
            let id = std::mem::take(&mut message.adopted_session_id);
            (
                RequestMethod::Create,
                id,
                is_logged_in_after_changes(message.changes.as_ref()),
                decode_create_request(message),
            )
        }
        Call::Update(mut message) => {
            let id = std::mem::take(&mut message.session_id);
            (
                RequestMethod::Update,
                id,
                is_logged_in_after_changes(message.changes.as_ref()),
                decode_update_request(message),
            )
        }
        Call::Rotate(mut message) => {
            let id = std::mem::take(&mut message.session_id);
            (
                RequestMethod::Rotate,
                id,
                is_logged_in_after_changes(message.changes.as_ref()),
                decode_rotate_request(message),
            )
        }
        Call::Touch(pb::TouchRequest { session_id, options, idle_timeout_ms, exact_deadline, .. }) => {
            let touch = |options| {
                SessionOperation::Touch(TouchSessionRequest { idle_timeout_ms, exact_deadline, options })
            };
            (RequestMethod::Touch, session_id, None, decode_write_options(options).map(touch))
        }
        Call::Revoke(pb::RevokeRequest { session_id, reason, options, wait, .. }) => {
            let revoke = |options| {
                SessionOperation::Revoke(RevokeSessionRequest {
                    reason,
                    wait: decode_revocation_wait_options(wait),
                    options,
                })
            };
            (RequestMethod::Revoke, session_id, None, decode_write_options(options).map(revoke))
        }
        Call::Receipt(pb::ReceiptRequest { session_id, token: revocation_token, wait, .. }) => {
            let query = RevocationReceiptQuery {
                revocation_token,
                regions_to_await: decode_revocation_wait_options(wait),
            };
            (RequestMethod::Receipt, session_id, None, Ok(SessionOperation::GetRevocationReceipt(query)))
        }
    };
    // A malformed request is passed on instead of failing here, so that the service still limits, audits and
    // counts it.
    let operation =
        operation.map_err(|failure| MalformedOperation { method, failure, is_logged_in_afterward: login });
    DecodedRequest::SingleSession(SessionRequest { source, session_id, operation })
}

/// Returns the RPC method whose access rules apply to a `Get` request. That is `Touch` if the read also
/// extends the session's idle timeout, which is a write, and `Get` otherwise.
fn access_control_method_for_get(get: &pb::GetRequest) -> RequestMethod {
    if get.options.as_ref().is_some_and(|options| options.touch) {
        RequestMethod::Touch
    } else {
        RequestMethod::Get
    }
}

/// Returns `Some(true)` if `changes` log a user in to the session, `Some(false)` if they log the user out,
/// and `None` if they leave the login unchanged.
fn is_logged_in_after_changes(changes: Option<&pb::Changes>) -> Option<bool> {
    Some(!changes?.set_auth.as_ref()?.principal.is_empty())
}

fn decode_create_request(message: pb::CreateRequest) -> Result<SessionOperation, Failure> {
    Ok(SessionOperation::Create(CreateSessionRequest {
        idle_timeout_ms: message.idle_timeout_ms,
        absolute_timeout_ms: message.absolute_timeout_ms,
        clamp_timeouts: message.clamp_timeouts,
        open_ended: message.open_ended,
        changes: decode_changes(&message.changes.unwrap_or_default())?,
        is_new_id: false,
        options: decode_write_options(message.options)?,
    }))
}

fn decode_update_request(message: pb::UpdateRequest) -> Result<SessionOperation, Failure> {
    let pb::UpdateRequest { touch, idle_timeout_ms, exact_deadline, .. } = message;
    let requested = message.changes.unwrap_or_default();
    if !touch && idle_timeout_ms.is_none() && requested == pb::Changes::default() {
        return Err(Failure::invalid_field("changes", "non-empty unless touch is true"));
    }
    let SessionChanges { changes, device } = decode_changes(&requested)?;
    let expected = decode_preconditions(&message.expected_here)?;
    let update = Update { changes, touch, idle_timeout_ms, exact_deadline, expected };
    let mut request = UpdateSessionRequest::new(update, decode_write_options(message.options)?);
    request.device_name = device;
    request.return_session = message.return_session;
    Ok(SessionOperation::Update(request))
}

fn decode_rotate_request(message: pb::RotateRequest) -> Result<SessionOperation, Failure> {
    Ok(SessionOperation::Rotate(RotateSessionRequest {
        options: decode_write_options(message.options)?,
        // A placeholder: the service derives the new ID on the node that stores the session.
        new_id: SessionIdSecretHash::FOR_UNROTATED_ID,
        grace_ms: message.grace_ms.map(u64::from),
        changes: decode_changes(&message.changes.unwrap_or_default())?,
        touch: message.touch,
        return_session: message.return_session,
        revoke_if_old_id_presented: message.end_if_replaced,
    }))
}

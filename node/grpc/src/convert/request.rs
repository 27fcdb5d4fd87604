//! Decodes the requests of `SessionService`.

use sojourn_base::status::Failure;
use sojourn_base::telemetry::Method;
use sojourn_model::command::Update;
use sojourn_model::session::SecretHash;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_service::coordinator::{
    CreateSession, Operation, ReceiptQuery, RevokeSession, RotateSession, SessionChanges, TouchSession,
    UpdateSession,
};
use sojourn_service::service::{BatchRead, Malformed, Origin, Request};

use super::write::{changes, expectations};
use super::{read_options, receipt_wait, write_options};

/// A gRPC request that has been converted to the request service's types.
#[allow(clippy::large_enum_variant, reason = "it is matched at once, and a box would cost an allocation")]
pub(crate) enum Decoded {
    Session(Request),
    Batch(BatchRead),
}

/// Returns a request's method and namespace. The namespace is moved out of the message, so that the permit
/// can borrow it while the message is consumed.
pub(crate) fn take_scope(call: &mut Call) -> (Method, String) {
    let (method, namespace) = match call {
        Call::Get(request) => (read_method(request), &mut request.namespace),
        Call::BatchGet(request) => (Method::BatchGet, &mut request.namespace),
        Call::Create(request) => (Method::Create, &mut request.namespace),
        Call::Update(request) => (Method::Update, &mut request.namespace),
        Call::Touch(request) => (Method::Touch, &mut request.namespace),
        Call::Rotate(request) => (Method::Rotate, &mut request.namespace),
        Call::Revoke(request) => (Method::Revoke, &mut request.namespace),
        Call::Receipt(request) => (Method::Receipt, &mut request.namespace),
    };
    (method, std::mem::take(namespace))
}

pub(crate) fn request(call: Call, origin: Origin) -> Decoded {
    let (method, session_id, login, operation) = match call {
        Call::BatchGet(pb::BatchGetRequest { session_ids, options, .. }) => {
            return Decoded::Batch(BatchRead { origin, session_ids, options: read_options(options) });
        }
        Call::Get(get) => {
            (read_method(&get), get.session_id, None, read_options(get.options).map(Operation::Read))
        }
        Call::Create(mut message) => {
            let id = std::mem::take(&mut message.adopted_session_id);
            (Method::Create, id, login(message.changes.as_ref()), create(message))
        }
        Call::Update(mut message) => {
            let id = std::mem::take(&mut message.session_id);
            (Method::Update, id, login(message.changes.as_ref()), update(message))
        }
        Call::Rotate(mut message) => {
            let id = std::mem::take(&mut message.session_id);
            (Method::Rotate, id, login(message.changes.as_ref()), rotate(message))
        }
        Call::Touch(pb::TouchRequest { session_id, options, idle_timeout_ms, exact_deadline, .. }) => {
            let touch = |options| Operation::Touch(TouchSession { idle_timeout_ms, exact_deadline, options });
            (Method::Touch, session_id, None, write_options(options).map(touch))
        }
        Call::Revoke(pb::RevokeRequest { session_id, reason, options, wait, .. }) => {
            let revoke =
                |options| Operation::Revoke(RevokeSession { reason, wait: receipt_wait(wait), options });
            (Method::Revoke, session_id, None, write_options(options).map(revoke))
        }
        Call::Receipt(pb::ReceiptRequest { session_id, token, wait, .. }) => {
            let query = ReceiptQuery { token, wait: receipt_wait(wait) };
            (Method::Receipt, session_id, None, Ok(Operation::Receipt(query)))
        }
    };
    // A malformed request is passed on instead of failing here, so that the service still limits, audits and
    // counts it.
    let operation = operation.map_err(|failure| Malformed { method, failure, login });
    Decoded::Session(Request { origin, session_id, operation })
}

/// Returns the method under which a read is authorized. A read that also touches the session is a write, so
/// it needs the same grant as `Touch`.
fn read_method(get: &pb::GetRequest) -> Method {
    if get.options.as_ref().is_some_and(|options| options.touch) { Method::Touch } else { Method::Get }
}

/// Returns `Some(true)` if the changes log a principal in, `Some(false)` if they log it out, and `None` if
/// they leave the login unchanged.
fn login(changes: Option<&pb::Changes>) -> Option<bool> {
    Some(!changes?.set_auth.as_ref()?.principal.is_empty())
}

fn create(message: pb::CreateRequest) -> Result<Operation, Failure> {
    Ok(Operation::Create(CreateSession {
        idle_timeout_ms: message.idle_timeout_ms,
        absolute_timeout_ms: message.absolute_timeout_ms,
        clamp_timeouts: message.clamp_timeouts,
        open_ended: message.open_ended,
        changes: changes(&message.changes.unwrap_or_default())?,
        is_new_id: false,
        options: write_options(message.options)?,
    }))
}

fn update(message: pb::UpdateRequest) -> Result<Operation, Failure> {
    let pb::UpdateRequest { touch, idle_timeout_ms, exact_deadline, .. } = message;
    let asked = message.changes.unwrap_or_default();
    if !touch && idle_timeout_ms.is_none() && asked == pb::Changes::default() {
        return Err(Failure::field("changes", "non-empty unless touch is true"));
    }
    let SessionChanges { changes, device } = changes(&asked)?;
    let expected = expectations(&message.expected_here)?;
    let update = Update { changes, touch, idle_timeout_ms, exact_deadline, expected };
    let mut request = UpdateSession::new(update, write_options(message.options)?);
    request.device = device;
    request.return_session = message.return_session;
    Ok(Operation::Update(request))
}

fn rotate(message: pb::RotateRequest) -> Result<Operation, Failure> {
    Ok(Operation::Rotate(RotateSession {
        options: write_options(message.options)?,
        // A placeholder: the service derives the new ID on the node that stores the session.
        new_id: SecretHash::FIRST,
        grace_ms: message.grace_ms.map(u64::from),
        changes: changes(&message.changes.unwrap_or_default())?,
        touch: message.touch,
        return_session: message.return_session,
        end_if_replaced: message.end_if_replaced,
    }))
}

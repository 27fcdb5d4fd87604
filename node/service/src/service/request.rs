//! Requests about one session and their responses, independent of any protocol.

use sojourn_base::status::Failure;
use sojourn_base::telemetry::Method;
use sojourn_model::command::Changes;
use sojourn_model::session::Key;

use crate::coordinator::{Operation, Outcome, ReadAnswer};

/// Who sent a request to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A client. The request may be forwarded.
    Client,
    /// Another node, which has authorized the client. The request is never forwarded again.
    Peer,
}

/// A request about one session. Its namespace is that of its [`Permit`](super::Permit).
pub struct Request {
    pub origin: Origin,
    /// The ID that the client presents. For a creation it is the ID to adopt, or empty to have one generated.
    pub session_id: String,
    pub operation: Result<Operation, Malformed>,
}

/// An operation that the front end could not decode. It is limited, audited and counted like any other, and then fails.
pub struct Malformed {
    pub method: Method,
    pub failure: Failure,
    /// As [`Request::login`].
    pub login: Option<bool>,
}

/// The result of a [`Request`]. `R` is the form that the front end gave to a read.
pub struct Response<R = ReadAnswer> {
    pub outcome: Outcome<R>,
    /// The session's key. A forwarded response has it only together with the session.
    pub key: Key,
    /// The node that served the request.
    pub replica_id: u32,
    /// The ID that a creation or a rotation has issued; otherwise empty.
    pub session_id: String,
}

impl Request {
    /// A well-formed request from a client.
    pub fn new(session_id: String, operation: Operation) -> Self {
        Self { origin: Origin::Client, session_id, operation: Ok(operation) }
    }

    pub(crate) fn method(&self) -> Method {
        match &self.operation {
            Ok(Operation::Read(options)) if options.touch => Method::Touch,
            Ok(Operation::Read(_)) => Method::Get,
            Ok(Operation::Create(_)) => Method::Create,
            Ok(Operation::Update(_)) => Method::Update,
            Ok(Operation::Touch(_)) => Method::Touch,
            Ok(Operation::Rotate(_)) => Method::Rotate,
            Ok(Operation::Revoke(_)) => Method::Revoke,
            Ok(Operation::Receipt(_)) => Method::Receipt,
            Err(malformed) => malformed.method,
        }
    }

    /// Whether the request logs a principal in (`true`) or out (`false`); `None` if it leaves the login as it is.
    pub(super) fn login(&self) -> Option<bool> {
        let login = |changes: &Changes| changes.set_auth.as_ref().map(|auth| !auth.principal.is_empty());
        match &self.operation {
            Ok(Operation::Create(create)) => login(&create.changes.changes),
            Ok(Operation::Update(update)) => login(&update.update().changes),
            Ok(Operation::Rotate(rotate)) => login(&rotate.changes.changes),
            Ok(_) => None,
            Err(malformed) => malformed.login,
        }
    }
}

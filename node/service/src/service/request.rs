//! Protocol-independent requests and responses for a single session.

use sojourn_base::status::Failure;
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::Changes;
use sojourn_model::session::Key;

use super::IdOptions;
use crate::coordinator::{OperationOutcome, ReadResult, SessionOperation};

/// Whether a request came directly from a client or was forwarded by a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestSource {
    /// The request came directly from a client. This node may forward it to a node that stores the session.
    Client,
    /// Another node forwarded the request after authorizing the client. It is never forwarded again.
    Peer,
}

/// A request for a single session. The namespace comes from the request's [`RequestPermit`](super::RequestPermit).
pub struct SessionRequest {
    /// Whether the request came from a client or from another node.
    pub source: RequestSource,
    /// The session ID that the client presents. In a create request, it is the ID that the new session must
    /// use, or empty to generate one.
    pub session_id: String,
    /// The operation to run, or why it could not be decoded.
    pub operation: Result<SessionOperation, MalformedOperation>,
}

/// A client request that could not be decoded. It is still rate-limited, audited and counted in the metrics
/// before it fails.
pub struct MalformedOperation {
    /// The method that was called.
    pub method: RequestMethod,
    /// The error to return to the client.
    pub failure: Failure,
    /// `Some(true)` if the request is a login, `Some(false)` if it is a logout, and `None` if it is neither.
    pub is_logged_in_afterward: Option<bool>,
}

/// The result of a [`SessionRequest`]. `R` is the type into which the front end encodes the session that a
/// read returns.
pub struct SessionResponse<R = ReadResult> {
    /// The result of the operation.
    pub outcome: OperationOutcome<R>,
    /// The key of the session's record, a hash of the namespace and session ID. All zeros if the request was
    /// forwarded and the other node's response did not include the session.
    pub session_key: Key,
    /// The replica ID of the node that served the request.
    pub replica_id: u32,
    /// The session ID that a create or rotate request issued. Empty for other requests.
    pub new_session_id: String,
}

impl SessionRequest {
    /// Creates a request that comes directly from a client, with a successfully decoded operation.
    pub fn new(session_id: String, operation: SessionOperation) -> Self {
        Self { source: RequestSource::Client, session_id, operation: Ok(operation) }
    }

    pub(crate) fn method(&self) -> RequestMethod {
        match &self.operation {
            Ok(SessionOperation::Read(options)) if options.touch_session => RequestMethod::Touch,
            Ok(SessionOperation::Read(_)) => RequestMethod::Get,
            Ok(SessionOperation::Create(_)) => RequestMethod::Create,
            Ok(SessionOperation::Update(_)) => RequestMethod::Update,
            Ok(SessionOperation::Touch(_)) => RequestMethod::Touch,
            Ok(SessionOperation::Rotate(_)) => RequestMethod::Rotate,
            Ok(SessionOperation::Revoke(_)) => RequestMethod::Revoke,
            Ok(SessionOperation::GetRevocationReceipt(_)) => RequestMethod::Receipt,
            Err(malformed) => malformed.method,
        }
    }

    /// Returns whether the request makes an existing session anonymous, without giving it a level or roles.
    pub(super) fn only_removes_login(&self) -> bool {
        let changes = match &self.operation {
            Ok(SessionOperation::Update(update)) => &update.requested_update().changes,
            Ok(SessionOperation::Rotate(rotate)) => &rotate.changes.changes,
            _ => return false,
        };
        let auth = changes.set_auth.as_ref();
        auth.is_some_and(|auth| auth.principal.is_empty() && auth.level == 0 && auth.roles.is_empty())
    }

    /// Returns `Some(true)` if the request is a login, `Some(false)` if it is a logout, and `None` if it is
    /// neither.
    pub(super) fn is_logged_in_afterward(&self) -> Option<bool> {
        let login = |changes: &Changes| changes.set_auth.as_ref().map(|auth| !auth.principal.is_empty());
        match &self.operation {
            Ok(SessionOperation::Create(create)) => login(&create.changes.changes),
            Ok(SessionOperation::Update(update)) => login(&update.requested_update().changes),
            Ok(SessionOperation::Rotate(rotate)) => login(&rotate.changes.changes),
            Ok(_) => None,
            Err(malformed) => malformed.is_logged_in_afterward,
        }
    }
}

/// The parts of a request that stay the same while it is routed.
#[derive(Clone, Copy)]
pub(super) struct RoutedRequest<'a> {
    pub(super) namespace: &'a str,
    pub(super) session_id: &'a str,
    pub(super) source: RequestSource,
    pub(super) id_options: &'a IdOptions,
}

//! Decides which requests are audited, and writes their audit log entries.

use std::time::Duration;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::RequestMethod;

use super::permit::session_method;
use super::{RequestPermit, SessionRequest, SessionRequestService, SessionResponse};
use crate::audit::AuditEntry;
use crate::coordinator::Deadline;

/// Returns whether a request is written to the audit log. Creations, rotations and revocations always are. An
/// update is audited only if it is a login or a logout.
pub(super) fn is_audited(request: &SessionRequest) -> bool {
    match request.method() {
        RequestMethod::Create | RequestMethod::Rotate | RequestMethod::Revoke => true,
        RequestMethod::Update => request.is_logged_in_afterward().is_some(),
        RequestMethod::Get | RequestMethod::BatchGet | RequestMethod::Touch | RequestMethod::Receipt => false,
    }
}

impl SessionRequestService {
    /// Runs a request that does not address a single session, such as a policy change or a logout of all of a
    /// user's sessions. The request has a deadline, counts against the limits on concurrent requests, and is
    /// audited if its method requires it.
    pub async fn run_with_admission_and_audit<T, Work: Future<Output = Result<T, Failure>>>(
        &self,
        permit: &RequestPermit<'_>,
        timeout: Option<Duration>,
        work: impl FnOnce(Deadline) -> Work,
    ) -> Result<T, Failure> {
        let _in_flight = permit.caller().acquire_concurrent_request_permit(permit.priority())?;
        Self::run_audited(permit, self.coordinator.run_through_read_stall(permit.priority(), timeout, work))
            .await
    }

    /// Runs `open`, which starts a change feed or export stream, and audits the outcome if the method
    /// requires it. Streams have their own limits, so they get no in-flight slot and no deadline.
    pub async fn open_response_stream_with_audit<T>(
        &self,
        permit: &RequestPermit<'_>,
        open: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let opened = async {
            self.coordinator.check_ready()?;
            open.await
        };
        Self::run_audited(permit, opened).await
    }

    /// Runs a request, and records its outcome in the audit log if its method is audited.
    pub async fn run_audited<T>(
        permit: &RequestPermit<'_>,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let entry = permit.caller().begin_audit(permit.method_name(), permit.namespace())?;
        let result = work.await;
        permit.caller().finish_audit_of_change(entry, permit.changed_values(), failure_reason(&result));
        result
    }

    /// Starts the audit log entry for a single-session request, or returns `None` if the request is not
    /// audited. The entry is named after the operation on the session, not after the gRPC method that the
    /// client called. For example, an access token refresh rotates the session ID, so it is logged as
    /// `Rotate`.
    pub(super) fn begin_audit_log_entry(
        permit: &RequestPermit<'_>,
        request: &SessionRequest,
    ) -> Result<Option<AuditEntry>, Failure> {
        if !is_audited(request) {
            return Ok(None);
        }
        let method = session_method(request.method()).name;
        let entry =
            permit.caller().begin_audit_of(method, permit.namespace(), request.only_removes_login())?;
        Ok(entry.map(|entry| AuditEntry { login: request.is_logged_in_afterward() == Some(true), ..entry }))
    }

    pub(super) fn finish_audit_log_entry(
        &self,
        permit: &RequestPermit<'_>,
        entry: AuditEntry,
        request: &SessionRequest,
        response: &Result<SessionResponse, Failure>,
    ) {
        let id = match (request.method(), response) {
            (RequestMethod::Create, Ok(created)) => &created.new_session_id,
            (RequestMethod::Create, Err(_)) => "",
            _ => &request.session_id,
        };
        let target = self.locate_session(permit.namespace(), id);
        let session = target.map(|target| format!("{:032x}", u128::from_be_bytes(target.key.0)));
        let entry = AuditEntry { session: session.unwrap_or_default(), ..entry };
        permit.caller().finish_audit(Some(entry), failure_reason(response));
    }
}

pub(super) fn failure_reason<T>(result: &Result<T, Failure>) -> Option<&'static str> {
    result.as_ref().err().map(|failure| failure.reason().as_str())
}

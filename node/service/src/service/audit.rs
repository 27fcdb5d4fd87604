//! Decides which requests are audited, and writes their audit log entries.

use std::time::Duration;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::Method;

use super::guard::method_grant;
use super::{Permit, Request, Response, Service};
use crate::audit::Entry;
use crate::coordinator::Deadline;

/// Returns whether a request goes into the audit log. An update does so only if it is a login or a logout.
pub(super) fn is_audited(request: &Request) -> bool {
    match request.method() {
        Method::Create | Method::Rotate | Method::Revoke => true,
        Method::Update => request.login().is_some(),
        Method::Get | Method::BatchGet | Method::Touch | Method::Receipt => false,
    }
}

impl Service {
    /// Runs a request that is not about a single session, with an in-flight slot and a deadline. The request
    /// is audited if its method requires that.
    pub async fn execute<T, Work: Future<Output = Result<T, Failure>>>(
        &self,
        permit: &Permit<'_>,
        timeout: Option<Duration>,
        work: impl FnOnce(Deadline) -> Work,
    ) -> Result<T, Failure> {
        let _in_flight = permit.caller().enter()?;
        Self::audited(permit, self.coordinator.admitted(timeout, work)).await
    }

    /// Opens a change feed or an export, with auditing. Streams have their own limits, so they get no
    /// in-flight slot and no deadline.
    pub async fn execute_transfer<T>(
        &self,
        permit: &Permit<'_>,
        open: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let opened = async {
            self.coordinator.refuse_if_unready()?;
            open.await
        };
        Self::audited(permit, opened).await
    }

    pub async fn audited<T>(
        permit: &Permit<'_>,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let entry = permit.caller().begin(permit.method(), permit.namespace())?;
        let result = work.await;
        permit.caller().ended(entry, reason_of(&result));
        result
    }

    /// Starts the audit entry for a single-session request, if it needs one. The entry names the operation
    /// rather than the permit's method, so a token refresh is logged as a rotation.
    pub(super) fn begin_audit(permit: &Permit<'_>, request: &Request) -> Result<Option<Entry>, Failure> {
        if !is_audited(request) {
            return Ok(None);
        }
        let entry = permit.caller().begin(method_grant(request.method()).0, permit.namespace())?;
        Ok(entry.map(|entry| Entry { login: request.login() == Some(true), ..entry }))
    }

    pub(super) fn end_audit(
        &self,
        permit: &Permit<'_>,
        entry: Entry,
        request: &Request,
        response: &Result<Response, Failure>,
    ) {
        let id = match (request.method(), response) {
            (Method::Create, Ok(created)) => &created.session_id,
            (Method::Create, Err(_)) => "",
            _ => &request.session_id,
        };
        let target = self.target(permit.namespace(), id);
        let session = target.map(|target| format!("{:032x}", u128::from_be_bytes(target.key.0)));
        let entry = Entry { session: session.unwrap_or_default(), ..entry };
        permit.caller().ended(Some(entry), reason_of(response));
    }
}

fn reason_of<T>(result: &Result<T, Failure>) -> Option<&'static str> {
    result.as_ref().err().map(|failure| failure.reason().as_str())
}

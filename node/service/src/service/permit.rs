//! Authorizes and rate-limits requests. Every entry point of the service takes a [`RequestPermit`], and only this
//! module can create one, so a front end cannot skip either check.

use std::borrow::Cow;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::RequestMethod;

use super::SessionRequestService;
use crate::access::{Caller, Role, role_for_method};
use crate::coordinator::RequestPriority;

/// Proof that a request in one namespace has passed its client's access control check and rate limit.
pub struct RequestPermit<'a> {
    caller: Cow<'a, Caller>,
    method_name: &'static str,
    namespace: Cow<'a, str>,
    /// The role that was checked when the permit was created, or `None` if the method requires no role.
    checked_role: Option<Role>,
}

impl<'a> RequestPermit<'a> {
    /// Authorizes a request and counts it against the client's rate limit. `method_name` is the request's
    /// name in the audit log.
    ///
    /// # Errors
    /// The client lacks the role in this namespace, or has exceeded its rate limit.
    pub fn acquire(
        caller: &'a Caller,
        method_name: &'static str,
        role: Role,
        namespace: &'a str,
    ) -> Result<Self, Failure> {
        caller.check_role_and_rate_limit(method_name, role, namespace)?;
        Ok(Self {
            caller: Cow::Borrowed(caller),
            method_name,
            namespace: Cow::Borrowed(namespace),
            checked_role: Some(role),
        })
    }

    /// Creates a permit for a request that needs no namespace or role. Only the rate limit is checked. The
    /// permit does not authorize any operation that needs a role.
    pub fn with_rate_limit_check_only(
        caller: &'a Caller,
        method_name: &'static str,
    ) -> Result<Self, Failure> {
        caller.check_rate_limit()?;
        Ok(Self {
            caller: Cow::Borrowed(caller),
            method_name,
            namespace: Cow::Borrowed(""),
            checked_role: None,
        })
    }

    /// Waits until the client loses the role that this permit was issued for, and returns the error with
    /// which to close the client's stream. Never returns for a permit without a role.
    pub async fn wait_until_role_revoked(self) -> Failure {
        match self.checked_role {
            Some(role) => self.caller.wait_until_denied(self.method_name, role, &self.namespace).await,
            None => std::future::pending().await,
        }
    }

    /// Copies the borrowed caller and namespace, so that this proof of authorization can outlive the buffer
    /// that the request arrived in.
    #[must_use]
    pub fn into_owned(self) -> RequestPermit<'static> {
        let caller = Cow::Owned(self.caller.into_owned());
        let namespace = Cow::Owned(self.namespace.into_owned());
        RequestPermit { caller, method_name: self.method_name, namespace, checked_role: self.checked_role }
    }

    /// Checks that the client has `role` in the permit's namespace. The service calls this before each
    /// operation, so a permit for one role never authorizes an operation that needs another.
    ///
    /// # Errors
    /// The client lacks the role in this namespace.
    pub fn require_role(&self, role: Role) -> Result<(), Failure> {
        if Some(role) == self.checked_role {
            return Ok(());
        }
        self.caller.require_role(self.method_name, role, &self.namespace)
    }

    /// Returns the client that sent the request.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) fn method_name(&self) -> &'static str {
        self.method_name
    }

    pub(super) fn priority(&self) -> RequestPriority {
        RequestPriority::of_method(self.method_name)
    }

    /// Returns the only namespace that the request may access.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }
}

impl SessionRequestService {
    /// Authorizes and rate-limits a session request. A rejection is counted in the request metrics.
    pub fn acquire_permit<'a>(
        &self,
        caller: &'a Caller,
        method: RequestMethod,
        namespace: &'a str,
    ) -> Result<RequestPermit<'a>, Failure> {
        let (path, role) = method_path_and_role(method);
        RequestPermit::acquire(caller, path, role, namespace)
            .map_err(|failure| self.record_rejection(method, failure))
    }
}

/// Returns the role that the gRPC method at `path` requires. Call it in a `const` context, so that a method
/// that requires no role causes a compile error instead of a panic.
#[allow(clippy::panic, reason = "only the compiler runs it")]
pub const fn required_role(path: &str) -> Role {
    match role_for_method(path) {
        Some(role) => role,
        None => panic!("the method does not have its own role"),
    }
}

/// Returns a method's gRPC path and the role that it requires.
pub(super) fn method_path_and_role(method: RequestMethod) -> (&'static str, Role) {
    macro_rules! grant {
        ($name:literal) => {{
            const PATH: &str = concat!("/sojourn.session.v1.SessionService/", $name);
            (PATH, const { required_role(PATH) })
        }};
    }
    match method {
        RequestMethod::BatchGet => grant!("BatchGet"),
        RequestMethod::Create => grant!("Create"),
        RequestMethod::Get => grant!("Get"),
        RequestMethod::Receipt => grant!("Receipt"),
        RequestMethod::Revoke => grant!("Revoke"),
        RequestMethod::Rotate => grant!("Rotate"),
        RequestMethod::Touch => grant!("Touch"),
        RequestMethod::Update => grant!("Update"),
    }
}

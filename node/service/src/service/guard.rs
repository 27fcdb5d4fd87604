//! Admits requests. Every entry point of the service takes a [`Permit`], and only this module creates one, so a front
//! end cannot skip authorization or the rate limit.

use std::borrow::Cow;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::Method;

use super::Service;
use crate::access::{Caller, Role, role_of};

/// Proof that one request in one namespace has passed the grants and the rate limit of its caller.
pub struct Permit<'a> {
    caller: Cow<'a, Caller>,
    method: &'static str,
    namespace: Cow<'a, str>,
    /// `None` for a method that any client with a grant may call.
    role: Option<Role>,
}

impl<'a> Permit<'a> {
    /// Admits a request and counts it against the caller's rate limit. `method` names it in the audit log.
    ///
    /// # Errors
    /// The caller lacks the role in this namespace, or exceeds its rate limit.
    pub fn request(
        caller: &'a Caller,
        method: &'static str,
        role: Role,
        namespace: &'a str,
    ) -> Result<Self, Failure> {
        caller.admit(method, role, namespace)?;
        Ok(Self {
            caller: Cow::Borrowed(caller),
            method,
            namespace: Cow::Borrowed(namespace),
            role: Some(role),
        })
    }

    /// Admits a request that names no namespace and needs no role. The permit opens no operation that needs one.
    pub fn without_role(caller: &'a Caller, method: &'static str) -> Result<Self, Failure> {
        caller.throttle()?;
        Ok(Self { caller: Cow::Borrowed(caller), method, namespace: Cow::Borrowed(""), role: None })
    }

    /// Completes with the denial once the grant behind this permit is removed. Streams end then.
    pub async fn revoked(self) -> Failure {
        match self.role {
            Some(role) => self.caller.until_denied(self.method, role, &self.namespace).await,
            None => std::future::pending().await,
        }
    }

    /// The same permit for a request that outlives the buffer that it arrived in.
    #[must_use]
    pub fn into_owned(self) -> Permit<'static> {
        let caller = Cow::Owned(self.caller.into_owned());
        let namespace = Cow::Owned(self.namespace.into_owned());
        Permit { caller, method: self.method, namespace, role: self.role }
    }

    /// Checks a role that the request turns out to need. The service calls this before each operation, so a permit for
    /// one role never opens an operation of another.
    ///
    /// # Errors
    /// The caller lacks the role in this namespace.
    pub fn require(&self, role: Role) -> Result<(), Failure> {
        if Some(role) == self.role {
            return Ok(());
        }
        self.caller.require(self.method, role, &self.namespace)
    }

    /// Who sent the request.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) fn method(&self) -> &'static str {
        self.method
    }

    /// The only namespace that the request may touch.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }
}

impl Service {
    /// Admits a request about sessions. A rejection is counted in the request metrics.
    pub fn permit<'a>(
        &self,
        caller: &'a Caller,
        method: Method,
        namespace: &'a str,
    ) -> Result<Permit<'a>, Failure> {
        let (path, role) = method_grant(method);
        Permit::request(caller, path, role, namespace).map_err(|failure| self.rejected(method, failure))
    }
}

/// The role of a method that is about one namespace. In a constant, a method without one does not compile.
#[allow(clippy::panic, reason = "only the compiler runs it")]
pub const fn required_role(path: &str) -> Role {
    match role_of(path) {
        Some(role) => role,
        None => panic!("the method does not have its own role"),
    }
}

/// A method's path in the table of roles, and its role.
pub(super) fn method_grant(method: Method) -> (&'static str, Role) {
    macro_rules! grant {
        ($name:literal) => {{
            const PATH: &str = concat!("/sojourn.session.v1.SessionService/", $name);
            (PATH, const { required_role(PATH) })
        }};
    }
    match method {
        Method::BatchGet => grant!("BatchGet"),
        Method::Create => grant!("Create"),
        Method::Get => grant!("Get"),
        Method::Receipt => grant!("Receipt"),
        Method::Revoke => grant!("Revoke"),
        Method::Rotate => grant!("Rotate"),
        Method::Touch => grant!("Touch"),
        Method::Update => grant!("Update"),
    }
}

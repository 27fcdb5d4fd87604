//! Authorizes and rate-limits requests. Every entry point of the service takes a [`RequestPermit`], and only this
//! module can create one, so a front end cannot skip either check.
//!
//! A permit is issued for a method, which declares a role and a priority. Logouts have priority, so they are
//! still admitted when other requests have exhausted a limit. Methods are declared in `access/methods.rs`, in
//! `service/tokens/http_operations.rs`, and in the Redis front end's command table.
//!
//! Only other nodes and `AccessControl::internal_caller` are exempt from grants. If access control is
//! enabled, any other request without an identity is denied a permit.

use std::borrow::Cow;
use std::sync::OnceLock;
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use sojourn_base::status::Failure;
use sojourn_base::telemetry::RequestMethod;

use super::SessionRequestService;
use crate::access::methods::grpc_priority;
use crate::access::{Caller, Method, Role};
use crate::admission::Lane;
use crate::audit::record::ChangedValues;
use crate::coordinator::RequestPriority;

/// Proof that a request in one namespace has passed its client's access control check and rate limit.
pub struct RequestPermit<'a> {
    caller: Cow<'a, Caller>,
    method_name: &'static str,
    namespace: Cow<'a, str>,
    /// The role that was checked when the permit was created, or `None` if the method requires no role.
    checked_role: Option<Role>,
    priority: RequestPriority,
    changed_values: OnceLock<ChangedValues>,
}

impl<'a> RequestPermit<'a> {
    /// Authorizes a request and counts it against the client's rate limit. `method_name` is the request's
    /// name in the audit log. If it is the path of a gRPC method, the request has that method's priority.
    ///
    /// # Errors
    /// The client lacks the role in this namespace, or has exceeded its rate limit.
    pub fn acquire(
        caller: &'a Caller,
        method_name: &'static str,
        role: Role,
        namespace: &'a str,
    ) -> Result<Self, Failure> {
        let method = Method { name: method_name, role, priority: grpc_priority(method_name) };
        Self::for_method(caller, method, namespace)
    }

    /// Unstable. Like [`Self::acquire`], with the role and priority that `method` declares.
    #[doc(hidden)]
    pub fn for_method(caller: &'a Caller, method: Method, namespace: &'a str) -> Result<Self, Failure> {
        let Method { name: method_name, role, priority } = method;
        caller.check_role_and_rate_limit_with_priority(method_name, role, priority, namespace)?;
        Ok(Self {
            caller: Cow::Borrowed(caller),
            method_name,
            namespace: Cow::Borrowed(namespace),
            checked_role: Some(role),
            priority,
            changed_values: OnceLock::new(),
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
            priority: RequestPriority::Normal,
            changed_values: OnceLock::new(),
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
        RequestPermit {
            caller,
            method_name: self.method_name,
            namespace,
            checked_role: self.checked_role,
            priority: self.priority,
            changed_values: self.changed_values,
        }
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

    /// Unstable. Adds the values of a settings change to the request's audit log line. Only the first call counts.
    #[doc(hidden)]
    pub fn audit_values(&self, values: ChangedValues) {
        self.changed_values.get_or_init(|| values);
    }

    pub(super) fn changed_values(&self) -> Option<ChangedValues> {
        self.changed_values.get().cloned()
    }

    pub(super) fn method_name(&self) -> &'static str {
        self.method_name
    }

    /// Unstable. Returns whether the request only ends sessions.
    #[doc(hidden)]
    #[must_use]
    pub fn is_logout(&self) -> bool {
        self.priority == RequestPriority::Logout
    }

    /// Unstable. Returns a permit for continuing the same request after its response.
    #[doc(hidden)]
    #[must_use]
    pub fn for_continuation(&self) -> RequestPermit<'static> {
        let caller = Cow::Borrowed(self.caller());
        RequestPermit {
            caller,
            namespace: Cow::Borrowed(self.namespace()),
            changed_values: OnceLock::new(),
            ..*self
        }
        .into_owned()
    }

    pub(super) fn priority(&self) -> RequestPriority {
        self.priority
    }

    /// Returns the only namespace that the request may access.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }
}

/// Wraps the response stream `messages` so that it ends with a `NOT_GRANTED` error as soon as the client
/// loses the access right that `permit` was issued for.
pub(super) fn end_stream_when_grant_removed<T>(
    messages: impl Stream<Item = Result<T, Failure>>,
    permit: RequestPermit<'static>,
) -> impl Stream<Item = Result<T, Failure>> {
    stream::try_unfold(
        (Box::pin(messages), Box::pin(permit.wait_until_role_revoked())),
        |(mut messages, mut revoked)| async {
            // `biased` checks for the removal first, so a message that is already available cannot follow it.
            let message = tokio::select! {
                biased;
                denial = &mut revoked => return Err(denial),
                message = messages.next() => message.transpose()?,
            };
            Ok(message.map(|message| (message, (messages, revoked))))
        },
    )
}

impl SessionRequestService {
    /// Unstable. Waits at the admission gate. A front end calls this before it decodes a request.
    #[doc(hidden)]
    pub async fn wait_for_turn(&self, lane: Lane, timeout: Option<Duration>) -> Result<(), Failure> {
        self.coordinator.gate.enter(lane, timeout).await.inspect_err(|failure| self.count_rejection(failure))
    }

    /// Like [`Self::acquire_permit`], for a method that has no latency histogram.
    pub(super) fn acquire_permit_for<'a>(
        &self,
        caller: &'a Caller,
        method: Method,
        namespace: &'a str,
    ) -> Result<RequestPermit<'a>, Failure> {
        RequestPermit::for_method(caller, method, namespace)
            .inspect_err(|failure| self.count_rejection(failure))
    }

    /// Authorizes and rate-limits a session request. A rejection is counted in the request metrics.
    pub fn acquire_permit<'a>(
        &self,
        caller: &'a Caller,
        method: RequestMethod,
        namespace: &'a str,
    ) -> Result<RequestPermit<'a>, Failure> {
        RequestPermit::for_method(caller, session_method(method), namespace)
            .map_err(|failure| self.record_rejection(method, failure))
    }
}

/// Returns the gRPC method for a kind of session request.
pub(super) fn session_method(method: RequestMethod) -> Method {
    macro_rules! grant {
        ($name:literal) => {
            const { Method::grpc(concat!("/sojourn.session.v1.SessionService/", $name)) }
        };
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

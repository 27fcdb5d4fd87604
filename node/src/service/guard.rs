//! Admits requests. Every entry point of the service takes a [`Permit`], and only this module creates one, so a front
//! end cannot skip authorization or the rate limit.

use std::borrow::Cow;

use crate::access::{Caller, Role};
use crate::status::Failure;

/// Proof that one request in one namespace has passed the grants and the rate limit of its caller.
pub struct Permit<'a> {
    caller: Cow<'a, Caller>,
    method: &'static str,
    namespace: Cow<'a, str>,
    role: Role,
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
        Ok(Self { caller: Cow::Borrowed(caller), method, namespace: Cow::Borrowed(namespace), role })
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
        if role == self.role {
            return Ok(());
        }
        self.caller.require(self.method, role, &self.namespace)
    }

    /// Who sent the request.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The only namespace that the request may touch.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }
}

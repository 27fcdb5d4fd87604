//! A session's login: its principal, assurance level and related authentication state.

use std::fmt;

use bytes::Bytes;
use sojourn_proto::session::v1;

/// The login of a session: who is authenticated, and how. It is always replaced as a whole, so a merge of
/// concurrent writes never mixes two identities.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Auth {
    /// The application's name for the authenticated user or machine. Empty means anonymous.
    pub principal: String,
    /// The assurance level: how strongly the user authenticated, from 0 (anonymous) upward. If two replicas
    /// accept different logins for a session concurrently, the login with the lower level wins.
    pub level: u32,
    /// The authentication methods that were used, for example `pwd` or `otp` (RFC 8176).
    pub methods: Vec<String>,
    /// When the principal authenticated, in milliseconds since the Unix epoch.
    pub auth_time_ms: u64,
    /// The principal's roles in this session.
    pub roles: Vec<String>,
    /// A secret that the application can use against cross-site request forgery (CSRF).
    pub csrf_secret: Bytes,
}

impl Auth {
    /// Creates a login for a principal (a user or machine) at assurance level 1, the lowest authenticated
    /// level.
    #[must_use]
    pub fn new(principal: impl Into<String>) -> Self {
        Self { principal: principal.into(), level: 1, ..Self::default() }
    }

    /// Sets the assurance level, which says how strongly the user authenticated: for example, 1 for a
    /// password and 2 for a second factor.
    #[must_use]
    pub fn level(mut self, level: u32) -> Self {
        self.level = level;
        self
    }

    /// Adds an authentication method that was used, for example `pwd` or `otp` (RFC 8176).
    #[must_use]
    pub fn method(mut self, method: impl Into<String>) -> Self {
        self.methods.push(method.into());
        self
    }

    /// Sets when the principal authenticated, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn auth_time_ms(mut self, auth_time_ms: u64) -> Self {
        self.auth_time_ms = auth_time_ms;
        self
    }

    /// Adds an application-defined role that the principal has in this session.
    #[must_use]
    pub fn role(mut self, role: impl Into<String>) -> Self {
        self.roles.push(role.into());
        self
    }

    /// Sets the CSRF secret.
    #[must_use]
    pub fn csrf_secret(mut self, secret: impl Into<Bytes>) -> Self {
        self.csrf_secret = secret.into();
        self
    }

    pub(crate) fn into_wire(self) -> v1::AuthBlock {
        v1::AuthBlock {
            principal: self.principal,
            level: self.level,
            methods: self.methods,
            auth_time_ms: self.auth_time_ms,
            roles: self.roles,
            csrf_secret: self.csrf_secret,
        }
    }

    pub(crate) fn from_wire(auth: v1::AuthBlock) -> Self {
        Self {
            principal: auth.principal,
            level: auth.level,
            methods: auth.methods,
            auth_time_ms: auth.auth_time_ms,
            roles: auth.roles,
            csrf_secret: auth.csrf_secret,
        }
    }
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth").field("level", &self.level).finish_non_exhaustive()
    }
}

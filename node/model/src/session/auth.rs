//! A session's login: the principal that it belongs to, and how that principal authenticated.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::register::{Register, RegisterWrite};
use super::{Stamp, VersionVector};

#[doc(hidden)]
pub use crate::compat::session_auth::*;

/// A session's login. It is always replaced as a whole, so a merge never mixes two identities.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct AuthState {
    /// The application's name for the user or machine. Empty for an anonymous session.
    pub principal: Arc<str>,
    /// The assurance level. 0 means anonymous, and higher levels mean stronger authentication.
    pub level: u32,
    /// The authentication methods that the principal used (RFC 8176).
    pub methods: Vec<Arc<str>>,
    /// The time of authentication, in milliseconds since the Unix epoch.
    pub auth_time_ms: u64,
    /// The principal's application-defined roles in this session.
    pub roles: Vec<Arc<str>>,
    /// The application's secret for protection against cross-site request forgery (CSRF).
    pub csrf_secret: Bytes,
    /// The "log out all of this user's sessions" operations that were already known at login, as a version
    /// vector. Any such logout that the vector does not cover ends this session.
    pub epoch_seen: VersionVector,
}

impl fmt::Debug for AuthState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Names, roles and the secret are user data, so they must not be logged.
        f.debug_struct("AuthBlock").field("level", &self.level).finish_non_exhaustive()
    }
}

/// An [`AuthState`] that borrows its strings from the encoded record.
pub struct AuthStateView<'a> {
    /// The application's name for the user or machine. Empty for an anonymous session.
    pub principal: &'a str,
    /// The assurance level. 0 means anonymous, and higher levels mean stronger authentication.
    pub assurance_level: u32,
    /// The authentication methods that the principal used, such as a password or a one-time code (RFC 8176).
    pub methods: Vec<&'a str>,
    /// When the user authenticated, in milliseconds since the Unix epoch.
    pub auth_time_ms: u64,
    /// The user's roles.
    pub roles: Vec<&'a str>,
    /// The secret for CSRF tokens.
    pub csrf_secret: &'a [u8],
    /// The principal's global logouts that were known at login, as a version vector.
    pub seen_global_logouts: VersionVector,
}

impl From<AuthStateView<'_>> for AuthState {
    fn from(view: AuthStateView<'_>) -> Self {
        Self {
            principal: view.principal.into(),
            level: view.assurance_level,
            methods: view.methods.into_iter().map(Arc::from).collect(),
            auth_time_ms: view.auth_time_ms,
            roles: view.roles.into_iter().map(Arc::from).collect(),
            csrf_secret: Bytes::copy_from_slice(view.csrf_secret),
            epoch_seen: view.seen_global_logouts,
        }
    }
}

impl<'a> From<&'a AuthState> for AuthStateView<'a> {
    fn from(auth: &'a AuthState) -> Self {
        Self {
            principal: &auth.principal,
            assurance_level: auth.level,
            methods: auth.methods.iter().map(Arc::as_ref).collect(),
            auth_time_ms: auth.auth_time_ms,
            roles: auth.roles.iter().map(Arc::as_ref).collect(),
            csrf_secret: &auth.csrf_secret,
            seen_global_logouts: auth.epoch_seen.clone(),
        }
    }
}

impl Register<AuthState> {
    /// Returns the login that is in effect. Among concurrent logins, the lowest assurance level wins, and
    /// then the earliest timestamp.
    #[must_use]
    pub fn winning_login(&self) -> Option<&RegisterWrite<AuthState>> {
        self.writes().iter().min_by_key(|write| assurance_level_sort_key(write))
    }
}

fn assurance_level_sort_key(write: &RegisterWrite<AuthState>) -> (Option<u32>, Stamp) {
    // `None` sorts first, so a removed login ranks below level 0.
    (write.value.as_ref().map(|auth| auth.level), write.timestamp())
}

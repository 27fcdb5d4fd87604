//! The logins and policies that planned operations write.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a login allows. The default is the empty login, with which a user leaves a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Privileges {
    /// The number of the user. User 0 is named `p0`.
    pub principal: Option<u8>,
    /// The assurance level.
    pub level: u8,
    /// One bit for each role. The lowest bit is the role `r0`.
    pub roles: u8,
}

impl Privileges {
    /// Returns a login of `principal` at level 1, without roles.
    pub(crate) const fn basic(principal: u8) -> Self {
        Self { principal: Some(principal), level: 1, roles: 0 }
    }

    /// Returns whether these privileges allow nothing that `other` does not.
    pub(crate) fn is_within(self, other: Self) -> bool {
        (self.principal.is_none() || self.principal == other.principal)
            && self.level <= other.level
            && self.roles & !other.roles == 0
    }

    pub(crate) fn role_names(self) -> impl Iterator<Item = String> {
        (0..u8::BITS).filter(move |bit| self.roles >> bit & 1 == 1).map(|bit| format!("r{bit}"))
    }
}

impl fmt::Display for Privileges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(principal) = self.principal else { return f.write_str("nobody") };
        write!(f, "p{principal} at level {}", self.level)?;
        self.role_names().try_for_each(|role| write!(f, " +{role}"))
    }
}

/// A claim by which an OIDC provider names the sessions to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OidcClaim {
    /// The number of a session at the provider.
    Sid(u8),
    /// The number of a user at the provider.
    Sub(u8),
}

impl OidcClaim {
    /// Returns the name of the session attribute that stores the claim.
    pub(crate) fn attribute(self) -> &'static str {
        match self {
            Self::Sid(_) => "oidc_sid",
            Self::Sub(_) => "oidc_sub",
        }
    }

    pub(crate) fn value(self) -> String {
        let (Self::Sid(number) | Self::Sub(number)) = self;
        format!("c{number}")
    }
}

impl fmt::Display for OidcClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.attribute(), self.value())
    }
}

/// The RPC that carries a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginRpc {
    /// The session starts with the login.
    Create,
    /// The session keeps its ID.
    Update,
    /// The session gets a new ID.
    Rotate,
}

/// A namespace policy. Its timeouts also apply to existing sessions (`tighten_at_once`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PlannedPolicy {
    /// The maximum idle timeout, in milliseconds.
    pub idle_timeout_ms: Option<u32>,
    /// The maximum absolute timeout, in milliseconds.
    pub absolute_timeout_ms: Option<u32>,
    /// The maximum number of sessions per user.
    pub sessions_max: Option<u8>,
    /// Whether a login beyond `sessions_max` is rejected, instead of ending the oldest session.
    pub rejects_excess_logins: bool,
    /// The maximum number of attributes per session.
    pub attributes_max: Option<u8>,
}

impl PlannedPolicy {
    pub(crate) fn has_timeout(self) -> bool {
        self.idle_timeout_ms.is_some() || self.absolute_timeout_ms.is_some()
    }
}

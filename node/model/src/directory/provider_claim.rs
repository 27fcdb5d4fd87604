//! The claims by which an OIDC provider names the sessions to end, and the records that store each claim's logouts.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::period::{period_and_record_expiry_ms, periods_to_read};
use crate::session::redis_login::claim_in_method;
use crate::session::{AuthState, Key};

pub(super) const CLAIMS: [ProviderClaim; 2] = [ProviderClaim::SessionId, ProviderClaim::Subject];

/// A claim by which a provider identifies the sessions to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProviderClaim {
    /// The `sid` claim, which names one session at the provider.
    SessionId,
    /// The `sub` claim, which names a user.
    Subject,
}

impl ProviderClaim {
    /// Returns the name of the session attribute in which applications store this claim.
    #[must_use]
    pub const fn attribute(self) -> &'static str {
        match self {
            Self::SessionId => "oidc_sid",
            Self::Subject => "oidc_sub",
        }
    }

    /// Returns this claim's value in the login of a Redis key.
    pub(super) fn value_in(self, login: &AuthState) -> Option<&str> {
        let name = match self {
            Self::SessionId => "sid",
            Self::Subject => "sub",
        };
        login.methods.iter().find_map(|method| claim_in_method(method, name))
    }
}

/// Returns the claims by which a provider's logout can find a login, with their values.
pub fn claims_of_redis_login(login: &AuthState) -> impl Iterator<Item = (ProviderClaim, &str)> {
    CLAIMS.into_iter().filter_map(|claim| Some((claim, claim.value_in(login)?)))
}

/// Derives the storage keys of the records that store the logouts for one `sid` or `sub`.
#[derive(Clone, Copy)]
pub struct ProviderLogoutLocator<'a> {
    /// The cluster secret from which record keys are derived.
    pub secret: &'a [u8; 32],
    /// The namespace of the sessions.
    pub namespace: &'a str,
    /// The claim that identifies the sessions.
    pub claim: ProviderClaim,
    /// The claim's value.
    pub value: &'a str,
}

impl ProviderLogoutLocator<'_> {
    /// Returns the key of the record to write at `now_ms`, and that record's expiry time in milliseconds since
    /// the Unix epoch.
    #[must_use]
    pub fn current_record_key_and_expiry_ms(&self, now_ms: u64) -> (Key, u64) {
        let (period, expiry_ms) = period_and_record_expiry_ms(now_ms);
        (self.record_key(period), expiry_ms)
    }

    /// Returns the keys of the records whose logouts can affect a session that is live at `now_ms`.
    pub fn record_keys(self, now_ms: u64) -> impl Iterator<Item = Key> {
        periods_to_read(now_ms).map(move |period| self.record_key(period))
    }

    fn record_key(&self, period: u64) -> Key {
        Key::derive_for_cluster_wide_record(
            self.secret,
            self.claim.attribute(),
            &[self.namespace, self.value, itoa::Buffer::new().format(period)],
        )
    }
}

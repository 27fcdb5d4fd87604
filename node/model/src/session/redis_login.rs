//! What the login of a Redis key records besides its user. A key has no attributes apart from its content, so these
//! facts are stored as authentication methods. Older releases ignore them.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::Arc;

use super::{AuthState, AuthStateView};

pub(super) const LAST_USER_PREFIX: &str = "redis.last_user:";
/// Marks a login whose user comes from Spring's principal index, which overrides the content.
pub const INDEXED_METHOD: &str = "redis.indexed";
const CLAIM_PREFIX: &str = "redis.oidc_";
/// The limit that OpenID Connect sets for `sub`. Three such claims leave room for the user in a login.
const CLAIM_BYTES_MAX: usize = 255;

/// Returns the authentication method that stores an ID token's claim, or `None` if its value is empty or too long.
#[must_use]
pub fn claim_to_method(claim: &str, value: &str) -> Option<Arc<str>> {
    (1..=CLAIM_BYTES_MAX).contains(&value.len()).then(|| format!("{CLAIM_PREFIX}{claim}:{value}").into())
}

/// Returns whether an authentication method stores a claim.
#[must_use]
pub fn is_claim(method: &str) -> bool {
    method.starts_with(CLAIM_PREFIX)
}

/// Returns the value of `claim`, such as `sid`, if `method` stores it.
#[must_use]
pub fn claim_in_method<'a>(method: &'a str, claim: &str) -> Option<&'a str> {
    method.strip_prefix(CLAIM_PREFIX)?.strip_prefix(claim)?.strip_prefix(':')
}

fn attributed_user<'a>(principal: &'a str, mut methods: impl Iterator<Item = &'a str>) -> &'a str {
    match principal {
        "" => methods.find_map(|method| method.strip_prefix(LAST_USER_PREFIX)).unwrap_or_default(),
        user => user,
    }
}

impl<'a> AuthStateView<'a> {
    /// Unstable. Returns the user whose logouts end the session, or an empty string if there is none.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn attributed_user(&self) -> &'a str {
        attributed_user(self.principal, self.methods.iter().copied())
    }
}

impl AuthState {
    /// Unstable. Returns the user whose logouts end the session, or an empty string if there is none.
    #[doc(hidden)]
    #[must_use]
    pub fn attributed_user(&self) -> &str {
        attributed_user(&self.principal, self.methods.iter().map(Arc::as_ref))
    }

    /// Unstable. Returns the login for a key that continues this one after its user has left, or `None` if nobody has.
    #[doc(hidden)]
    #[must_use]
    pub fn to_moved_attribution(&self) -> Option<Self> {
        let is_moved = |method: &&Arc<str>| method.starts_with(LAST_USER_PREFIX) || is_claim(method);
        (self.principal.is_empty() && !self.attributed_user().is_empty()).then(|| Self {
            methods: self.methods.iter().filter(is_moved).cloned().collect(),
            ..self.clone()
        })
    }

    /// Returns whether both logins have claims, but not the same, so that they are different logins at a provider.
    pub(crate) fn has_other_claims_than(&self, other: &Self) -> bool {
        let [own, others] =
            [self, other].map(|login| login.methods.iter().filter(|it| is_claim(it)).collect::<Vec<_>>());
        !own.is_empty() && !others.is_empty() && own != others
    }

    /// Unstable. Keeps a key subject to the logouts that would have ended `previous`, the login that this one overwrites,
    /// unless another user logs in. A stale write could otherwise restore that login as a new one.
    ///
    /// The principal stays empty after a user has left, so that nothing takes the key for a logged-in session.
    #[doc(hidden)]
    pub fn continue_attribution(&mut self, previous: &Self) {
        let user = previous.attributed_user();
        if user.is_empty() || !self.principal.is_empty() && *self.principal != *user {
            return;
        }
        self.epoch_seen.clone_from(&previous.epoch_seen);
        let has_claims = self.methods.iter().any(|method| is_claim(method));
        let is_replaced = |method: &Arc<str>| {
            method.starts_with(LAST_USER_PREFIX)
                || has_claims && is_claim(method)
                || self.methods.contains(method)
        };
        let inherited: Vec<_> = previous.methods.iter().filter(|it| !is_replaced(it)).cloned().collect();
        self.methods.retain(|method| !method.starts_with(LAST_USER_PREFIX));
        self.methods.splice(..0, inherited);
        if self.principal.is_empty() {
            self.methods.push(format!("{LAST_USER_PREFIX}{user}").into());
        }
        if self.principal.is_empty() || self.principal == previous.principal {
            self.auth_time_ms = previous.auth_time_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::step::testing::dot;

    fn login(principal: &str, sid: &str, auth_time_ms: u64) -> AuthState {
        let methods = claim_to_method("sid", sid).into_iter().collect();
        AuthState { principal: principal.into(), methods, auth_time_ms, ..AuthState::default() }
    }

    fn after(previous: &AuthState, mut next: AuthState) -> AuthState {
        next.continue_attribution(previous);
        next
    }

    #[test]
    fn key_stays_attributed_until_another_user_logs_in() {
        let mut first = login("ada", "one", 1);
        first.epoch_seen.dots.insert(dot(1, 1).origin, 1);
        let left = after(&first, login("", "", 2));
        assert_eq!((&*left.principal, left.attributed_user(), left.auth_time_ms), ("", "ada", 1));
        assert_eq!((&left.epoch_seen, &left.methods[..1]), (&first.epoch_seen, &first.methods[..]));
        assert_eq!(after(&left, login("", "", 3)), left);
        let returned = after(&left, login("ada", "two", 3));
        assert_eq!(returned, AuthState { epoch_seen: first.epoch_seen, ..login("ada", "two", 3) });
        assert_eq!(after(&left, login("bob", "", 3)), login("bob", "", 3));
    }
}

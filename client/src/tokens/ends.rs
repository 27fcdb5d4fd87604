//! The revocations that a token verifier has learned from the change feed.

use std::collections::{HashMap, HashSet};

use super::{Claims, TokenRefused};
use crate::watch::{WatchEvent, WatchKind};

/// How long a revocation is remembered, in milliseconds. It is twice the maximum token lifetime of one hour.
const ENDS_AGE_MS_MAX: u64 = 2 * 3_600_000;

/// Recent revocations and logouts. All times are in milliseconds since the Unix epoch.
#[derive(Default)]
pub(super) struct Ends {
    /// Revocation times by `sid` claim.
    sessions: HashMap<String, u64>,
    /// Global logouts by principal. Each has its time, and the `sid` of the exempted session, if any.
    principals: HashMap<String, (u64, Option<String>)>,
    everybody_at_ms: Option<u64>,
    /// The time since which this list is complete: the start of the change feed, or its latest gap.
    pub(super) told_since_ms: u64,
    /// The sessions that a node has confirmed as live since `complete_since_ms`.
    confirmed: HashSet<String>,
}

/// Formats a session key as it appears in a token's `sid` claim.
fn sid(key: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(key))
}

impl Ends {
    pub(super) fn since(told_since_ms: u64) -> Self {
        Self { told_since_ms, ..Self::default() }
    }

    pub(super) fn heed(&mut self, event: &WatchEvent, now_ms: u64) {
        let at_ms = event.at_ms.unwrap_or(now_ms);
        match (&event.kind, &event.principal) {
            (WatchKind::Revoked { .. }, _) => {
                self.sessions.insert(sid(event.key), at_ms);
            }
            (WatchKind::LoggedOut { kept }, Some(principal)) => {
                self.principals.insert(principal.clone(), (at_ms, kept.map(sid)));
            }
            (WatchKind::LoggedOut { .. }, None) => self.everybody_at_ms = Some(at_ms),
            (WatchKind::Missed { .. }, _) => {
                // Always advance the time, so that `confirm` discards any response that was requested before
                // this gap.
                self.told_since_ms = now_ms.max(self.told_since_ms + 1);
                self.confirmed.clear();
            }
            _ => {}
        }
    }

    /// Records that a node confirmed a session as live. `complete_since_ms` is the value of that field when
    /// the request was sent. If the feed has had a gap since then, the confirmation is ignored.
    pub(super) fn confirm(&mut self, sid: String, told_since_ms: u64) {
        if told_since_ms == self.told_since_ms {
            self.confirmed.insert(sid);
        }
    }

    /// Rejects a token if it was revoked, or if this list may have missed its revocation.
    pub(super) fn judge(&self, claims: &Claims) -> Result<(), TokenRefused> {
        if self.has_ended(claims) {
            return Err(TokenRefused::Ended);
        }
        let is_known =
            claims.iat.saturating_mul(1_000) > self.told_since_ms || self.confirmed.contains(&claims.sid);
        if is_known { Ok(()) } else { Err(TokenRefused::Unconfirmed) }
    }

    pub(super) fn forget_old(&mut self, now_ms: u64) {
        let is_new = |at_ms: u64| at_ms.saturating_add(ENDS_AGE_MS_MAX) > now_ms;
        // All tokens from before `complete_since_ms` have expired by now, so the confirmations are no longer
        // needed.
        if !is_new(self.told_since_ms) {
            self.confirmed = HashSet::new();
        }
        self.sessions.retain(|_, at_ms| is_new(*at_ms));
        self.principals.retain(|_, (at_ms, _)| is_new(*at_ms));
    }

    /// Returns true if a revocation or logout covers the token.
    ///
    /// A region that had not yet received a logout may have issued the token afterward, so the login time is
    /// checked too. A login in the same second as a logout counts as earlier than the logout.
    fn has_ended(&self, claims: &Claims) -> bool {
        let is_before = |at_ms: u64| {
            let is_login_known = claims.auth_time > 0;
            let began = if is_login_known { claims.auth_time.min(claims.iat) } else { claims.iat };
            began.saturating_mul(1_000) <= at_ms
        };
        let logged_out = self.principals.get(&claims.sub);
        self.sessions.contains_key(&claims.sid)
            || logged_out.is_some_and(|(at_ms, kept)| kept.as_ref() != Some(&claims.sid) && is_before(*at_ms))
            || self.everybody_at_ms.is_some_and(is_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(sub: &str, session: u8, iat: u64, auth_time: u64) -> Claims {
        Claims {
            sub: sub.into(),
            exp: 0,
            iat,
            sid: sid([session; 16]),
            namespace: "shop".into(),
            acr: "1".into(),
            auth_time,
            roles: Vec::new(),
            cnf: HashMap::new(),
        }
    }

    #[test]
    fn a_logout_ends_the_tokens_of_before_but_for_the_session_that_goes_on() {
        let mut ends = Ends::default();
        assert!(!ends.has_ended(&claims("ada", 1, 100, 0)));
        ends.sessions.insert(sid([9; 16]), 50_000);
        ends.principals.insert("ada".into(), (100_000, Some(sid([2; 16]))));
        for (claims, expected) in [
            (claims("ada", 1, 100, 0), true),
            (claims("ada", 1, 101, 0), false),
            (claims("ada", 1, 101, 99), true),
            (claims("ada", 2, 100, 99), false),
            (claims("bob", 1, 100, 99), false),
            (claims("bob", 9, 900, 900), true),
        ] {
            assert_eq!(ends.has_ended(&claims), expected, "{claims:?}");
        }
        ends.everybody_at_ms = Some(200_000);
        assert!(ends.has_ended(&claims("bob", 1, 200, 0)) && !ends.has_ended(&claims("bob", 1, 201, 201)));
    }

    #[test]
    fn an_answer_from_before_a_gap_in_the_feed_confirms_nothing() {
        let (mut ends, older) = (Ends::since(100_000), claims("ada", 1, 100, 0));
        assert_eq!(ends.judge(&claims("ada", 1, 101, 0)), Ok(()));
        ends.confirm(older.sid.clone(), 50_000);
        assert_eq!(ends.judge(&older), Err(TokenRefused::Unconfirmed));
        ends.confirm(older.sid.clone(), 100_000);
        assert_eq!(ends.judge(&older), Ok(()));
    }
}

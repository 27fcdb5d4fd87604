//! The revocations that a token verifier has learned from the change feed.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use super::{Claims, TokenRefused};
use crate::watch::{WatchEvent, WatchKind};

/// How long a revocation is remembered, in milliseconds. It is twice the maximum token lifetime of one hour.
const REVOCATION_RETENTION_MS: u64 = 2 * 3_600_000;

/// Recent revocations and logouts. All times are in milliseconds since the Unix epoch.
#[derive(Default)]
pub(super) struct RevocationList {
    /// The time at which each session was revoked, keyed by the session's `sid` claim.
    revoked_at_ms_by_sid: HashMap<String, u64>,
    global_logouts_by_principal: HashMap<String, GlobalLogouts>,
    namespace_logout_at_ms: Option<u64>,
    /// The time from which this list is known to contain every revocation, in milliseconds since the Unix
    /// epoch. It starts as the time of the change feed subscription, and moves forward whenever the feed
    /// misses events.
    pub(super) gap_free_since_ms: u64,
    /// The sessions that a node has confirmed as live, identified by their `sid` claim. The set is cleared
    /// whenever the change feed misses events.
    confirmed_live_sids: HashSet<String>,
}

/// A logout of all sessions of a principal.
struct GlobalLogout {
    logged_out_at_ms: u64,
    /// The `sid` claim of the session that stays logged in, if any.
    exempt_sid_claim: Option<String>,
}

/// Combines all of one user's "log out everywhere" events. The result does not depend on the order in which
/// the change feed delivers them.
struct GlobalLogouts {
    latest_logout: GlobalLogout,
    /// The `latest` logout may exempt one session, but an earlier logout may still have ended that session.
    /// This is the time of the most recent such logout, in milliseconds since the Unix epoch.
    earlier_logout_of_exempt_session_ms: Option<u64>,
}

impl GlobalLogouts {
    fn add(&mut self, mut logout: GlobalLogout) {
        if logout.logged_out_at_ms > self.latest_logout.logged_out_at_ms {
            std::mem::swap(&mut self.latest_logout, &mut logout);
        }
        // `logout` is now the earlier of the two. It matters only if it applies to the exempt session.
        if logout.exempt_sid_claim != self.latest_logout.exempt_sid_claim {
            self.earlier_logout_of_exempt_session_ms =
                self.earlier_logout_of_exempt_session_ms.max(Some(logout.logged_out_at_ms));
        }
    }

    /// Returns the time of the latest logout that does not exempt the session `sid`.
    fn latest_logout_at_ms(&self, sid: &str) -> Option<u64> {
        if self.latest_logout.exempt_sid_claim.as_deref() == Some(sid) {
            self.earlier_logout_of_exempt_session_ms
        } else {
            Some(self.latest_logout.logged_out_at_ms)
        }
    }
}

/// Formats `key`, the hash that identifies a session in the change feed, as the hexadecimal string that a
/// token's `sid` claim contains.
fn format_sid_claim(key: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(key))
}

impl RevocationList {
    pub(super) fn new(gap_free_since_ms: u64) -> Self {
        Self { gap_free_since_ms, ..Self::default() }
    }

    pub(super) fn apply_feed_event(&mut self, event: &WatchEvent, now_ms: u64) {
        let logged_out_at_ms = event.at_ms.unwrap_or(now_ms);
        match (&event.kind, &event.principal) {
            (WatchKind::Revoked { .. }, _) => {
                self.revoked_at_ms_by_sid.insert(format_sid_claim(event.key), logged_out_at_ms);
            }
            (WatchKind::LoggedOut { kept }, Some(principal)) => {
                let logout = GlobalLogout { logged_out_at_ms, exempt_sid_claim: kept.map(format_sid_claim) };
                match self.global_logouts_by_principal.entry(principal.clone()) {
                    Entry::Occupied(logouts) => logouts.into_mut().add(logout),
                    Entry::Vacant(slot) => {
                        slot.insert(GlobalLogouts {
                            latest_logout: logout,
                            earlier_logout_of_exempt_session_ms: None,
                        });
                    }
                }
            }
            (WatchKind::LoggedOut { .. }, None) => {
                // After a network partition heals, an older logout can arrive after a newer one.
                self.namespace_logout_at_ms = self.namespace_logout_at_ms.max(Some(logged_out_at_ms));
            }
            (WatchKind::Missed { .. }, _) => {
                // Always advance the time, so that `mark_session_live` discards any response that was
                // requested before this gap.
                self.gap_free_since_ms = now_ms.max(self.gap_free_since_ms + 1);
                self.confirmed_live_sids.clear();
            }
            _ => {}
        }
    }

    /// Records a node's confirmation that the session `sid` is live. Ignores the confirmation if the change
    /// feed has missed events since the node was asked, because one of them may be a revocation.
    ///
    /// To detect this, pass the value that `gap_free_since_ms` had before the request as
    /// `complete_since_ms`.
    pub(super) fn mark_session_live(&mut self, sid: String, complete_since_ms: u64) {
        if complete_since_ms == self.gap_free_since_ms {
            self.confirmed_live_sids.insert(sid);
        }
    }

    /// Returns an error if the token's session was revoked, or if that cannot be ruled out.
    ///
    /// This list may lack revocations from before `gap_free_since_ms`. A token issued before
    /// then passes only if a node has confirmed that its session is live.
    pub(super) fn check_not_revoked(&self, claims: &Claims) -> Result<(), TokenRefused> {
        if self.is_revoked(claims) {
            return Err(TokenRefused::Ended);
        }
        let is_covered = claims.iat.saturating_mul(1_000) > self.gap_free_since_ms
            || self.confirmed_live_sids.contains(&claims.sid);
        if is_covered { Ok(()) } else { Err(TokenRefused::Unconfirmed) }
    }

    pub(super) fn prune_expired(&mut self, now_ms: u64) {
        let is_recent = |at_ms: u64| at_ms.saturating_add(REVOCATION_RETENTION_MS) > now_ms;
        // All tokens from before `complete_since_ms` have expired by now, so the confirmations are no longer
        // needed.
        if !is_recent(self.gap_free_since_ms) {
            self.confirmed_live_sids = HashSet::new();
        }
        self.revoked_at_ms_by_sid.retain(|_, at_ms| is_recent(*at_ms));
        self.global_logouts_by_principal
            .retain(|_, logouts| is_recent(logouts.latest_logout.logged_out_at_ms));
    }

    /// Returns true if the token's session was revoked, either directly or by a logout of its user or its
    /// whole namespace.
    ///
    /// Such a logout applies if the user logged in before it, or within the same second. The token's issue
    /// time is not enough to decide, because a region keeps issuing tokens until the logout reaches it.
    fn is_revoked(&self, claims: &Claims) -> bool {
        let is_before = |at_ms: u64| {
            let is_login_known = claims.auth_time > 0;
            let started_at_s = if is_login_known { claims.auth_time.min(claims.iat) } else { claims.iat };
            started_at_s.saturating_mul(1_000) <= at_ms
        };
        let logged_out = self.global_logouts_by_principal.get(&claims.sub);
        self.revoked_at_ms_by_sid.contains_key(&claims.sid)
            || logged_out.and_then(|logouts| logouts.latest_logout_at_ms(&claims.sid)).is_some_and(is_before)
            || self.namespace_logout_at_ms.is_some_and(is_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_claims(sub: &str, session: u8, iat: u64, auth_time: u64) -> Claims {
        Claims {
            other: serde_json::Map::new(),
            sub: sub.into(),
            exp: 0,
            iat,
            sid: format_sid_claim([session; 16]),
            namespace: "shop".into(),
            acr: "1".into(),
            auth_time,
            roles: Vec::new(),
            cnf: HashMap::new(),
        }
    }

    fn logout_event(principal: Option<&str>, at_s: u64, exempt_session: Option<u8>) -> WatchEvent {
        WatchEvent {
            partition: 0,
            key: [0; 16],
            namespace: "shop".into(),
            principal: principal.map(String::from),
            principal_unknown: false,
            at_ms: Some(at_s * 1_000),
            replica_id: 1,
            region: None,
            kind: WatchKind::LoggedOut { kept: exempt_session.map(|session| [session; 16]) },
        }
    }

    proptest::proptest! {
        #[test]
        fn every_logout_applies_whatever_the_order_of_arrival(
            logouts in proptest::collection::vec((proptest::bool::weighted(0.2), 1..8_u64, proptest::option::of(0..3_u8)), 1..6),
        ) {
            let mut revocations = RevocationList::default();
            for &(is_namespace, at_s, exempt) in &logouts {
                revocations.apply_feed_event(&logout_event((!is_namespace).then_some("ada"), at_s, exempt), 0);
            }
            for (session, login_s) in (0..3).flat_map(|session| (1..9).map(move |login_s| (session, login_s))) {
                let expected = logouts
                    .iter()
                    .any(|&(is_namespace, at_s, exempt)| login_s <= at_s && (is_namespace || exempt != Some(session)));
                proptest::prop_assert_eq!(revocations.is_revoked(&sample_claims("ada", session, 9, login_s)), expected);
            }
        }
    }

    #[test]
    fn logout_revokes_earlier_tokens_except_for_exempt_session() {
        let mut revocations = RevocationList::default();
        assert!(!revocations.is_revoked(&sample_claims("ada", 1, 100, 0)));
        revocations.revoked_at_ms_by_sid.insert(format_sid_claim([9; 16]), 50_000);
        revocations.apply_feed_event(&logout_event(Some("ada"), 100, Some(2)), 0);
        for (claims, expected) in [
            (sample_claims("ada", 1, 100, 0), true),
            (sample_claims("ada", 1, 101, 0), false),
            (sample_claims("ada", 1, 101, 99), true),
            (sample_claims("ada", 2, 100, 99), false),
            (sample_claims("bob", 1, 100, 99), false),
            (sample_claims("bob", 9, 900, 900), true),
        ] {
            assert_eq!(revocations.is_revoked(&claims), expected, "{claims:?}");
        }
        revocations.namespace_logout_at_ms = Some(200_000);
        assert!(
            revocations.is_revoked(&sample_claims("bob", 1, 200, 0))
                && !revocations.is_revoked(&sample_claims("bob", 1, 201, 201))
        );
    }

    #[test]
    fn ignores_confirmation_requested_before_feed_gap() {
        let mut revocations = RevocationList::new(100_000);
        let older = sample_claims("ada", 1, 100, 0);
        assert_eq!(revocations.check_not_revoked(&sample_claims("ada", 1, 101, 0)), Ok(()));
        revocations.mark_session_live(older.sid.clone(), 50_000);
        assert_eq!(revocations.check_not_revoked(&older), Err(TokenRefused::Unconfirmed));
        revocations.mark_session_live(older.sid.clone(), 100_000);
        assert_eq!(revocations.check_not_revoked(&older), Ok(()));
    }
}

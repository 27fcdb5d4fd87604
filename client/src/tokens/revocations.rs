//! The revocations that a token verifier has learned from the change feed.
//!
//! Nodes decide by causality which sessions a global logout ends, and then report each one as revoked. Until that
//! event arrives, timestamps decide only the clear cases here, and a node decides the rest.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use ring::digest::{SHA256, digest};

use super::{Claims, TokenRefused};
use crate::watch::{WatchEvent, WatchKind};

/// How long a revocation is remembered, in milliseconds. It is twice the maximum token lifetime of one hour.
const REVOCATION_RETENTION_MS: u64 = 2 * 3_600_000;

/// A token that was issued this long before a logout certainly precedes it: one second for the rounding of `iat`,
/// and one for the difference between the nodes' clocks.
const ORDER_UNCERTAINTY_MS: u64 = 2_000;

/// The number of logouts and gaps that the feed has delivered. It orders them against confirmations.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FeedPosition(u64);

/// Recent revocations and logouts. All times are in milliseconds since the Unix epoch.
#[derive(Default)]
pub(super) struct RevocationList {
    /// When the revocation of each session arrived, keyed by the session's `sid` claim.
    revoked_at_ms_by_sid: HashMap<String, u64>,
    global_logouts_by_principal: HashMap<String, GlobalLogouts>,
    /// The time and the position of each principal's last erasure.
    erasures_by_principal_hash: HashMap<[u8; 32], (u64, FeedPosition)>,
    namespace_logout_at_ms: Option<u64>,
    /// The current user generation of each session whose user has changed, and when the feed reported it.
    generation_and_time_by_sid: HashMap<String, (u32, u64)>,
    /// The time from which this list is known to contain every revocation, in milliseconds since the Unix
    /// epoch. It starts as the time of the change feed subscription, and moves forward whenever the feed
    /// misses events.
    gap_free_since_ms: u64,
    pub(super) position: FeedPosition,
    /// The position of the last gap or namespace logout, which voids all earlier confirmations.
    confirmations_valid_from: FeedPosition,
    confirmations_by_sid: HashMap<String, Confirmation>,
}

/// A node's response that a token is active. It covers all tokens of that user in that session.
struct Confirmation {
    principal: String,
    user_generation: u32,
    asked_at: FeedPosition,
    received_at_ms: u64,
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
    last_position: FeedPosition,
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

/// Returns the session's user generation when the token was issued, which is the suffix of its `jti` claim.
fn user_generation(claims: &Claims) -> u32 {
    let parse = || claims.other.get("jti")?.as_str()?.split_once('.')?.1.parse().ok();
    parse().unwrap_or(0)
}

impl RevocationList {
    pub(super) fn new(gap_free_since_ms: u64) -> Self {
        Self { gap_free_since_ms, ..Self::default() }
    }

    pub(super) fn apply_feed_event(&mut self, event: &WatchEvent, now_ms: u64) {
        let logged_out_at_ms = event.at_ms.unwrap_or(now_ms);
        match (&event.kind, &event.principal) {
            (WatchKind::Revoked { .. }, _) => {
                // Retain it from its arrival, because a partitioned region has issued tokens until then.
                self.revoked_at_ms_by_sid.insert(format_sid_claim(event.key), now_ms);
            }
            (WatchKind::UserChanged { generation }, _) => {
                let known = self.generation_and_time_by_sid.entry(format_sid_claim(event.key)).or_default();
                *known = (known.0.max(*generation), now_ms);
            }
            (WatchKind::LoggedOut { kept }, Some(principal)) => {
                let logout = GlobalLogout { logged_out_at_ms, exempt_sid_claim: kept.map(format_sid_claim) };
                self.position.0 += 1;
                match self.global_logouts_by_principal.entry(principal.clone()) {
                    Entry::Occupied(mut logouts) => {
                        logouts.get_mut().add(logout);
                        logouts.get_mut().last_position = self.position;
                    }
                    Entry::Vacant(slot) => {
                        slot.insert(GlobalLogouts {
                            latest_logout: logout,
                            earlier_logout_of_exempt_session_ms: None,
                            last_position: self.position,
                        });
                    }
                }
            }
            (WatchKind::LoggedOut { .. }, None) => {
                // After a network partition heals, an older logout can arrive after a newer one.
                self.namespace_logout_at_ms = self.namespace_logout_at_ms.max(Some(logged_out_at_ms));
                self.void_confirmations();
            }
            (WatchKind::Erased { principal_hash }, _) => {
                self.position.0 += 1;
                let known = self.erasures_by_principal_hash.entry(*principal_hash).or_default();
                *known = (known.0.max(logged_out_at_ms), self.position);
            }
            (WatchKind::Missed { .. }, _) => {
                self.gap_free_since_ms = now_ms.max(self.gap_free_since_ms);
                self.void_confirmations();
            }
            _ => {}
        }
    }

    fn find_erasure(&self, claims: &Claims) -> Option<(u64, FeedPosition)> {
        if self.erasures_by_principal_hash.is_empty() {
            return None;
        }
        let hash = digest(&SHA256, format!("{}\0{}", claims.namespace, claims.sub).as_bytes());
        self.erasures_by_principal_hash.get(hash.as_ref()).copied()
    }

    fn void_confirmations(&mut self) {
        self.position.0 += 1;
        self.confirmations_valid_from = self.position;
    }

    /// Records a node's response that a token is active. `asked_at` is the position from before the request.
    pub(super) fn mark_session_live(&mut self, claims: &Claims, asked_at: FeedPosition, received_at_ms: u64) {
        let confirmation = Confirmation {
            principal: claims.sub.clone(),
            user_generation: user_generation(claims),
            asked_at,
            received_at_ms,
        };
        self.confirmations_by_sid.insert(claims.sid.clone(), confirmation);
    }

    /// Returns an error if the token's session was revoked, or if only a node can rule that out.
    pub(super) fn check_not_revoked(&self, claims: &Claims) -> Result<(), TokenRefused> {
        let issued_at_ms = claims.iat.saturating_mul(1_000);
        let logouts = self.global_logouts_by_principal.get(&claims.sub);
        let (erased_at_ms, erasure_position) = self.find_erasure(claims).unzip();
        let logout_at_ms = logouts
            .and_then(|it| it.latest_logout_at_ms(&claims.sid))
            .max(self.namespace_logout_at_ms)
            .max(erased_at_ms);
        if self.revoked_at_ms_by_sid.contains_key(&claims.sid)
            || self
                .generation_and_time_by_sid
                .get(&claims.sid)
                .is_some_and(|(current, _)| user_generation(claims) < *current)
            || logout_at_ms.is_some_and(|at_ms| issued_at_ms.saturating_add(ORDER_UNCERTAINTY_MS) <= at_ms)
        {
            return Err(TokenRefused::Ended);
        }
        // A region keeps issuing tokens until a logout reaches it, so the time of the login matters too. It is no
        // proof, because the application supplies it.
        let login_at_s = if claims.auth_time > 0 { claims.auth_time.min(claims.iat) } else { claims.iat };
        let is_in_doubt = issued_at_ms <= self.gap_free_since_ms
            || logout_at_ms.is_some_and(|at_ms| login_at_s.saturating_mul(1_000) <= at_ms);
        let is_current = |it: &Confirmation| {
            it.principal == claims.sub
                && it.user_generation == user_generation(claims)
                && it.asked_at >= self.confirmations_valid_from
                && Some(it.asked_at) >= erasure_position
                && logouts.is_none_or(|logouts| it.asked_at >= logouts.last_position)
        };
        if is_in_doubt && !self.confirmations_by_sid.get(&claims.sid).is_some_and(is_current) {
            return Err(TokenRefused::Unconfirmed);
        }
        Ok(())
    }

    pub(super) fn prune_expired(&mut self, now_ms: u64) {
        let is_recent = |at_ms: u64| at_ms.saturating_add(REVOCATION_RETENTION_MS) > now_ms;
        self.confirmations_by_sid.retain(|_, it| is_recent(it.received_at_ms));
        self.generation_and_time_by_sid.retain(|_, (_, at_ms)| is_recent(*at_ms));
        self.erasures_by_principal_hash.retain(|_, (at_ms, _)| is_recent(*at_ms));
        self.revoked_at_ms_by_sid.retain(|_, at_ms| is_recent(*at_ms));
        self.global_logouts_by_principal
            .retain(|_, logouts| is_recent(logouts.latest_logout.logged_out_at_ms));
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
            logouts in proptest::collection::vec(
                (proptest::bool::weighted(0.2), 1..8_u64, proptest::option::of(0..3_u8)),
                1..6,
            ),
        ) {
            let mut revocations = RevocationList::default();
            for &(is_namespace, at_s, exempt) in &logouts {
                revocations.apply_feed_event(&logout_event((!is_namespace).then_some("ada"), at_s, exempt), 0);
            }
            for (session, login_s) in (0..3).flat_map(|session| (1..9).map(move |login_s| (session, login_s))) {
                let expected = logouts
                    .iter()
                    .any(|&(is_namespace, at_s, exempt)| login_s <= at_s && (is_namespace || exempt != Some(session)));
                let claims = sample_claims("ada", session, 9, login_s);
                proptest::prop_assert_eq!(revocations.check_not_revoked(&claims).is_err(), expected);
            }
        }
    }

    #[test]
    fn logout_ends_clearly_earlier_tokens_and_leaves_close_ones_to_a_node() {
        let mut revocations = RevocationList::default();
        revocations.revoked_at_ms_by_sid.insert(format_sid_claim([9; 16]), 50_000);
        revocations.apply_feed_event(&logout_event(Some("ada"), 100, Some(2)), 0);
        revocations.apply_feed_event(&logout_event(None, 50, None), 0);
        for (claims, expected) in [
            (sample_claims("ada", 1, 98, 0), Err(TokenRefused::Ended)),
            (sample_claims("ada", 1, 100, 0), Err(TokenRefused::Unconfirmed)),
            (sample_claims("ada", 1, 101, 0), Ok(())),
            (sample_claims("ada", 1, 101, 99), Err(TokenRefused::Unconfirmed)),
            (sample_claims("ada", 2, 100, 99), Ok(())),
            (sample_claims("bob", 1, 100, 99), Ok(())),
            (sample_claims("bob", 1, 48, 0), Err(TokenRefused::Ended)),
            (sample_claims("bob", 9, 900, 900), Err(TokenRefused::Ended)),
        ] {
            assert_eq!(revocations.check_not_revoked(&claims), expected, "{claims:?}");
        }
    }

    #[test]
    fn erasure_ends_only_the_earlier_tokens_of_its_principal() {
        let principal_hash = digest(&SHA256, b"shop\0ada").as_ref().try_into().unwrap();
        let event =
            WatchEvent { kind: WatchKind::Erased { principal_hash }, ..logout_event(None, 100, None) };
        let mut revocations = RevocationList::default();
        revocations.apply_feed_event(&event, 0);
        let check = |sub, iat| revocations.check_not_revoked(&sample_claims(sub, 1, iat, 0));
        assert_eq!(
            [check("ada", 98), check("ada", 101), check("bob", 98)],
            [Err(TokenRefused::Ended), Ok(()), Ok(())]
        );
    }

    #[test]
    fn change_of_user_ends_only_the_tokens_of_earlier_generations() {
        let mut revocations = RevocationList::default();
        for generation in [2, 1] {
            revocations.apply_feed_event(
                &WatchEvent { kind: WatchKind::UserChanged { generation }, ..logout_event(None, 0, None) },
                0,
            );
        }
        for (token_id, is_active) in [("ab", false), ("ab.1", false), ("ab.2", true)] {
            let mut claims = sample_claims("ada", 0, 100, 0);
            claims.other.insert("jti".into(), token_id.into());
            assert_eq!(revocations.check_not_revoked(&claims).is_ok(), is_active, "{token_id}");
        }
    }

    #[test]
    fn ignores_confirmation_requested_before_a_gap_or_logout() {
        let gap = WatchEvent {
            kind: WatchKind::Missed { changes: true, expiries: false },
            ..logout_event(None, 0, None)
        };
        for event in [gap, logout_event(None, 100, None), logout_event(Some("ada"), 100, None)] {
            let mut revocations = RevocationList::new(100_000);
            let claims = sample_claims("ada", 1, 100, 0);
            let asked_at = revocations.position;
            revocations.apply_feed_event(&event, 100_000);
            revocations.mark_session_live(&claims, asked_at, 0);
            assert_eq!(revocations.check_not_revoked(&claims), Err(TokenRefused::Unconfirmed));
            revocations.mark_session_live(&claims, revocations.position, 0);
            assert_eq!(revocations.check_not_revoked(&claims), Ok(()));
            assert_eq!(
                revocations.check_not_revoked(&sample_claims("bob", 1, 100, 0)),
                Err(TokenRefused::Unconfirmed)
            );
        }
    }
}

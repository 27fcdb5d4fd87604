//! Decides whether this replica's denial of a session may be based on stale data.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::{SessionIdSecretHash, SessionIdStatus, SessionView};

/// Indicates that this replica considers a session unknown or expired, but that another replica may have
/// newer data that shows it to be valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnconfirmedSessionRejection {
    /// When the session expired from inactivity according to this replica, in milliseconds since the Unix
    /// epoch. Another replica may have seen a later use. `None` if this replica does not know the session or
    /// the ID that the client sent.
    pub idle_from_ms: Option<u64>,
}

/// Checks whether this replica might wrongly reject a session because another replica has newer data. Returns
/// `Some` in these cases:
///
/// - This replica has no record of the session.
/// - The client's session ID may come from an ID rotation that has not arrived yet.
/// - The session has exceeded its idle timeout here, but may have been used elsewhere.
///
/// Returns `None` if the rejection is final: the session was revoked, it reached its maximum lifetime, all
/// replicas agreed that it expired, or its ID was replaced. Also returns `None` if the record lacks some
/// writes, because the caller then fetches them instead of rejecting the session.
///
/// `policy_deadline_ms` maps the time of the session's last use to its expiry time under the namespace's
/// current policy. All times are in milliseconds since the Unix epoch.
pub fn check_if_rejection_may_be_outdated(
    record: Option<&SessionView<'_>>,
    presented: &SessionIdSecretHash,
    now_ms: u64,
    policy_deadline_ms: impl Fn(u64) -> Option<u64>,
) -> Option<UnconfirmedSessionRejection> {
    let Some(view) = record else { return Some(UnconfirmedSessionRejection::default()) };
    let policy_deadline_ms = |last_seen_ms| policy_deadline_ms(last_seen_ms).unwrap_or(u64::MAX);
    // Compute the deadline that applies no matter how recently the session was touched.
    let final_deadline_ms = view.absolute_deadline_ms().min(policy_deadline_ms(u64::MAX));
    if now_ms >= final_deadline_ms || view.has_ended() || !view.has_full_session_state() {
        return None;
    }
    let idle_from_ms = view.expires_at_ms().min(policy_deadline_ms(view.last_seen_ms()));
    match view.check_id(presented, now_ms) {
        SessionIdStatus::Unknown => Some(UnconfirmedSessionRejection::default()),
        SessionIdStatus::Current | SessionIdStatus::Alias if now_ms >= idle_from_ms => {
            Some(UnconfirmedSessionRejection { idle_from_ms: Some(idle_from_ms) })
        }
        SessionIdStatus::Replaced | SessionIdStatus::Current | SessionIdStatus::Alias => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use sojourn_model::session::{
        CreationMetadata, DecodeLimits, Dot, Origin, ReplicaId, Revocation, Session, SessionState, Stamp,
    };

    use super::*;

    const ORIGIN: Origin = Origin { replica: ReplicaId(1), incarnation: 1 };
    const CREATED_AT: Stamp = Stamp { hlc: 1_000 << 16, origin: ORIGIN };
    const SECRET: SessionIdSecretHash = SessionIdSecretHash([7; 16]);

    /// Returns a session created at 1,000 ms, with its idle deadline at 2,000 ms and its absolute deadline at
    /// 9,000 ms.
    fn session() -> Session {
        let idle_timeout_ms = 1_000;
        let absolute_deadline_ms = 9_000;
        let birth = CreationMetadata {
            namespace: Arc::from("web"),
            created: CREATED_AT,
            absolute_deadline_ms,
            idle_timeout_ms,
            redis_key_generation: Default::default(),
            redis_after_delete_rule_code: 0,
        };
        Session::new(birth)
    }

    fn rotated_session() -> Session {
        let mut session = session();
        let SessionState::Live(body) = &mut session.root else { panic!("expected a live session") };
        let stamp = Stamp { hlc: 1_100 << 16, origin: ORIGIN };
        body.ids = body.ids.rotate(Dot { origin: ORIGIN, seq: 2 }, stamp, SECRET, 0, 1_100);
        session
    }

    fn is_possibly_stale(
        session: &Session,
        presented: &SessionIdSecretHash,
        now_ms: u64,
        timeout_ms: Option<u64>,
    ) -> bool {
        let record = session.encode();
        let limits = DecodeLimits::default();
        let view = SessionView::open(&record, &limits).unwrap();
        let tightened_ms = |last_seen_ms: u64| Some(last_seen_ms.saturating_add(timeout_ms?));
        check_if_rejection_may_be_outdated(Some(&view), presented, now_ms, tightened_ms).is_some()
    }

    #[test]
    fn denial_is_possibly_stale_only_if_a_peer_could_overturn_it() {
        let first = SessionIdSecretHash::FOR_UNROTATED_ID;
        assert!(
            check_if_rejection_may_be_outdated(None, &first, 0, |_| None).is_some(),
            "a missing record must be possibly stale"
        );
        assert!(
            !is_possibly_stale(&session(), &first, 1_999, None),
            "a live session must not be a stale denial"
        );
        assert!(is_possibly_stale(&session(), &first, 2_000, None), "an idle expiry must be possibly stale");
        assert!(!is_possibly_stale(&session(), &first, 9_000, None), "an absolute expiry must be final");
        assert!(
            is_possibly_stale(&session(), &SECRET, 1_500, None),
            "an unknown rotated ID must be possibly stale"
        );
        assert!(
            !is_possibly_stale(&rotated_session(), &first, 1_500, None),
            "the denial of a replaced ID must be final"
        );
        assert!(!is_possibly_stale(&rotated_session(), &SECRET, 1_500, None));
        let revocation = Revocation { stamp: CREATED_AT, seq: 3, reason: "logout".into() };
        assert!(!is_possibly_stale(&session().to_tombstone(revocation), &first, 2_000, None));
        assert!(
            !is_possibly_stale(&session().to_idle_expired(1_000, CREATED_AT), &first, 2_000, None),
            "an expiry confirmed by all replicas must be final"
        );
        let part = Session { complete: false, ..session() };
        assert!(
            !is_possibly_stale(&part, &first, 2_000, None),
            "an incomplete record must not count as a stale denial"
        );
    }

    #[test]
    fn tightened_policy_denial_is_possibly_stale_only_for_idle_timeout() {
        assert!(is_possibly_stale(&session(), &SessionIdSecretHash::FOR_UNROTATED_ID, 1_500, Some(500)));
        assert!(!is_possibly_stale(&session(), &SessionIdSecretHash::FOR_UNROTATED_ID, 1_499, Some(500)));
        let record = session().encode();
        let limits = DecodeLimits::default();
        let view = SessionView::open(&record, &limits).unwrap();
        let doubt = |ends_ms: fn(u64) -> Option<u64>| {
            check_if_rejection_may_be_outdated(
                Some(&view),
                &SessionIdSecretHash::FOR_UNROTATED_ID,
                1_500,
                ends_ms,
            )
        };
        assert_eq!(doubt(|_| Some(1_500)), None, "an expiry that ignores the last use must be final");
        let idle = |last_seen_ms: u64| Some(last_seen_ms.saturating_add(400));
        assert_eq!(doubt(idle), Some(UnconfirmedSessionRejection { idle_from_ms: Some(1_400) }));
    }
}

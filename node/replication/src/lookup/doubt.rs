//! PURE. Whether another replica may know better than one that denies a session.

use sojourn_model::session::{IdVerdict, SecretHash, SessionView};

/// A session that this replica denies may live for another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Doubt {
    /// It lay idle here, and ended at this time unless it was used elsewhere, in milliseconds since the Unix
    /// epoch. None: the session or the id is not known here.
    pub idle_from_ms: Option<u64>,
}

/// Whether a denial may be wrong: there is no record here, the shown id may be of a rotation that has not
/// come yet, or the session lay idle here and may have been used elsewhere. `tightened_ms` says when a
/// policy ends a session, in milliseconds since the Unix epoch, by its last use.
///
/// What is past its absolute deadline, revoked, ended for lying idle by all replicas together, or
/// replaced is so everywhere; what is held only in part is fetched and not denied.
pub fn doubt(
    record: Option<&SessionView<'_>>,
    shown: &SecretHash,
    now_ms: u64,
    tightened_ms: impl Fn(u64) -> Option<u64>,
) -> Option<Doubt> {
    let Some(view) = record else { return Some(Doubt::default()) };
    let tightened_ms = |last_seen_ms| tightened_ms(last_seen_ms).unwrap_or(u64::MAX);
    // However late it was used.
    let ends_ms = view.absolute_deadline_ms().min(tightened_ms(u64::MAX));
    if now_ms >= ends_ms || view.has_ended() || !view.is_complete() {
        return None;
    }
    let idle_from_ms = view.expires_at_ms().min(tightened_ms(view.last_seen_ms()));
    match view.judge_id(shown, now_ms) {
        IdVerdict::Unknown => Some(Doubt::default()),
        IdVerdict::Current | IdVerdict::Alias if now_ms >= idle_from_ms => {
            Some(Doubt { idle_from_ms: Some(idle_from_ms) })
        }
        IdVerdict::Replaced | IdVerdict::Current | IdVerdict::Alias => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use sojourn_model::session::{
        Birth, DecodeLimits, Dot, Origin, ReplicaId, Revocation, Root, Session, Stamp,
    };

    use super::*;

    const ORIGIN: Origin = Origin { replica: ReplicaId(1), incarnation: 1 };
    const BORN: Stamp = Stamp { hlc: 1_000 << 16, origin: ORIGIN };
    const SECRET: SecretHash = SecretHash([7; 16]);

    /// Born at 1 000, idle from 2 000 on, over at 9 000.
    fn session() -> Session {
        let (idle_timeout_ms, absolute_deadline_ms) = (1_000, 9_000);
        let birth = Birth {
            namespace: Arc::from("web"),
            created: BORN,
            absolute_deadline_ms,
            idle_timeout_ms,
            generation: Default::default(),
            tag: 0,
        };
        Session::new(birth)
    }

    fn rotated() -> Session {
        let mut session = session();
        let Root::Live(body) = &mut session.root else { panic!("it is live") };
        let stamp = Stamp { hlc: 1_100 << 16, origin: ORIGIN };
        body.ids = body.ids.rotate(Dot { origin: ORIGIN, seq: 2 }, stamp, SECRET, 0, 1_100);
        session
    }

    fn doubts(session: &Session, shown: &SecretHash, now_ms: u64, timeout_ms: Option<u64>) -> bool {
        let (record, limits) = (session.encode(), DecodeLimits::default());
        let view = SessionView::open(&record, &limits).unwrap();
        let tightened_ms = |last_seen_ms: u64| Some(last_seen_ms.saturating_add(timeout_ms?));
        doubt(Some(&view), shown, now_ms, tightened_ms).is_some()
    }

    #[test]
    fn only_what_another_replica_may_know_better_is_doubtful() {
        let first = SecretHash::FIRST;
        assert!(doubt(None, &first, 0, |_| None).is_some(), "nothing is held");
        assert!(!doubts(&session(), &first, 1_999, None), "it is live");
        assert!(doubts(&session(), &first, 2_000, None), "it may have been used elsewhere");
        assert!(!doubts(&session(), &first, 9_000, None), "its absolute deadline never moves");
        assert!(doubts(&session(), &SECRET, 1_500, None), "it may have been rotated elsewhere");
        assert!(!doubts(&rotated(), &first, 1_500, None), "it was replaced");
        assert!(!doubts(&rotated(), &SECRET, 1_500, None));
        let revocation = Revocation { stamp: BORN, seq: 3, reason: "logout".into() };
        assert!(!doubts(&session().revoked(revocation), &first, 2_000, None));
        assert!(!doubts(&session().lapsed(1_000, BORN), &first, 2_000, None), "all replicas were asked");
        let part = Session { complete: false, ..session() };
        assert!(!doubts(&part, &first, 2_000, None), "the rest is fetched");
    }

    #[test]
    fn a_policy_that_tightens_at_once_is_doubted_for_its_idle_time_out_alone() {
        assert!(doubts(&session(), &SecretHash::FIRST, 1_500, Some(500)));
        assert!(!doubts(&session(), &SecretHash::FIRST, 1_499, Some(500)));
        let (record, limits) = (session().encode(), DecodeLimits::default());
        let view = SessionView::open(&record, &limits).unwrap();
        let doubt = |ends_ms: fn(u64) -> Option<u64>| doubt(Some(&view), &SecretHash::FIRST, 1_500, ends_ms);
        assert_eq!(doubt(|_| Some(1_500)), None, "whenever it was used");
        let idle = |last_seen_ms: u64| Some(last_seen_ms.saturating_add(400));
        assert_eq!(doubt(idle), Some(Doubt { idle_from_ms: Some(1_400) }));
    }
}

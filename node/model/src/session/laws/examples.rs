//! Example-based tests for the conflict resolution rules, including histories that are known to break other
//! designs.

use std::sync::Arc;

use bytes::Bytes;

use crate::session::epoch::includes_all_writes;
use crate::session::history::{SESSION_CREATED_MS, creation_metadata, merge_all, origin};
use crate::session::{
    AuthState, Counter, Dot, GlobalLogoutVector, LiveSessionBody, Register, Revocation, Session,
    SessionValidity, SetMemberPresence, Stamp, Value, ValueKind, VersionVector,
};

fn dot(replica: u16, seq: u64) -> Dot {
    Dot { origin: origin(replica, 1), seq }
}

fn text_value(text: &'static str) -> Option<Value> {
    Some(Value { kind: ValueKind::Text, bytes: Bytes::from_static(text.as_bytes()) })
}

fn merge_pair<T: Clone>(a: &T, b: &T, merge: impl Fn(&mut T, T)) -> T {
    let mut joined = a.clone();
    merge(&mut joined, b.clone());
    joined
}

fn new_session() -> Session {
    Session::new(creation_metadata(origin(1, 1)))
}

#[test]
fn fragment_does_not_affect_other_entries() {
    let mut full = new_session();
    for (seq, name) in ["a", "b", "c"].into_iter().enumerate() {
        let mut body = LiveSessionBody::default();
        let dot = dot(1, seq as u64 + 1);
        body.attributes
            .insert(name.into(), Register::default().write(dot, SESSION_CREATED_MS << 16, text_value("1")));
        body.sets.entry("set".into()).or_default().insert(name.into(), SetMemberPresence::default().add(dot));
        full.merge(full.fragment_with_changes(body));
    }
    let mut body = LiveSessionBody::default();
    body.attributes.insert("b".into(), full.body().unwrap().attributes["b"].write(dot(2, 9), 1, None));
    full.merge(full.fragment_with_changes(body));
    let body = full.body().unwrap();
    let named: Vec<_> = body.attributes.iter().filter(|(_, register)| register.value().is_some()).collect();
    assert_eq!(named.len(), 2);
    assert!(body.sets["set"].values().all(SetMemberPresence::is_present));
}

#[test]
fn value_wins_over_concurrent_removal_then_highest_timestamp_wins() {
    let start = Register::default().write(dot(1, 1), 10, text_value("old"));
    let removed = start.write(dot(2, 1), 99, None);
    let low = start.write(dot(1, 2), 20, text_value("low"));
    let high = start.write(dot(3, 1), 30, text_value("high"));
    let all = merge_pair(&merge_pair(&removed, &low, Register::merge), &high, Register::merge);
    assert_eq!(all.value(), text_value("high").as_ref());
    assert_eq!(all.writes().len(), 3, "losing writes must stay visible until the next write");
    let next = all.write(dot(2, 2), 31, None);
    assert_eq!(merge_pair(&all, &next, Register::merge), next);
    assert_eq!(next.value(), None);
}

#[test]
fn origin_breaks_timestamp_ties() {
    let one = Register::default().write(dot(1, 1), 10, text_value("one"));
    let two = Register::default().write(dot(2, 1), 10, text_value("two"));
    assert_eq!(merge_pair(&one, &two, Register::merge).value(), text_value("two").as_ref());
    assert_eq!(merge_pair(&two, &one, Register::merge).value(), text_value("two").as_ref());
}

#[test]
fn a_removal_that_arrives_before_its_value_still_removes_it() {
    let added = Register::default().write(dot(1, 1), 10, text_value("1"));
    let removed = added.write(dot(2, 1), 11, None);
    assert_eq!(merge_pair(&removed, &added, Register::merge), removed);
    let present = SetMemberPresence::default().add(dot(1, 1));
    let absent = present.remove();
    assert!(!merge_pair(&absent, &present, SetMemberPresence::merge).is_present());
    assert!(!merge_pair(&SetMemberPresence::default(), &absent, SetMemberPresence::merge).is_present());
}

#[test]
fn addition_wins_over_concurrent_removal() {
    let start = SetMemberPresence::default().add(dot(1, 1));
    let again = start.add(dot(2, 1));
    let removed = start.remove();
    assert!(merge_pair(&removed, &again, SetMemberPresence::merge).is_present());
    assert!(merge_pair(&again, &removed, SetMemberPresence::merge).is_present());
}

#[test]
fn concurrent_logins_resolve_to_the_lower_privilege_and_never_mix() {
    let login = |principal: &str, level| {
        Some(AuthState { principal: Arc::from(principal), level, ..AuthState::default() })
    };
    let guest = Register::default().write(dot(1, 1), 10, login("guest", 1));
    let admin = Register::default().write(dot(2, 1), 20, login("admin", 3));
    let both = merge_pair(&admin, &guest, Register::merge);
    let winner = both.winning_login().and_then(|write| write.value.clone());
    assert_eq!(winner, login("guest", 1));
    let gone = Register::default().write(dot(3, 1), 5, None);
    assert_eq!(merge_pair(&both, &gone, Register::merge).winning_login().unwrap().value, None);
}

#[test]
fn write_after_restart_does_not_hide_a_write_lost_in_the_crash() {
    // The first incarnation replicated writes 1 and 2, and then lost write 2 in a crash.
    let base = Register::default().write(dot(1, 1), 10, text_value("base"));
    let forgotten = base.write(dot(1, 2), 20, text_value("acknowledged"));
    let reborn = Dot { origin: origin(1, 2), seq: 1 };
    let after = base.write(reborn, 30, text_value("new"));
    let all = merge_pair(&forgotten, &after, Register::merge);
    assert_eq!(all.writes().len(), 2);
    assert_eq!(merge_pair(&after, &forgotten, Register::merge), all);
}

#[test]
fn counters_add_up_across_replicas_and_restarts() {
    let shared = Counter::default().add(origin(1, 1), 100).unwrap();
    let up = shared.add(origin(2, 1), 7).unwrap();
    let down = shared.add(origin(1, 2), -8).unwrap();
    let all = merge_pair(&merge_pair(&shared, &up, Counter::merge), &down, Counter::merge);
    assert_eq!(all.value(), 99);
    assert_eq!(merge_pair(&all, &up, Counter::merge).value(), 99);
}

#[test]
fn counter_rejects_share_overflow_and_clamps_its_sum() {
    let full = Counter::default().add(origin(1, 1), i64::MAX).unwrap();
    assert!(full.add(origin(1, 1), 1).is_err());
    let more = merge_pair(&full, &full.add(origin(2, 1), i64::MAX).unwrap(), Counter::merge);
    assert_eq!(more.value(), i64::MAX);
    assert!(Counter::default().add(origin(1, 1), i64::MIN).is_err());
}

#[test]
fn revocation_drops_the_content_and_needs_no_full_state() {
    let live = new_session();
    let stamp = Stamp { hlc: 1, origin: origin(2, 1) };
    let revoked = live.to_tombstone(Revocation { stamp, seq: 3, reason: "logout".into() });
    assert_eq!(merge_all([live.clone(), revoked.clone()]), revoked);
    assert_eq!(merge_all([revoked.clone(), live.fragment_with_changes(LiveSessionBody::default())]), revoked);
    assert_eq!(revoked.expires_at_ms(), live.birth.absolute_deadline_ms);
    assert_eq!(revoked.liveness(u64::MAX), SessionValidity::Revoked);
}

#[test]
fn a_session_is_live_until_its_idle_or_absolute_deadline() {
    let mut session = new_session();
    let idle_end_ms = SESSION_CREATED_MS + session.birth.idle_timeout_ms;
    assert_eq!(session.expires_at_ms(), idle_end_ms);
    assert_eq!(session.liveness(idle_end_ms - 1), SessionValidity::Live);
    assert_eq!(session.liveness(idle_end_ms), SessionValidity::Expired);
    let last_seen_ms = session.birth.absolute_deadline_ms - 1;
    session
        .merge(session.fragment_with_changes(LiveSessionBody { last_seen_ms, ..LiveSessionBody::default() }));
    assert_eq!(session.expires_at_ms(), session.birth.absolute_deadline_ms);
    assert_eq!(session.liveness(last_seen_ms), SessionValidity::Live);
}

#[test]
fn latest_idle_timeout_wins_whether_shorter_or_longer() {
    let initial = new_session();
    let set = |state: &Session, dot: Dot, after_ms: u64, timeout_ms: u64| {
        let register = &state.body().unwrap().idle_timeout_ms;
        let idle_timeout_ms = register.write(dot, (SESSION_CREATED_MS + after_ms) << 16, Some(timeout_ms));
        let last_seen_ms = SESSION_CREATED_MS + after_ms;
        merge_pair(
            state,
            &state.fragment_with_changes(LiveSessionBody {
                last_seen_ms,
                idle_timeout_ms,
                ..LiveSessionBody::default()
            }),
            Session::merge,
        )
    };
    let short = set(&initial, dot(1, 1), 10, 2_000);
    assert_eq!((short.idle_timeout_ms(), short.expires_at_ms()), (2_000, SESSION_CREATED_MS + 2_010));
    let long = set(&short, dot(2, 1), 20, 9_000_000);
    assert_eq!(
        long.expires_at_ms(),
        SESSION_CREATED_MS + 9_000_020,
        "the idle timeout must be extendable beyond its initial value"
    );
    let race = merge_pair(&set(&short, dot(3, 1), 30, 5_000), &long, Session::merge);
    assert_eq!(
        race.expires_at_ms(),
        SESSION_CREATED_MS + 5_030,
        "the later of two concurrent changes must win"
    );
    let longest = set(&long, dot(1, 2), 40, u64::MAX);
    assert_eq!(longest.expires_at_ms(), initial.birth.absolute_deadline_ms);
}

#[test]
fn a_partial_record_is_never_live() {
    let partial = new_session().fragment_with_changes(LiveSessionBody {
        last_seen_ms: SESSION_CREATED_MS,
        ..LiveSessionBody::default()
    });
    assert_eq!(partial.liveness(SESSION_CREATED_MS), SessionValidity::Partial);
    assert_eq!(partial.liveness(SESSION_CREATED_MS + 3_600_000), SessionValidity::Partial);
    assert_eq!(partial.liveness(partial.birth.absolute_deadline_ms), SessionValidity::Expired);
    assert_eq!(merge_all([partial, new_session()]).liveness(SESSION_CREATED_MS), SessionValidity::Live);
}

#[test]
fn global_logout_ends_logins_that_had_not_seen_it() {
    let mut epoch = GlobalLogoutVector::default();
    assert!(epoch.are_all_logouts_included_in(&VersionVector::new()));
    let before = epoch.as_version_vector().clone();
    epoch.record_global_logout(dot(1, 4));
    assert!(!epoch.are_all_logouts_included_in(&before));
    let between = epoch.as_version_vector().clone();
    let mut elsewhere = GlobalLogoutVector::default();
    elsewhere.record_global_logout(dot(2, 1));
    epoch.merge(elsewhere);
    assert!(!epoch.are_all_logouts_included_in(&between));
    assert!(epoch.are_all_logouts_included_in(epoch.as_version_vector()));
    assert!(includes_all_writes(epoch.as_version_vector(), &between));
}

#[test]
fn debug_output_hides_user_data() {
    let auth = AuthState {
        principal: "alice".into(),
        csrf_secret: Bytes::from_static(b"hush"),
        ..AuthState::default()
    };
    let mut session = new_session();
    let mut body = LiveSessionBody {
        auth: Register::default().write(dot(1, 1), 1, Some(auth)),
        ..LiveSessionBody::default()
    };
    body.attributes.insert("card".into(), Register::default().write(dot(1, 1), 1, text_value("4711")));
    body.sets
        .entry("devices".into())
        .or_default()
        .insert("phone".into(), SetMemberPresence::default().add(dot(1, 1)));
    session.merge(session.fragment_with_changes(body));
    let shown = format!("{session:?}");
    assert!(["alice", "hush", "4711", "phone"].iter().all(|secret| !shown.contains(secret)), "{shown}");
}

//! Property tests for the CRDT laws and invariants that must hold after any history of writes.

mod examples;

use std::fmt::Debug;

use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;

use super::history::{
    self, ReplicaSimulation, any_history, any_history_of_live_session, is_revoked, merge_all,
};
use super::{
    Counter, CreationMetadata, DecodeLimits, InvalidatedIdUses, LiveSessionBody, Register, Revocation,
    Session, SessionState, SessionValidity, SessionView, SetMemberPresence,
};

fn check_merge_laws<T: Clone + PartialEq + Debug>(
    a: &T,
    b: &T,
    c: &T,
    merge: impl Fn(&mut T, T),
) -> TestCaseResult {
    let join = |a: &T, b: &T| {
        let mut joined = a.clone();
        merge(&mut joined, b.clone());
        joined
    };
    prop_assert_eq!(join(a, b), join(b, a), "commutative");
    prop_assert_eq!(join(&join(a, b), c), join(a, &join(b, c)), "associative");
    prop_assert_eq!(&join(a, a), a, "idempotent");
    let ab = join(a, b);
    prop_assert_eq!(join(&ab, b), ab, "absorbing");
    Ok(())
}

fn pick_three_sessions(world: &ReplicaSimulation, picks: &[prop::sample::Index; 3]) -> [Session; 3] {
    let all = world.states_and_fragments();
    std::array::from_fn(|i| picks[i].get(&all).clone())
}

/// Extracts the same field from the bodies of three sessions, and uses the default value where it is missing.
fn extract_field<T: Default>(sessions: &[Session; 3], get: impl Fn(&LiveSessionBody) -> Option<T>) -> [T; 3] {
    std::array::from_fn(|i| sessions[i].body().and_then(&get).unwrap_or_default())
}

fn small_creation_metadata() -> impl Strategy<Value = CreationMetadata> {
    let times = (0..4_u64, 0..4_u64, 0..4_u64, 1..3_u16);
    ("[ab]", times).prop_map(|(namespace, (hlc, absolute_deadline_ms, idle_timeout_ms, id))| {
        CreationMetadata {
            namespace: namespace.as_str().into(),
            created: super::Stamp { hlc, origin: history::origin(id, 1) },
            absolute_deadline_ms,
            idle_timeout_ms,
            redis_key_generation: super::RedisKeyGeneration::NONE,
            redis_after_delete_rule_code: 0,
        }
    })
}

proptest! {
    #[test]
    fn merge_across_generations_obeys_crdt_laws(
        history in any_history(),
        picks in any::<[prop::sample::Index; 3]>(),
        births in [small_creation_metadata(), small_creation_metadata(), small_creation_metadata()],
        generations in [(0..2_u64, 0..3_u32), (0..2_u64, 0..3_u32), (0..2_u64, 0..3_u32)],
    ) {
        let mut of = pick_three_sessions(&ReplicaSimulation::run(&history), &picks);
        for ((session, birth), (epoch, renewal)) in of.iter_mut().zip(births).zip(generations) {
            session.birth = CreationMetadata { redis_key_generation: super::RedisKeyGeneration { major_version_hlc: epoch, minor_version: renewal }, ..birth };
        }
        let [a, b, c] = of;
        check_merge_laws(&a, &b, &c, Session::merge)?;
    }

    #[test]
    fn session_merge_obeys_crdt_laws(history in any_history(), picks in any::<[prop::sample::Index; 3]>()) {
        let [a, b, c] = pick_three_sessions(&ReplicaSimulation::run(&history), &picks);
        check_merge_laws(&a, &b, &c, Session::merge)?;
    }

    #[test]
    fn merge_of_each_field_obeys_crdt_laws(history in any_history_of_live_session(), picks in any::<[prop::sample::Index; 3]>()) {
        let of = pick_three_sessions(&ReplicaSimulation::run(&history), &picks);
        let [a, b, c] = extract_field(&of, |body| Some(body.clone()));
        check_merge_laws(&a, &b, &c, LiveSessionBody::merge)?;
        let [a, b, c] = extract_field(&of, |body| Some(body.ids.clone()));
        check_merge_laws(&a, &b, &c, Register::merge)?;
        let [a, b, c] = extract_field(&of, |body| Some(body.replays.clone()));
        check_merge_laws(&a, &b, &c, InvalidatedIdUses::merge)?;
        let [a, b, c] = extract_field(&of, |body| Some(body.idle_timeout_ms.clone()));
        check_merge_laws(&a, &b, &c, Register::merge)?;
        let [a, b, c] = extract_field(&of, |body| Some(body.auth.clone()));
        check_merge_laws(&a, &b, &c, Register::merge)?;
        let [a, b, c] = extract_field(&of, |body| body.attributes.get("a").cloned());
        check_merge_laws(&a, &b, &c, Register::merge)?;
        let [a, b, c] = extract_field(&of, |body| body.counters.get("a").cloned());
        check_merge_laws(&a, &b, &c, Counter::merge)?;
        let [a, b, c] = extract_field(&of, |body| body.sets.get("a")?.get(b"x".as_slice()).cloned());
        check_merge_laws(&a, &b, &c, SetMemberPresence::merge)?;
    }

    #[test]
    fn register_fast_path_matches_full_crdt_merge(history in any_history_of_live_session()) {
        let all = ReplicaSimulation::run(&history).states_and_fragments();
        let registers: Vec<_> =
            all.iter().filter_map(|session| session.body()?.attributes.get("a").cloned()).collect();
        for held in &registers {
            for other in registers.iter().filter(|other| !other.is_empty() && !held.is_empty()) {
                let (mut merged, mut joined) = (held.clone(), held.clone());
                merged.merge(other.clone());
                joined.merge_without_fast_paths(other.clone());
                prop_assert_eq!(merged, joined);
            }
        }
    }

    #[test]
    fn creation_metadata_merge_obeys_crdt_laws(a in small_creation_metadata(), b in small_creation_metadata(), c in small_creation_metadata()) {
        check_merge_laws(&a, &b, &c, CreationMetadata::merge)?;
    }

    #[test]
    fn merge_never_extends_a_deadline(a in small_creation_metadata(), b in small_creation_metadata()) {
        let mut merged = a.clone();
        merged.merge(b.clone());
        prop_assert!(merged.absolute_deadline_ms <= a.absolute_deadline_ms.min(b.absolute_deadline_ms));
        prop_assert!(merged.idle_timeout_ms <= a.idle_timeout_ms.min(b.idle_timeout_ms));
    }

    #[test]
    fn revocation_merge_obeys_crdt_laws(stamps in any::<[(u8, u8); 3]>()) {
        let [a, b, c] = stamps.map(|(hlc, id)| Revocation {
            stamp: super::Stamp { hlc: hlc.into(), origin: history::origin(id.into(), 1) },
            seq: hlc.into(),
            reason: format!("{id}").as_str().into(),
        });
        check_merge_laws(&a, &b, &c, Revocation::merge)?;
        let mut first = a.clone();
        first.merge(b.clone());
        prop_assert_eq!(first.stamp, a.stamp.min(b.stamp));
    }

    #[test]
    fn replicas_converge_without_losing_writes(history in any_history(), order in any::<u64>()) {
        let world = ReplicaSimulation::run(&history);
        let states = merge_all(world.replica_states.clone());
        let mut fragments = world.fragments.clone();
        // Shuffle the fragments, because they must not depend on causal delivery.
        fragments.sort_by_key(|fragment| xxhash_rust::xxh3::xxh3_64_with_seed(&fragment.encode(), order));
        let mut twice = fragments.clone();
        twice.reverse();
        prop_assert_eq!(&merge_all(fragments.iter().cloned()), &states);
        prop_assert_eq!(&merge_all(fragments.into_iter().chain(twice)), &states);
        prop_assert!(states.complete);
    }

    #[test]
    fn revocation_is_permanent(history in any_history(), now_ms in any::<u64>()) {
        let world = ReplicaSimulation::run(&history);
        let first = world.fragments.iter().filter_map(|fragment| match &fragment.root {
            SessionState::Revoked(revocation) => Some(revocation.stamp),
            SessionState::Live(_) => None,
        }).min();
        let all = merge_all(world.states_and_fragments());
        match (&all.root, first) {
            (SessionState::Revoked(revocation), Some(first)) => {
                prop_assert_eq!(revocation.stamp, first);
                prop_assert_eq!(all.liveness(now_ms), SessionValidity::Revoked);
            }
            (SessionState::Live(_), None) => {}
            _ => prop_assert!(false, "revoked if and only if someone revoked it"),
        }
        for later in world.states_and_fragments() {
            let mut after = all.clone();
            after.merge(later);
            prop_assert_eq!(is_revoked(&after), is_revoked(&all));
        }
    }

    #[test]
    fn lapse_is_permanent_and_drops_all_content(history in any_history(), now_ms in any::<u64>()) {
        let world = ReplicaSimulation::run(&history);
        let lapses = world.fragments.iter().filter_map(|fragment| fragment.body()?.lapsed);
        let (first, all) = (lapses.min(), merge_all(world.states_and_fragments()));
        let Some(body) = all.body() else { return Ok(()) };
        prop_assert_eq!(body.lapsed, first);
        if let Some(first) = first {
            prop_assert_eq!(all.liveness(now_ms), SessionValidity::Expired);
            prop_assert_eq!(body, &LiveSessionBody::emptied_by_idle_timeout(body.last_seen_ms, first));
            let uses = world.states_and_fragments().into_iter().filter_map(|session| Some(session.body()?.last_seen_ms));
            prop_assert_eq!(Some(body.last_seen_ms), uses.max());
            let state = all.encode();
            let view = SessionView::open(&state, &DecodeLimits::default()).unwrap();
            prop_assert_eq!(view.without_content(), all);
        }
    }

    #[test]
    fn lapse_preserves_the_expiry_time(history in any_history_of_live_session()) {
        for session in ReplicaSimulation::run(&history).states_and_fragments() {
            let Some(body) = session.body() else { continue };
            let stamp = super::Stamp { hlc: 1, origin: history::origin(1, 1) };
            let lapsed = session.to_idle_expired(body.last_seen_ms, stamp);
            prop_assert_eq!(lapsed.expires_at_ms(), session.expires_at_ms());
            prop_assert_eq!(merge_all([session, lapsed.clone()]), lapsed);
        }
    }

    #[test]
    fn nothing_outlives_the_absolute_deadline(history in any_history()) {
        for session in ReplicaSimulation::run(&history).states_and_fragments() {
            let deadline_ms = session.birth.absolute_deadline_ms;
            prop_assert!(session.expires_at_ms() <= deadline_ms);
            let at_deadline = session.liveness(deadline_ms);
            prop_assert!(matches!(at_deadline, SessionValidity::Expired | SessionValidity::Revoked));
        }
    }
}

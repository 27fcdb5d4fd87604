use proptest::prelude::*;

use super::*;
use crate::command::{Changes, Command, Create, Update};
use crate::session::SessionLimits;
use crate::session::durations::DAY_MS;
use crate::step::testing::{dot, run_step};

const NOW_MS: u64 = 1_800_000_000_000;

fn session(at_ms: u64) -> Session {
    let create = Create {
        namespace: "web".into(),
        idle_timeout_ms: 60_000,
        absolute_timeout_ms: 600_000,
        changes: Changes::default(),
    };
    run_step(None, &Command::Create(create), dot(1, 1), at_ms, &SessionLimits::default()).state
}

fn redis_key(at_ms: u64, rule_code: u8) -> Session {
    let mut key = session(at_ms);
    key.birth.redis_key_generation = RedisKeyGeneration::NONE.next_for_key_creation(at_ms);
    key.birth.redis_after_delete_rule_code = rule_code;
    key
}

fn apply(state: &Session, command: &Command, replica: u16) -> Session {
    let at_ms = state.birth.created.wall_ms() + 1;
    run_step(Some(state.clone()), command, dot(replica, 2), at_ms, &SessionLimits::default()).state
}

fn revoked(state: &Session) -> Session {
    apply(state, &Command::Revoke { reason: "logout".into() }, 1)
}

fn merge<'a>(versions: impl IntoIterator<Item = (&'a Session, u8)>) -> MergedVersions {
    let mut merged = MergedVersions::new(true);
    for (index, (state, lineage)) in versions.into_iter().enumerate() {
        merged.add(index, Version::new(state.clone(), [lineage; 16]).unwrap());
    }
    merged
}

#[test]
fn one_version_wins_in_either_order() {
    let old_key = redis_key(NOW_MS, 1);
    let later_ms = NOW_MS + DAY_MS;
    let cases = [
        ("logout", revoked(&session(NOW_MS)), session(NOW_MS), 1),
        ("delete", revoked(&old_key), old_key.clone(), 1),
        ("logout before the restore", revoked(&session(NOW_MS + 5)), session(NOW_MS), 2),
        ("Revoke of an absent key", revoked(&session(later_ms)), old_key.clone(), 2),
        ("reused ID", session(later_ms), revoked(&session(NOW_MS)), 1),
        ("ID that two clusters used", session(NOW_MS + 5), session(NOW_MS), 2),
        ("reused key", redis_key(later_ms, 1), revoked(&old_key), 2),
        ("stale write", revoked(&old_key), redis_key(later_ms, NEVER_RULE_CODE), 2),
    ];
    for (case, winner, loser, lineage) in cases {
        assert_eq!(merge([(&winner, 1), (&loser, lineage)]).needed(), [0], "{case}");
        assert_eq!(merge([(&loser, lineage), (&winner, 1)]).needed(), [1], "{case}");
    }
}

proptest! {
    #[test]
    fn needed_versions_merge_to_the_same_state(parents in prop::collection::vec(any::<prop::sample::Index>(), 0..6)) {
        let changes = Changes { add_counters: vec![("visits".into(), 1)], ..Changes::default() };
        let count = Command::Update(Update { changes, ..Update::default() });
        let mut versions = vec![session(NOW_MS)];
        for (replica, parent) in (2..).zip(parents) {
            versions.insert(parent.index(2), apply(parent.get::<Session>(&versions), &count, replica));
        }
        let all = merge(versions.iter().map(|it| (it, 1)));
        let needed = merge(all.needed().iter().map(|index| (&versions[*index], 1))).into_state().unwrap();
        let visits = needed.body().unwrap().counters.get("visits").map_or(0, crate::session::Counter::value);
        prop_assert_eq!(usize::try_from(visits).unwrap(), versions.len() - 1);
    }
}

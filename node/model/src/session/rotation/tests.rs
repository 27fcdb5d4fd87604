use super::*;
use crate::session::history::origin;

const NOW_MS: u64 = 1_000_000;
const FIRST_ID: SessionIdSecretHash = SessionIdSecretHash::FOR_UNROTATED_ID;

fn hash(number: u8) -> SessionIdSecretHash {
    SessionIdSecretHash([number; 16])
}

/// Returns the register after `replica` rotates the ID at `NOW_MS + after_ms`. A `grace_ms` of 0 simulates a
/// login.
fn rotated(
    from: &Register<Rotation>,
    replica: u16,
    after_ms: u64,
    to: u8,
    grace_ms: u64,
) -> Register<Rotation> {
    let origin = origin(replica, 1);
    let now_ms = NOW_MS + after_ms;
    let stamp = Stamp { hlc: now_ms << 16, origin };
    from.rotate(Dot { origin, seq: after_ms + 1 }, stamp, hash(to), grace_ms, now_ms)
}

fn merge_both_ways(first: &Register<Rotation>, second: &Register<Rotation>) -> Register<Rotation> {
    let mut forward = first.clone();
    let mut backward = second.clone();
    forward.merge(second.clone());
    backward.merge(first.clone());
    assert_eq!(forward, backward);
    forward
}

fn verdict_at(ids: &Register<Rotation>, presented: SessionIdSecretHash, after_ms: u64) -> SessionIdStatus {
    ids.check_id(&presented, NOW_MS + after_ms)
}

#[test]
fn without_a_rotation_the_first_id_is_the_only_one() {
    let ids = Register::default();
    assert_eq!(verdict_at(&ids, FIRST_ID, 0), SessionIdStatus::Current);
    assert_eq!(verdict_at(&ids, hash(1), 0), SessionIdStatus::Unknown);
}

#[test]
fn routine_rotation_accepts_the_old_id_during_the_grace_period() {
    let ids = rotated(&Register::default(), 1, 0, 1, 100);
    assert_eq!(verdict_at(&ids, hash(1), 0), SessionIdStatus::Current);
    assert_eq!(
        (verdict_at(&ids, FIRST_ID, 99), verdict_at(&ids, FIRST_ID, 100)),
        (SessionIdStatus::Alias, SessionIdStatus::Replaced)
    );
    let ids = rotated(&ids, 1, 50, 2, 100);
    assert_eq!(
        (verdict_at(&ids, FIRST_ID, 99), verdict_at(&ids, FIRST_ID, 100)),
        (SessionIdStatus::Alias, SessionIdStatus::Replaced)
    );
    assert_eq!(
        (verdict_at(&ids, hash(1), 149), verdict_at(&ids, hash(1), 150)),
        (SessionIdStatus::Alias, SessionIdStatus::Replaced)
    );
    assert_eq!(verdict_at(&ids, hash(3), 0), SessionIdStatus::Unknown);
}

#[test]
fn login_immediately_invalidates_all_earlier_ids() {
    let ids = rotated(&rotated(&Register::default(), 1, 0, 1, 1_000), 1, 1, 2, 0);
    assert_eq!([FIRST_ID, hash(1)].map(|id| verdict_at(&ids, id, 1)), [SessionIdStatus::Replaced; 2]);
    assert_eq!(verdict_at(&ids, hash(2), 1), SessionIdStatus::Current);
}

#[test]
fn login_wins_over_a_later_concurrent_routine_rotation() {
    let login = rotated(&Register::default(), 1, 0, 1, 0);
    let routine = rotated(&Register::default(), 2, 10, 2, 1_000);
    let ids = merge_both_ways(&login, &routine);
    assert_eq!(verdict_at(&ids, hash(1), 20), SessionIdStatus::Current);
    assert_eq!([FIRST_ID, hash(2)].map(|id| verdict_at(&ids, id, 20)), [SessionIdStatus::Replaced; 2]);
    // The losing ID stays invalid after a further rotation that follows the login.
    let followed = merge_both_ways(&rotated(&login, 1, 5, 3, 1_000), &routine);
    assert_eq!(verdict_at(&followed, hash(3), 20), SessionIdStatus::Current);
    assert_eq!(verdict_at(&followed, hash(1), 20), SessionIdStatus::Alias);
    assert_eq!([FIRST_ID, hash(2)].map(|id| verdict_at(&followed, id, 20)), [SessionIdStatus::Replaced; 2]);
}

#[test]
fn login_wins_over_concurrent_rotation_even_after_a_future_dated_login() {
    const AHEAD_MS: u64 = 3_600_000;
    for replica in [1, 3] {
        let ahead = rotated(&Register::default(), 2, AHEAD_MS, 1, 0);
        let login = rotated(&ahead, replica, 10, 2, 0);
        let routine = rotated(&ahead, 4, 20, 3, 1_000);
        assert!(login.writes()[0].has_no_grace_period() && !routine.writes()[0].has_no_grace_period());
        let ids = merge_both_ways(&login, &routine);
        assert_eq!(verdict_at(&ids, hash(2), 30), SessionIdStatus::Current);
        assert_eq!(
            [FIRST_ID, hash(1), hash(3)].map(|id| verdict_at(&ids, id, 30)),
            [SessionIdStatus::Replaced; 3]
        );
        let followed = merge_both_ways(&rotated(&login, replica, 25, 4, 1_000), &routine);
        assert_eq!(verdict_at(&followed, hash(4), 30), SessionIdStatus::Current);
        assert!(!followed.winning_rotation().unwrap().has_no_grace_period());
        let again = merge_both_ways(&rotated(&login, replica, 26, 5, 0), &rotated(&login, 4, 27, 6, 1_000));
        assert_eq!(verdict_at(&again, hash(5), 30), SessionIdStatus::Current);
    }
}

#[test]
fn losing_routine_rotation_keeps_its_grace_period_after_the_next_rotation() {
    let start = rotated(&Register::default(), 1, 0, 1, 0);
    let early = rotated(&start, 1, 10, 2, 100);
    let late = rotated(&start, 2, 20, 3, 100);
    let ids = merge_both_ways(&early, &late);
    assert_eq!(verdict_at(&ids, hash(3), 30), SessionIdStatus::Current);
    assert_eq!([hash(1), hash(2)].map(|id| verdict_at(&ids, id, 30)), [SessionIdStatus::Alias; 2]);
    assert_eq!(verdict_at(&ids, FIRST_ID, 30), SessionIdStatus::Replaced);
    let next = rotated(&ids, 1, 50, 4, 100);
    assert_eq!(next.writes().len(), 1);
    assert_eq!(
        (verdict_at(&next, hash(2), 109), verdict_at(&next, hash(2), 110)),
        (SessionIdStatus::Alias, SessionIdStatus::Replaced)
    );
    assert_eq!(
        (verdict_at(&next, hash(1), 119), verdict_at(&next, hash(1), 120)),
        (SessionIdStatus::Alias, SessionIdStatus::Replaced)
    );
}

#[test]
fn replaced_id_list_is_bounded_but_the_first_id_stays_known() {
    let mut ids = Register::default();
    for number in 1..=20_u8 {
        ids = rotated(&ids, 1, number.into(), number, 1_000);
    }
    let rotation = ids.winning_rotation().unwrap().value.as_ref().unwrap();
    assert_eq!(rotation.replaced.len(), REPLACED_IDS_MAX);
    assert_eq!(verdict_at(&ids, hash(19), 21), SessionIdStatus::Alias);
    assert_eq!(
        (verdict_at(&ids, hash(2), 21), verdict_at(&ids, FIRST_ID, 21)),
        (SessionIdStatus::Unknown, SessionIdStatus::Replaced)
    );
}

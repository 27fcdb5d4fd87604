use sojourn_model::session::{Origin, ReplicaId};

use super::*;

fn vector(dots: &[(u16, u64)]) -> VersionVector {
    let origin = |replica| Origin { replica: ReplicaId(replica), incarnation: 1 };
    VersionVector { dots: dots.iter().map(|(replica, seq)| (origin(*replica), *seq)).collect() }
}

fn key(number: u16) -> Key {
    let mut key = [0; 16];
    key[..2].copy_from_slice(&number.to_be_bytes());
    Key(key)
}

fn seen(ahead: &mut AheadOfLog, held: &VersionVector, now: Duration) -> VersionVector {
    let mut seen = held.clone();
    ahead.extend(&key(1), &mut seen, held, || now);
    seen
}

#[test]
fn a_record_is_ahead_until_its_entries_have_come() {
    let mut ahead = AheadOfLog::default();
    let (whole, all) = (vector(&[(1, 4)]), vector(&[(1, 4), (2, 9)]));
    ahead.note(key(1), (&whole, &all), &vector(&[(1, 2)]), Duration::ZERO);
    assert_eq!(seen(&mut ahead, &vector(&[(1, 3), (3, 1)]), WAIT_MAX / 2), vector(&[(1, 4), (2, 9), (3, 1)]));
    assert_eq!(ahead.lacked(&key(1), &all), Some(vector(&[(2, 9)])), "it may have been read before");
    assert_eq!(ahead.lacked(&key(1), &whole), Some(vector(&[])));
    assert_eq!(ahead.lacked(&key(2), &all), None);
    let come = vector(&[(1, 5), (2, 9)]);
    assert_eq!(seen(&mut ahead, &come, WAIT_MAX / 2), come);
    assert_eq!(ahead.lacked(&key(1), &all), None);
}

#[test]
fn what_never_comes_is_not_waited_for_for_ever() {
    let (mut ahead, held) = (AheadOfLog::default(), vector(&[]));
    let all = vector(&[(1, 4)]);
    ahead.note(key(1), (&all, &all), &held, Duration::ZERO);
    assert_eq!(seen(&mut ahead, &held, WAIT_MAX), held);
}

#[test]
fn the_oldest_is_forgotten_when_there_are_too_many_and_none_that_has_come_counts() {
    let (mut ahead, held) = (AheadOfLog::default(), vector(&[]));
    let (early, late) = (vector(&[(1, 1)]), vector(&[(1, 2)]));
    for number in 0..u16::try_from(RECORDS_MAX).unwrap() {
        let now = Duration::from_secs(u64::from(number == 7));
        ahead.note(key(number), (&late, &late), &held, now);
    }
    ahead.note(key(2_000), (&late, &late), &held, Duration::from_secs(2));
    assert_eq!(ahead.records.len(), RECORDS_MAX);
    assert!(ahead.lacked(&key(0), &late).is_none() && ahead.lacked(&key(7), &late).is_some());
    ahead.note(key(2_000), (&late, &late), &held, Duration::from_secs(3));
    assert_eq!(ahead.records.len(), RECORDS_MAX, "what is noted already needs no room");
    ahead.note(key(1), (&early, &early), &early, Duration::from_secs(3));
    ahead.note(key(2_001), (&vector(&[(2, 1)]), &vector(&[(2, 1)])), &late, Duration::from_secs(3));
    assert_eq!(ahead.records.len(), 1, "all others have come");
}

#[test]
fn what_is_ahead_is_kept_and_what_has_come_is_not() {
    let (mut ahead, held) = (AheadOfLog::default(), vector(&[(1, 2)]));
    let (early, late) = (vector(&[(1, 2), (2, 3)]), vector(&[(1, 2), (2, 9)]));
    ahead.note(key(1), (&early, &late), &held, Duration::ZERO);
    ahead.note(key(2), (&early, &early), &held, Duration::ZERO);
    ahead.note_transfer(&vector(&[(3, 1)]), &held, Duration::ZERO);
    let kept = |held: &VersionVector, now: Duration| {
        let mut bytes = Vec::new();
        ahead.encode(held, now, &mut bytes);
        let mut reader = Reader::new(bytes.into());
        let mut kept = AheadOfLog::decode(&mut reader).unwrap();
        assert!(reader.is_empty());
        kept.wait_anew(Duration::ZERO);
        kept
    };
    assert_eq!(kept(&held, Duration::ZERO), ahead);
    assert_eq!(kept(&held, WAIT_MAX), AheadOfLog::default(), "a start does not wait for it again");
    let held = vector(&[(1, 2), (2, 3), (3, 1)]);
    let mut kept = kept(&held, Duration::ZERO);
    assert_eq!((kept.records.len(), kept.transfer.is_some()), (1, false));
    assert_eq!(seen(&mut kept, &held, WAIT_MAX / 2), vector(&[(1, 2), (2, 9), (3, 1)]));
    kept.lose(&key(1));
    assert_eq!(kept.lacked(&key(1), &late), Some(late), "the disk has lost it");
}

#[test]
fn what_arrives_may_be_in_any_record() {
    let (mut ahead, held) = (AheadOfLog::default(), vector(&[(1, 2)]));
    ahead.note_transfer(&vector(&[(1, 4)]), &held, Duration::ZERO);
    ahead.note_transfer(&vector(&[(1, 3), (2, 1)]), &held, Duration::ZERO);
    let all = vector(&[(1, 4), (2, 1)]);
    assert_eq!(seen(&mut ahead, &held, WAIT_MAX / 2), all);
    assert_eq!(ahead.lacked(&key(1), &all), None, "who knows which of them it has");
    let mut all_seen = held.clone();
    ahead.extend_all(&mut all_seen, &held, WAIT_MAX / 2);
    assert_eq!(all_seen, all);
    assert_eq!((seen(&mut ahead, &held, WAIT_MAX), ahead.transfer), (held, None), "or for ever");
}

#[test]
fn what_is_noted_again_and_again_is_not_waited_for_for_ever() {
    let held = vector(&[]);
    let lost = vector(&[(1, 4)]);
    for is_transfer in [false, true] {
        let mut ahead = AheadOfLog::default();
        let tell = |ahead: &mut AheadOfLog, also: u64, now: Duration| {
            let all = vector(&[(1, 4), (2, also)]);
            match is_transfer {
                true => ahead.note_transfer(&all, &held, now),
                false => ahead.note(key(1), (&all, &all), &held, now),
            }
            seen(ahead, &held, now)
        };
        assert_eq!(tell(&mut ahead, 1, Duration::ZERO), vector(&[(1, 4), (2, 1)]));
        assert_eq!(tell(&mut ahead, 2, WAIT_MAX / 2), vector(&[(1, 4), (2, 2)]));
        for now in [WAIT_MAX, WAIT_MAX + WAIT_MAX / 4] {
            assert_eq!(tell(&mut ahead, 2, now), vector(&[(2, 2)]), "the other was lost");
        }
        assert_eq!(tell(&mut ahead, 3, WAIT_MAX * 9), vector(&[(2, 3)]), "its origin goes on");
        ahead.note(key(2), (&lost, &lost), &held, WAIT_MAX);
        assert!(!ahead.records.contains_key(&key(2)), "nor for another record");
    }
}

#[test]
fn what_was_given_up_is_waited_for_again_once_more_of_its_origin_comes() {
    let mut ahead = AheadOfLog::default();
    let all = vector(&[(1, 4)]);
    ahead.note(key(1), (&all, &all), &vector(&[]), Duration::ZERO);
    assert_eq!(seen(&mut ahead, &vector(&[]), WAIT_MAX), vector(&[]));
    let held = vector(&[(1, 1)]);
    ahead.note(key(1), (&all, &all), &held, WAIT_MAX);
    assert_eq!(seen(&mut ahead, &held, WAIT_MAX), all);
    let later = vector(&[(1, 5)]);
    ahead.note(key(1), (&later, &later), &held, WAIT_MAX + WAIT_MAX / 2);
    assert_eq!(seen(&mut ahead, &held, WAIT_MAX * 2), later);
}

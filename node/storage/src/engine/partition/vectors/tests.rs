use bytes::Bytes;
use proptest::prelude::*;
use sojourn_model::session::ReplicaId;

use super::*;

fn dot(replica: u16, seq: u64) -> Dot {
    Dot { origin: Origin { replica: ReplicaId(replica), incarnation: 1 }, seq }
}

#[test]
fn gaps_hold_the_vector_back_until_they_are_filled() {
    let mut vectors = Vectors::default();
    assert_eq!(vectors.add(dot(1, 1)), Added::New);
    assert_eq!(vectors.add(dot(1, 3)), Added::New);
    assert_eq!(vectors.add(dot(1, 3)), Added::Known);
    assert_eq!(vectors.contiguous().get(&dot(1, 1).origin), 1);
    assert_eq!(vectors.add(dot(1, 2)), Added::New);
    assert_eq!(vectors.contiguous().get(&dot(1, 1).origin), 3);
    assert_eq!(vectors.early.count(), 0);
}

#[test]
fn what_was_seen_beyond_a_gap_is_named() {
    let mut vectors = Vectors::default();
    vectors.add(dot(1, 1));
    vectors.add(dot(1, 5));
    assert_eq!(vectors.contiguous().get(&dot(1, 1).origin), 1);
    assert_eq!(vectors.seen().get(&dot(1, 1).origin), 5);
}

#[test]
fn what_was_refused_leaves_no_gap_and_is_taken_later() {
    let mut vectors = Vectors::default();
    vectors.refuse(dot(1, 1), 0);
    vectors.refuse(dot(1, 1), 0);
    assert!(vectors.lacks_some());
    assert_eq!(vectors.add(dot(1, 2)), Added::New);
    assert_eq!(vectors.contiguous().get(&dot(1, 1).origin), 2);
    assert!(!vectors.contains(dot(1, 1)) && vectors.contains(dot(1, 2)));
    let mut bytes = Vec::new();
    vectors.encode(&mut bytes);
    assert_eq!(Vectors::decode(&mut Reader::new(Bytes::from(bytes))), Ok(vectors.clone()));
    assert_eq!(vectors.add(dot(1, 1)), Added::New);
    assert_eq!(vectors.add(dot(1, 1)), Added::Known);
    assert!(!vectors.lacks_some());
    for seq in 0..2_000 {
        vectors.refuse(dot(2, seq), 0);
    }
    assert_eq!(vectors.refused.len(), REFUSED_MAX);
    let all = vectors.contiguous().clone();
    vectors.join(&all);
    assert!(vectors.refused.is_empty());
}

#[test]
fn peers_are_told_of_a_refused_entry_until_a_sound_copy_comes_or_time_passes() {
    let origin = dot(1, 1).origin;
    let mut vectors = Vectors::default();
    for seq in [1, 2, 4] {
        vectors.add(dot(1, seq));
    }
    vectors.refuse(dot(1, 3), 1_000);
    vectors.refuse(dot(2, 1), 1_000);
    assert_eq!(vectors.contiguous().get(&origin), 4);
    assert_eq!(vectors.advertised(1_000 + REFUSED_ADVERTISED_MS - 1).get(&origin), 2);
    assert_eq!(vectors.advertised(1_000).get(&dot(2, 1).origin), 0);
    assert_eq!(vectors.advertised(1_000 + REFUSED_ADVERTISED_MS), *vectors.contiguous());
    let token = |seq| VersionVector::from(crdts::Dot::new(origin, seq));
    assert!(vectors.covers(&token(2), 1_000) && !vectors.covers(&token(3), 1_000));
    assert!(vectors.covers(&token(4), 1_000 + REFUSED_ADVERTISED_MS) && !vectors.covers(&token(5), u64::MAX));
    vectors.add(dot(1, 3));
    assert_eq!(vectors.advertised(1_000).get(&origin), 4);
    assert!(vectors.covers(&token(4), 1_000));
}

#[test]
fn what_nobody_holds_is_skipped_and_taken_if_it_comes_all_the_same() {
    let origin = dot(1, 1).origin;
    let mut vectors = Vectors::default();
    [1, 5, 9].into_iter().for_each(|seq| assert_eq!(vectors.add(dot(1, seq)), Added::New));
    assert_eq!(vectors.gaps().collect::<Vec<_>>(), [(origin, 2, 4)]);
    assert!(!vectors.skip((origin, 2, 3)) && !vectors.skip((origin, 6, 8)));
    assert!(vectors.skip((origin, 2, 4)));
    assert_eq!(vectors.contiguous().get(&origin), 5);
    assert_eq!(vectors.advertised(0).get(&origin), 5, "peers have said that they cannot fill it");
    assert!(!vectors.contains(dot(1, 3)) && vectors.contains(dot(1, 5)) && vectors.lacks_some());
    for (from, held) in [(1, Some(1)), (2, Some(5)), (4, Some(5)), (6, Some(9)), (10, None)] {
        assert_eq!(vectors.next_held(origin, from), held, "{from}");
    }
    let mut bytes = Vec::new();
    vectors.encode(&mut bytes);
    assert_eq!(Vectors::decode(&mut Reader::new(Bytes::from(bytes))), Ok(vectors.clone()));
    assert_eq!((vectors.add(dot(1, 3)), vectors.add(dot(1, 3))), (Added::New, Added::Known));
    assert_eq!(vectors.next_held(origin, 2), Some(3));
    vectors.refuse(dot(1, 6), 0);
    assert_eq!(vectors.next_held(origin, 6), Some(9));
    let all = vectors.contiguous().clone();
    vectors.join(&all);
    assert!(vectors.contains(dot(1, 2)) && !vectors.lacks_some(), "a transfer covers it");
}

#[test]
fn number_zero_is_no_dot() {
    let mut vectors = Vectors::default();
    assert_eq!(vectors.add(dot(1, 0)), Added::Known);
    assert!(!vectors.has_room_for(dot(1, 0)));
}

proptest! {
    #[test]
    fn any_order_ends_at_the_same_vector(seqs in Just((1u64..60).collect::<Vec<_>>()).prop_shuffle(), cut in 0usize..59) {
        let mut vectors = Vectors::default();
        for seq in &seqs[..cut] {
            prop_assert_eq!(vectors.add(dot(2, *seq)), Added::New);
        }
        for seq in 1..60 {
            prop_assert_eq!(vectors.contains(dot(2, seq)), seqs[..cut].contains(&seq));
        }
        let mut bytes = Vec::new();
        vectors.encode(&mut bytes);
        let decoded = Vectors::decode(&mut Reader::new(Bytes::from(bytes)));
        prop_assert_eq!(decoded.as_ref(), Ok(&vectors));
        for seq in &seqs {
            vectors.add(dot(2, *seq));
        }
        prop_assert_eq!(vectors.contiguous().get(&dot(2, 1).origin), 59);
        prop_assert_eq!(vectors.early.count(), 0);
    }
}

use bytes::Bytes;
use proptest::prelude::*;
use sojourn_model::session::ReplicaId;

use super::*;

fn dot(replica: u16, seq: u64) -> Dot {
    Dot { origin: Origin { replica: ReplicaId(replica), incarnation: 1 }, seq }
}

#[test]
fn contiguous_vector_stops_at_gap_until_it_is_filled() {
    let mut vectors = ReceivedDots::default();
    assert_eq!(vectors.add(dot(1, 1)), AddDotOutcome::Added);
    assert_eq!(vectors.add(dot(1, 3)), AddDotOutcome::Added);
    assert_eq!(vectors.add(dot(1, 3)), AddDotOutcome::Duplicate);
    assert_eq!(vectors.gap_free_version_vector().get(&dot(1, 1).origin), 1);
    assert_eq!(vectors.add(dot(1, 2)), AddDotOutcome::Added);
    assert_eq!(vectors.gap_free_version_vector().get(&dot(1, 1).origin), 3);
    assert_eq!(vectors.out_of_order_dots.range_count(), 0);
}

#[test]
fn highest_received_includes_dots_after_a_gap() {
    let mut vectors = ReceivedDots::default();
    vectors.add(dot(1, 1));
    vectors.add(dot(1, 5));
    assert_eq!(vectors.gap_free_version_vector().get(&dot(1, 1).origin), 1);
    assert_eq!(vectors.highest_received_seqs().get(&dot(1, 1).origin), 5);
}

#[test]
fn rejected_entry_leaves_no_gap_and_is_accepted_later() {
    let mut vectors = ReceivedDots::default();
    vectors.mark_rejected(dot(1, 1), 0);
    vectors.mark_rejected(dot(1, 1), 0);
    assert!(vectors.has_rejected_or_skipped_entries());
    assert_eq!(vectors.add(dot(1, 2)), AddDotOutcome::Added);
    assert_eq!(vectors.gap_free_version_vector().get(&dot(1, 1).origin), 2);
    assert!(!vectors.contains(dot(1, 1)) && vectors.contains(dot(1, 2)));
    let mut bytes = Vec::new();
    vectors.encode(&mut bytes);
    assert_eq!(ReceivedDots::decode(&mut ByteReader::new(Bytes::from(bytes))), Ok(vectors.clone()));
    assert_eq!(vectors.add(dot(1, 1)), AddDotOutcome::Added);
    assert_eq!(vectors.add(dot(1, 1)), AddDotOutcome::Duplicate);
    assert!(!vectors.has_rejected_or_skipped_entries());
    for seq in 0..2_000 {
        vectors.mark_rejected(dot(2, seq), 0);
    }
    assert_eq!(vectors.rejected_at_ms_by_dot.len(), REJECTED_DOTS_MAX);
    let all = vectors.gap_free_version_vector().clone();
    vectors.mark_transferred_writes_received(&all);
    assert!(vectors.rejected_at_ms_by_dot.is_empty());
}

#[test]
fn advertised_vector_excludes_rejected_entry_until_resend_or_timeout() {
    let origin = dot(1, 1).origin;
    let mut vectors = ReceivedDots::default();
    for seq in [1, 2, 4] {
        vectors.add(dot(1, seq));
    }
    vectors.mark_rejected(dot(1, 3), 1_000);
    vectors.mark_rejected(dot(2, 1), 1_000);
    assert_eq!(vectors.gap_free_version_vector().get(&origin), 4);
    assert_eq!(vectors.version_vector_for_peers(1_000 + REJECTED_ENTRY_RESEND_WINDOW_MS - 1).get(&origin), 2);
    assert_eq!(vectors.version_vector_for_peers(1_000).get(&dot(2, 1).origin), 0);
    assert_eq!(
        vectors.version_vector_for_peers(1_000 + REJECTED_ENTRY_RESEND_WINDOW_MS),
        *vectors.gap_free_version_vector()
    );
    let token = |seq| VersionVector::from(crdts::Dot::new(origin, seq));
    assert!(
        vectors.has_received_all_writes_in(&token(2), 1_000)
            && !vectors.has_received_all_writes_in(&token(3), 1_000)
    );
    assert!(
        vectors.has_received_all_writes_in(&token(4), 1_000 + REJECTED_ENTRY_RESEND_WINDOW_MS)
            && !vectors.has_received_all_writes_in(&token(5), u64::MAX)
    );
    vectors.add(dot(1, 3));
    assert_eq!(vectors.version_vector_for_peers(1_000).get(&origin), 4);
    assert!(vectors.has_received_all_writes_in(&token(4), 1_000));
}

#[test]
fn skipped_gap_still_accepts_late_entries() {
    let origin = dot(1, 1).origin;
    let mut vectors = ReceivedDots::default();
    [1, 5, 9].into_iter().for_each(|seq| assert_eq!(vectors.add(dot(1, seq)), AddDotOutcome::Added));
    assert_eq!(vectors.first_gap_per_origin().collect::<Vec<_>>(), [(origin, 2, 4)]);
    assert!(!vectors.skip_lost_log_entries((origin, 2, 3)) && !vectors.skip_lost_log_entries((origin, 6, 8)));
    assert!(vectors.skip_lost_log_entries((origin, 2, 4)));
    assert_eq!(vectors.gap_free_version_vector().get(&origin), 5);
    assert_eq!(
        vectors.version_vector_for_peers(0).get(&origin),
        5,
        "the advertised vector must advance past a skipped gap"
    );
    assert!(
        !vectors.contains(dot(1, 3))
            && vectors.contains(dot(1, 5))
            && vectors.has_rejected_or_skipped_entries()
    );
    for (from, expected) in [(1, Some(1)), (2, Some(5)), (4, Some(5)), (6, Some(9)), (10, None)] {
        assert_eq!(vectors.next_received_seq(origin, from), expected, "{from}");
    }
    let mut bytes = Vec::new();
    vectors.encode(&mut bytes);
    assert_eq!(ReceivedDots::decode(&mut ByteReader::new(Bytes::from(bytes))), Ok(vectors.clone()));
    assert_eq!(
        (vectors.add(dot(1, 3)), vectors.add(dot(1, 3))),
        (AddDotOutcome::Added, AddDotOutcome::Duplicate)
    );
    assert_eq!(vectors.next_received_seq(origin, 2), Some(3));
    vectors.mark_rejected(dot(1, 6), 0);
    assert_eq!(vectors.next_received_seq(origin, 6), Some(9));
    let all = vectors.gap_free_version_vector().clone();
    vectors.mark_transferred_writes_received(&all);
    assert!(
        vectors.contains(dot(1, 2)) && !vectors.has_rejected_or_skipped_entries(),
        "a transfer must clear the skipped or rejected entry"
    );
}

#[test]
fn sequence_number_zero_is_never_added() {
    let mut vectors = ReceivedDots::default();
    assert_eq!(vectors.add(dot(1, 0)), AddDotOutcome::Duplicate);
    assert!(!vectors.can_track_dot(dot(1, 0)));
}

proptest! {
    #[test]
    fn any_arrival_order_yields_the_same_vector(seqs in Just((1u64..60).collect::<Vec<_>>()).prop_shuffle(), cut in 0usize..59) {
        let mut vectors = ReceivedDots::default();
        for seq in &seqs[..cut] {
            prop_assert_eq!(vectors.add(dot(2, *seq)), AddDotOutcome::Added);
        }
        for seq in 1..60 {
            prop_assert_eq!(vectors.contains(dot(2, seq)), seqs[..cut].contains(&seq));
        }
        let mut bytes = Vec::new();
        vectors.encode(&mut bytes);
        let decoded = ReceivedDots::decode(&mut ByteReader::new(Bytes::from(bytes)));
        prop_assert_eq!(decoded.as_ref(), Ok(&vectors));
        for seq in &seqs {
            vectors.add(dot(2, *seq));
        }
        prop_assert_eq!(vectors.gap_free_version_vector().get(&dot(2, 1).origin), 59);
        prop_assert_eq!(vectors.out_of_order_dots.range_count(), 0);
    }
}

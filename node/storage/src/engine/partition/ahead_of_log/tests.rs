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

fn visible_writes(
    ahead: &mut WritesReceivedAheadOfLog,
    received: &VersionVector,
    now: Duration,
) -> VersionVector {
    let mut seen = received.clone();
    ahead.extend_version_vector_for_record(&key(1), &mut seen, received, || now);
    seen
}

#[test]
fn tracks_record_until_its_entries_arrive() {
    let mut ahead = WritesReceivedAheadOfLog::default();
    let confirmed = vector(&[(1, 4)]);
    let all = vector(&[(1, 4), (2, 9)]);
    ahead.track_writes_copied_from_peer(key(1), (&confirmed, &all), &vector(&[(1, 2)]), Duration::ZERO);
    assert_eq!(
        visible_writes(&mut ahead, &vector(&[(1, 3), (3, 1)]), LOG_ENTRY_WAIT_TIMEOUT / 2),
        vector(&[(1, 4), (2, 9), (3, 1)])
    );
    assert_eq!(
        ahead.writes_possibly_missing_from_record(&key(1), &all),
        Some(vector(&[(2, 9)])),
        "unconfirmed writes must not count as known in the record"
    );
    assert_eq!(ahead.writes_possibly_missing_from_record(&key(1), &confirmed), Some(vector(&[])));
    assert_eq!(ahead.writes_possibly_missing_from_record(&key(2), &all), None);
    let arrived = vector(&[(1, 5), (2, 9)]);
    assert_eq!(visible_writes(&mut ahead, &arrived, LOG_ENTRY_WAIT_TIMEOUT / 2), arrived);
    assert_eq!(ahead.writes_possibly_missing_from_record(&key(1), &all), None);
}

#[test]
fn stops_waiting_for_entry_after_timeout() {
    let mut ahead = WritesReceivedAheadOfLog::default();
    let received = vector(&[]);
    let all = vector(&[(1, 4)]);
    ahead.track_writes_copied_from_peer(key(1), (&all, &all), &received, Duration::ZERO);
    assert_eq!(visible_writes(&mut ahead, &received, LOG_ENTRY_WAIT_TIMEOUT), received);
}

#[test]
fn full_tracker_drops_arrived_records_before_evicting_the_oldest() {
    let mut ahead = WritesReceivedAheadOfLog::default();
    let received = vector(&[]);
    let early = vector(&[(1, 1)]);
    let late = vector(&[(1, 2)]);
    for number in 0..u16::try_from(TRACKED_RECORDS_AHEAD_OF_LOG_MAX).unwrap() {
        let now = Duration::from_secs(u64::from(number == 7));
        ahead.track_writes_copied_from_peer(key(number), (&late, &late), &received, now);
    }
    ahead.track_writes_copied_from_peer(key(2_000), (&late, &late), &received, Duration::from_secs(2));
    assert_eq!(ahead.awaited_entries_by_record_key.len(), TRACKED_RECORDS_AHEAD_OF_LOG_MAX);
    assert!(
        ahead.writes_possibly_missing_from_record(&key(0), &late).is_none()
            && ahead.writes_possibly_missing_from_record(&key(7), &late).is_some()
    );
    ahead.track_writes_copied_from_peer(key(2_000), (&late, &late), &received, Duration::from_secs(3));
    assert_eq!(
        ahead.awaited_entries_by_record_key.len(),
        TRACKED_RECORDS_AHEAD_OF_LOG_MAX,
        "re-tracking a record must not evict another"
    );
    ahead.track_writes_copied_from_peer(key(1), (&early, &early), &early, Duration::from_secs(3));
    ahead.track_writes_copied_from_peer(
        key(2_001),
        (&vector(&[(2, 1)]), &vector(&[(2, 1)])),
        &late,
        Duration::from_secs(3),
    );
    assert_eq!(
        ahead.awaited_entries_by_record_key.len(),
        1,
        "records whose entries have arrived must be dropped"
    );
}

#[test]
fn encoding_keeps_only_awaited_writes() {
    let mut ahead = WritesReceivedAheadOfLog::default();
    let received = vector(&[(1, 2)]);
    let early = vector(&[(1, 2), (2, 3)]);
    let late = vector(&[(1, 2), (2, 9)]);
    ahead.track_writes_copied_from_peer(key(1), (&early, &late), &received, Duration::ZERO);
    ahead.track_writes_copied_from_peer(key(2), (&early, &early), &received, Duration::ZERO);
    ahead.track_writes_in_partition_copy(key(1), &vector(&[(3, 1)]), &received, Duration::ZERO);
    let restored = |received: &VersionVector, now: Duration| {
        let mut bytes = Vec::new();
        ahead.encode(received, now, &mut bytes);
        let mut reader = ByteReader::new(bytes.into());
        let mut restored = WritesReceivedAheadOfLog::decode(&mut reader).unwrap();
        assert!(reader.is_empty());
        restored.reset_arrival_deadlines(Duration::ZERO);
        restored
    };
    let without_filter = WritesReceivedAheadOfLog { records_in_partition_copy: None, ..ahead.clone() };
    assert_eq!(restored(&received, Duration::ZERO), without_filter);
    assert_eq!(
        restored(&received, LOG_ENTRY_WAIT_TIMEOUT),
        WritesReceivedAheadOfLog::default(),
        "timed-out writes must not be awaited after a restart"
    );
    let received = vector(&[(1, 2), (2, 3), (3, 1)]);
    let mut restored = restored(&received, Duration::ZERO);
    assert_eq!(
        (restored.awaited_entries_by_record_key.len(), restored.entries_awaited_for_partition_copy.is_some()),
        (1, false)
    );
    assert_eq!(
        visible_writes(&mut restored, &received, LOG_ENTRY_WAIT_TIMEOUT / 2),
        vector(&[(1, 2), (2, 9), (3, 1)])
    );
    restored.mark_record_lost(&key(1));
    assert_eq!(
        restored.writes_possibly_missing_from_record(&key(1), &late),
        Some(late),
        "a lost record must not count as having the writes"
    );
}

#[test]
fn transfer_writes_are_awaited_until_the_timeout() {
    let mut ahead = WritesReceivedAheadOfLog::default();
    let received = vector(&[(1, 2)]);
    ahead.track_writes_in_partition_copy(key(1), &vector(&[(1, 4)]), &received, Duration::ZERO);
    ahead.track_writes_in_partition_copy(key(1), &vector(&[(1, 3), (2, 1)]), &received, Duration::ZERO);
    let all = vector(&[(1, 4), (2, 1)]);
    assert_eq!(visible_writes(&mut ahead, &received, LOG_ENTRY_WAIT_TIMEOUT / 2), all);
    assert_eq!(
        ahead.writes_possibly_missing_from_record(&key(1), &all),
        None,
        "a transfer's writes must not count as known in any one record"
    );
    let mut all_seen = received.clone();
    ahead.merge_all_into_version_vector(&mut all_seen, &received, LOG_ENTRY_WAIT_TIMEOUT / 2);
    assert_eq!(all_seen, all);
    assert_eq!(
        (
            visible_writes(&mut ahead, &received, LOG_ENTRY_WAIT_TIMEOUT),
            ahead.entries_awaited_for_partition_copy
        ),
        (received, None),
        "a transfer's writes must not be awaited past the timeout"
    );
}

#[test]
fn repeated_merges_do_not_extend_the_timeout() {
    let received = vector(&[]);
    let lost = vector(&[(1, 4)]);
    for is_transfer in [false, true] {
        let mut ahead = WritesReceivedAheadOfLog::default();
        let merge_and_read = |ahead: &mut WritesReceivedAheadOfLog, second_origin_seq: u64, now: Duration| {
            let all = vector(&[(1, 4), (2, second_origin_seq)]);
            match is_transfer {
                true => ahead.track_writes_in_partition_copy(key(1), &all, &received, now),
                false => ahead.track_writes_copied_from_peer(key(1), (&all, &all), &received, now),
            }
            visible_writes(ahead, &received, now)
        };
        assert_eq!(merge_and_read(&mut ahead, 1, Duration::ZERO), vector(&[(1, 4), (2, 1)]));
        assert_eq!(merge_and_read(&mut ahead, 2, LOG_ENTRY_WAIT_TIMEOUT / 2), vector(&[(1, 4), (2, 2)]));
        for now in [LOG_ENTRY_WAIT_TIMEOUT, LOG_ENTRY_WAIT_TIMEOUT + LOG_ENTRY_WAIT_TIMEOUT / 4] {
            assert_eq!(
                merge_and_read(&mut ahead, 2, now),
                vector(&[(2, 2)]),
                "a repeated merge must not extend a lost write's timeout"
            );
        }
        assert_eq!(
            merge_and_read(&mut ahead, 3, LOG_ENTRY_WAIT_TIMEOUT * 9),
            vector(&[(2, 3)]),
            "a new write from the same origin must be tracked"
        );
        ahead.track_writes_copied_from_peer(key(2), (&lost, &lost), &received, LOG_ENTRY_WAIT_TIMEOUT);
        assert!(
            !ahead.awaited_entries_by_record_key.contains_key(&key(2)),
            "lost writes must not be awaited for another record"
        );
    }
}

#[test]
fn abandoned_write_is_awaited_again_after_its_origin_advances() {
    let mut ahead = WritesReceivedAheadOfLog::default();
    let all = vector(&[(1, 4)]);
    ahead.track_writes_copied_from_peer(key(1), (&all, &all), &vector(&[]), Duration::ZERO);
    assert_eq!(visible_writes(&mut ahead, &vector(&[]), LOG_ENTRY_WAIT_TIMEOUT), vector(&[]));
    let received = vector(&[(1, 1)]);
    ahead.track_writes_copied_from_peer(key(1), (&all, &all), &received, LOG_ENTRY_WAIT_TIMEOUT);
    assert_eq!(visible_writes(&mut ahead, &received, LOG_ENTRY_WAIT_TIMEOUT), all);
    let later = vector(&[(1, 5)]);
    ahead.track_writes_copied_from_peer(
        key(1),
        (&later, &later),
        &received,
        LOG_ENTRY_WAIT_TIMEOUT + LOG_ENTRY_WAIT_TIMEOUT / 2,
    );
    assert_eq!(visible_writes(&mut ahead, &received, LOG_ENTRY_WAIT_TIMEOUT * 2), later);
}

#[test]
fn large_transfer_spares_other_records_until_a_restart() {
    let mut ahead = WritesReceivedAheadOfLog::default();
    let received = vector(&[]);
    for number in 0..1_000 {
        ahead.track_writes_in_transferred_record(key(number), &vector(&[(1, 4)]), &received, Duration::ZERO);
    }
    let count_affected = |ahead: &mut WritesReceivedAheadOfLog, numbers: std::ops::Range<u16>| {
        let is_affected = |number: &u16| {
            let mut token = received.clone();
            ahead.extend_version_vector_for_record(&key(*number), &mut token, &received, || Duration::ZERO);
            token != received
        };
        numbers.filter(is_affected).count()
    };
    assert_eq!(count_affected(&mut ahead, 0..1_000), 1_000);
    assert!(count_affected(&mut ahead, 1_000..11_000) < 30);

    let mut checkpoint = Vec::new();
    ahead.encode(&received, Duration::ZERO, &mut checkpoint);
    let mut restarted = WritesReceivedAheadOfLog::decode(&mut ByteReader::new(checkpoint.into())).unwrap();
    restarted.reset_arrival_deadlines(Duration::ZERO);
    restarted.track_writes_in_transferred_record(key(2_000), &vector(&[(1, 5)]), &received, Duration::ZERO);
    assert_eq!(count_affected(&mut restarted, 0..1_000), 1_000);
}

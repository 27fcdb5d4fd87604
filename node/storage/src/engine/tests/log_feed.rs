//! Tests tailing the log, and the cache of ended sessions.

use sojourn_model::feed::{ChangeFeedReaderProgress, DeliveryDecision};

use super::*;

const NO_LIMIT: usize = usize::MAX;

/// Reads all entries after the reader's version vector. Returns their dots, and the number of ranges that
/// were reported as lost.
async fn read_all_unread(
    engine: &Engine,
    partition: Partition,
    progress: &mut ChangeFeedReaderProgress,
) -> (Vec<Dot>, usize) {
    let mut delivered = Vec::new();
    let mut lost = 0;
    loop {
        let beyond = engine
            .log_entries_after_version_vector(
                partition,
                progress.delivered_vector(),
                &RetiredOrigins::default(),
            )
            .await;
        if beyond.is_empty() {
            return (delivered, lost);
        }
        for (origin, last) in beyond.vacant {
            progress.skip_missing_log_entries(origin, last);
        }
        for (origin, last) in beyond.lost {
            progress.skip_seqs_deleted_from_log(origin, last);
            lost += 1;
        }
        for entry in beyond.entries {
            assert!(progress.advance_to(entry.dot()), "{:?} was delivered twice", entry.dot());
            delivered.push(entry.dot());
        }
    }
}

#[tokio::test]
async fn reader_gets_local_and_remote_entries_in_arrival_order() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    let position = to.log_end();
    run_command(&from, 1, create_command()).await.unwrap();
    run_command(&to, 2, create_command()).await.unwrap();
    to.apply_remote_entries(all_log_entries(&from).await).await.unwrap();
    run_command(&to, 2, set_attribute("a", "b")).await.unwrap();
    let (entries, end) = to.entries_after_position(position, NO_LIMIT).unwrap();
    let writers: Vec<u16> = entries.iter().map(|entry| entry.origin.replica.0).collect();
    assert_eq!((writers, end), (vec![2, 1, 2], to.log_end()));
    let (first, then) = to.entries_after_position(position, 1).unwrap();
    let (rest, end) = to.entries_after_position(then, NO_LIMIT).unwrap();
    assert_eq!([first, rest].concat(), entries);
    assert_eq!(to.entries_after_position(end, NO_LIMIT).unwrap().0, []);
    let grown = to.wait_for_log_change(end, to.unlogged_version_vector_change_count());
    let (grown, written) = tokio::join!(
        tokio::time::timeout(Duration::from_secs(30), grown),
        run_command(&to, 2, set_attribute("c", "d"))
    );
    assert!(grown.is_ok() && written.is_ok());
}

#[tokio::test]
async fn reader_resumes_from_version_vector_after_restart() {
    let node = TestNode::new(1);
    let engine = node.open();
    for number in 0..40 {
        run_command(
            &engine,
            number % 4,
            if number < 4 { create_command() } else { set_attribute("a", &number.to_string()) },
        )
        .await
        .unwrap();
    }
    let mut progress = ChangeFeedReaderProgress::default();
    let first = engine
        .log_entries_after_version_vector(
            Partition(0),
            progress.delivered_vector(),
            &RetiredOrigins::default(),
        )
        .await
        .entries;
    assert!(first.len() < 40, "the log must span several blocks");
    first.iter().for_each(|entry| assert!(progress.advance_to(entry.dot())));
    engine.wait_until_log_synced().await.unwrap();
    let engine = node.crash_and_reopen(engine);
    run_command(&engine, 1, set_attribute("a", "after")).await.unwrap();
    let (delivered, lost) = read_all_unread(&engine, Partition(0), &mut progress).await;
    assert_eq!((first.len() + delivered.len(), lost), (41, 0));
    assert_eq!(progress.delivered_vector(), &engine.gap_free_version_vector(Partition(0)).0);
}

#[tokio::test]
async fn reports_truncated_entries_as_lost_and_delivers_the_rest() {
    let mut node = TestNode::new(1);
    (node.config.log_memory_bytes_max, node.config.log_disk_bytes_max) = (0, 4_096);
    let engine = node.open();
    let position = engine.log_end();
    run_command(&engine, 1, create_command()).await.unwrap();
    for number in 0..200 {
        run_command(&engine, 1, set_attribute("a", &number.to_string())).await.unwrap();
    }
    engine.shared.run_checkpoint().await.unwrap();
    assert_eq!(engine.entries_after_position(position, NO_LIMIT), None);
    let mut progress = ChangeFeedReaderProgress::default();
    let (delivered, lost) = read_all_unread(&engine, Partition(0), &mut progress).await;
    assert_eq!(lost, 1);
    assert!(!delivered.is_empty() && delivered.len() < 201);
    assert!(
        delivered.windows(2).all(|pair| pair[1].seq == pair[0].seq + 1)
            && delivered.last().unwrap().seq == 201
    );
}

#[tokio::test]
async fn out_of_order_entries_are_delivered_after_gap_is_filled() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    run_command(&from, 1, create_command()).await.unwrap();
    for value in ["b", "c", "d"] {
        run_command(&from, 1, set_attribute("a", value)).await.unwrap();
    }
    let mut entries = all_log_entries(&from).await;
    let mut progress = ChangeFeedReaderProgress::starting_after(
        to.gap_free_version_vector(Partition(0)).0,
        RetiredOrigins::default(),
    );
    let missing_entry = entries.remove(1);
    to.apply_remote_entries(entries).await.unwrap();
    let (delivered, _) = read_all_unread(&to, Partition(0), &mut progress).await;
    assert_eq!(delivered.len(), 1);
    to.apply_remote_entries(vec![missing_entry]).await.unwrap();
    let (delivered, _) = read_all_unread(&to, Partition(0), &mut progress).await;
    assert_eq!(delivered.iter().map(|dot| dot.seq).collect::<Vec<_>>(), [2, 3, 4]);
}

#[tokio::test]
async fn reader_skips_rejected_entry_and_later_gets_intact_copy() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    run_command(&from, 1, create_command()).await.unwrap();
    run_command(&from, 1, set_attribute("a", "b")).await.unwrap();
    run_command(&from, 1, set_attribute("a", "c")).await.unwrap();
    let entries = all_log_entries(&from).await;
    let jumps = to.unlogged_version_vector_change_count();
    let poison = LogEntry { fragment: entries[1].fragment.slice(..3), ..entries[1].clone() };
    to.apply_remote_entries(vec![entries[0].clone(), poison, entries[2].clone()]).await.unwrap();
    assert!(to.unlogged_version_vector_change_count() > jumps);
    let mut progress = ChangeFeedReaderProgress::default();
    let (delivered, lost) = read_all_unread(&to, Partition(0), &mut progress).await;
    assert_eq!((delivered.iter().map(|dot| dot.seq).collect::<Vec<_>>(), lost), (vec![1, 3], 0));
    let position = to.log_end();
    to.apply_remote_entries(vec![entries[1].clone()]).await.unwrap();
    let intact = to.entries_after_position(position, NO_LIMIT).unwrap().0;
    assert_eq!(intact.len(), 1);
    assert_eq!(
        (progress.decide_delivery(intact[0].dot()), progress.decide_delivery(intact[0].dot())),
        (DeliveryDecision::Next, DeliveryDecision::Known)
    );
}

#[tokio::test]
async fn reader_reports_transferred_writes_as_lost_and_continues() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    run_command(&from, 1, create_command()).await.unwrap();
    let full = from.read(key(1)).await.unwrap().unwrap();
    let mut progress = ChangeFeedReaderProgress::starting_after(
        to.gap_free_version_vector(Partition(0)).0,
        RetiredOrigins::default(),
    );
    let jumps = to.unlogged_version_vector_change_count();
    to.merge_peer_records(Partition(0), vec![(key(1), full.state)], partition_coverage(full.vector))
        .await
        .unwrap();
    assert!(to.unlogged_version_vector_change_count() > jumps);
    assert_eq!(read_all_unread(&to, Partition(0), &mut progress).await, (vec![], 1));
    run_command(&from, 1, set_attribute("a", "b")).await.unwrap();
    to.apply_remote_entries(all_log_entries(&from).await).await.unwrap();
    let (delivered, lost) = read_all_unread(&to, Partition(0), &mut progress).await;
    assert_eq!((delivered.len(), lost), (1, 0));
}

#[tokio::test]
async fn caches_last_state_of_ended_session() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    for number in [1, 2] {
        run_command(&from, number, create_command()).await.unwrap();
    }
    let last_state = run_command(&from, 1, set_attribute("a", "b")).await.unwrap().state;
    to.apply_remote_entries(all_log_entries(&from).await).await.unwrap();
    assert_eq!(to.last_live_state(&key(1)), None);
    run_command(&from, 1, Command::Revoke { reason: "logout".into() }).await.unwrap();
    assert_eq!(from.last_live_state(&key(1)), Some(last_state.clone()));
    // Deliver the revocation first as a state, as read repair does, and then as a log entry.
    let ended = from.read(key(1)).await.unwrap().unwrap().state;
    to.merge_peer_records(Partition(0), vec![(key(1), ended)], unknown_coverage()).await.unwrap();
    assert_eq!(to.last_live_state(&key(1)), Some(last_state.clone()));
    to.apply_remote_entries(all_log_entries(&from).await).await.unwrap();
    assert_eq!(to.last_live_state(&key(1)), Some(last_state));
    to.set_clock_verdict(ClockSkewCheckResult {
        state: ClockState::Alone,
        ..ClockSkewCheckResult::default()
    });
    two.clock.0.fetch_add(3_600_000 + 61_001, Ordering::Relaxed);
    to.shared.sweep_expired_records(Partition(0), u64::MAX).await.unwrap();
    assert_eq!(to.recently_expired_sessions(Partition(0)), [(key(2), START_MS + 1_800_000)]);
    assert!(to.expirations_known_since_ms() < START_MS);
}

//! Tests that causal tokens, receipts and feed cursors stay valid after their origins are retired.

use sojourn_model::feed::ChangeFeedReaderProgress;

use super::*;

const PARTITION: Partition = Partition(0);

/// Returns an engine in its third incarnation, after two writes in each of the first two. Also returns the
/// version vector after each write.
async fn open_after_two_restarts(node: &TestNode) -> (Arc<Engine>, Vec<VersionVector>) {
    let mut engine = node.open();
    let mut vectors = Vec::new();
    for number in 1..=4 {
        vectors.push(engine.execute(key(number), create_command(), &synced_options()).await.unwrap().vector);
        if number % 2 == 0 {
            engine = node.crash_and_reopen(engine);
        }
    }
    (engine, vectors)
}

fn retire_earlier_incarnations(engine: &Engine, partition: Partition) {
    let floors = engine
        .retired_origins(partition)
        .with_more_origins_retired(&engine.version_vector_for_peers(partition), |origin| {
            origin != engine.origin()
        });
    engine.retire_origins(partition, floors);
}

/// Reads the log as the change feed does. Returns the key numbers of the entries, and whether any entries
/// were missed.
async fn read_like_change_feed(engine: &Engine, progress: &mut ChangeFeedReaderProgress) -> (Vec<u8>, bool) {
    let mut keys = Vec::new();
    let mut has_missed = false;
    loop {
        let beyond = engine
            .log_entries_after_version_vector(
                PARTITION,
                progress.delivered_vector(),
                progress.retired_origins(),
            )
            .await;
        if beyond.is_empty() {
            return (keys, has_missed);
        }
        has_missed |= !beyond.lost.is_empty()
            || beyond.retired_origins.is_some_and(|floors| !progress.stop_tracking_origins(&floors));
        beyond.lost.into_iter().for_each(|(origin, last)| progress.skip_seqs_deleted_from_log(origin, last));
        keys.extend(
            beyond
                .entries
                .iter()
                .filter(|entry| progress.advance_to(entry.dot()))
                .map(|entry| entry.key.0[0]),
        );
    }
}

#[tokio::test(start_paused = true)]
async fn retirement_shrinks_tokens_and_keeps_old_tokens_valid() {
    let node = TestNode::new(1);
    let (engine, vectors) = open_after_two_restarts(&node).await;
    retire_earlier_incarnations(&engine, PARTITION);
    engine.persist().await.unwrap();
    let engine = node.crash_and_reopen(engine);

    let token = engine.read(key(1)).await.unwrap().unwrap().vector;
    assert_eq!(token, VersionVector::from(Dot { origin: Origin::RETIRED, seq: 4 }));
    for earlier in &vectors {
        assert_eq!(engine.wait_for_writes(&key(1), earlier, Duration::ZERO).await, Ok(()));
    }
    let empty = TestNode::new(2).open();
    assert_eq!(empty.wait_for_writes(&key(1), &token, Duration::ZERO).await, Err(ReplicaBehindCausalToken));
}

#[tokio::test(start_paused = true)]
async fn cursor_from_before_retirement_gets_exactly_the_later_entries() {
    let node = TestNode::new(1);
    let (engine, vectors) = open_after_two_restarts(&node).await;
    retire_earlier_incarnations(&engine, PARTITION);
    run_command(&engine, 5, create_command()).await.unwrap();
    for (seen, vector) in (1..).zip(vectors) {
        let mut progress = ChangeFeedReaderProgress::starting_after(vector, RetiredOrigins::default());
        let (mut keys, has_missed) = read_like_change_feed(&engine, &mut progress).await;
        keys.sort_unstable();
        assert_eq!((keys, has_missed), ((seen + 1..=5).collect(), false));
        assert_eq!(progress.delivered_vector().dots.len(), 1, "the cursor must shrink too");
    }
}

#[tokio::test(start_paused = true)]
async fn cursor_misses_retired_entries_only_if_unread_and_not_in_log() {
    let (source, vectors) = open_after_two_restarts(&TestNode::new(1)).await;
    retire_earlier_incarnations(&source, PARTITION);
    let engine = TestNode::new(2).open();
    engine
        .merge_peer_records(
            PARTITION,
            source.scan(PARTITION, None, 9).await.unwrap(),
            partition_coverage(source.version_vector_for_peers(PARTITION)),
        )
        .await
        .unwrap();
    engine.retire_origins(PARTITION, source.retired_origins(PARTITION));
    assert_eq!(engine.version_vector_for_peers(PARTITION), source.version_vector_for_peers(PARTITION));
    for (seen, vector) in (1..).zip(vectors) {
        let followed = read_like_change_feed(
            &engine,
            &mut ChangeFeedReaderProgress::starting_after(vector, RetiredOrigins::default()),
        )
        .await;
        assert_eq!(followed, (Vec::new(), seen < 4));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_global_logout_is_never_reported_as_applied() {
    let node = TestNode::new(1);
    let engine = node.open();
    let key = Key::derive_for_cluster_wide_record(&[1; 32], "principal", &["ada"]);
    let global = engine.partition_for_key(&key);
    let durable = engine
        .execute(key, create_command(), &synced_options())
        .await
        .unwrap()
        .version_vector_covering_write();
    let lost = engine
        .execute(key, add_to_counter(1), &ExecuteOptions::default())
        .await
        .unwrap()
        .version_vector_covering_write();
    let engine = node.crash_and_reopen(engine);
    retire_earlier_incarnations(&engine, global);
    assert_eq!(
        engine.make_logout_vector_comparable(global, durable),
        engine.version_vector_for_peers(global)
    );
    assert_eq!(engine.make_logout_vector_comparable(global, lost.clone()), lost);
}

#[tokio::test(start_paused = true)]
async fn never_retires_current_local_origin() {
    let engine = TestNode::new(1).open();
    run_command(&engine, 1, create_command()).await.unwrap();
    engine.retire_origins(
        PARTITION,
        RetiredOrigins::default()
            .with_more_origins_retired(&engine.version_vector_for_peers(PARTITION), |_| true),
    );
    assert_eq!(run_command(&engine, 2, create_command()).await.unwrap().dot.map(|dot| dot.seq), Some(2));
}

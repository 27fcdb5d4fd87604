//! Tests crashes, disk failures, corruption, checkpoints and log truncation.

use super::*;

#[tokio::test]
async fn synced_writes_survive_crash_and_dots_are_not_reused() {
    let node = TestNode::new(1);
    let mut engine = node.open();
    let mut dots: Vec<Dot> = Vec::new();
    engine.execute(key(1), create_command(), &synced_options()).await.unwrap();
    for round in 0..5 {
        let kept = engine
            .execute(key(1), set_attribute("kept", &round.to_string()), &synced_options())
            .await
            .unwrap();
        let lost = run_command(&engine, 1, set_attribute("lost", "x")).await.unwrap();
        dots.extend(kept.dot.into_iter().chain(lost.dot));
        engine = node.crash_and_reopen(engine);
        assert_eq!(read_attribute(&engine, 1, "kept").await.unwrap(), round.to_string());
        assert_eq!(read_attribute(&engine, 1, "lost").await, None);
    }
    let unique: std::collections::BTreeSet<_> = dots.iter().collect();
    assert_eq!(unique.len(), dots.len(), "a dot was used twice: the incarnation was not advanced");
}

#[tokio::test]
async fn checkpoint_and_log_together_restore_everything() {
    let node = TestNode::new(1);
    let engine = node.open();
    for number in 0..40 {
        engine.execute(key(number), create_command(), &ExecuteOptions::default()).await.unwrap();
        if number == 20 {
            engine.shared.run_checkpoint().await.unwrap();
        }
        engine.execute(key(number / 2), set_attribute("a", "b"), &synced_options()).await.unwrap();
    }
    let before = [engine.digest(Partition(0)), engine.digest(Partition(1))];
    let engine = node.crash_and_reopen(engine);
    assert_eq!([engine.digest(Partition(0)), engine.digest(Partition(1))], before);
    assert_eq!(recompute_digest(&engine, Partition(0)).await, before[0]);
    assert_eq!(all_log_entries(&engine).await.len(), 80);
}

#[tokio::test]
async fn failed_sync_is_not_acknowledged_and_stops_writes() {
    let node = TestNode::new(1);
    let engine = node.open();
    engine.execute(key(1), create_command(), &synced_options()).await.unwrap();
    node.disk.fail_next_sync();
    let unsynced = engine.execute(key(1), set_attribute("a", "b"), &synced_options()).await;
    assert!(matches!(unsynced, Err(EngineError::Unsynced { .. })), "{unsynced:?}");
    assert_eq!(
        read_attribute(&engine, 1, "a").await.unwrap(),
        "b",
        "the unsynced write must stay visible, as peers may have it"
    );
    assert!(matches!(engine.check_writable(), Err(EngineError::NotReady { .. })));
    assert!(matches!(
        run_command(&engine, 1, set_attribute("c", "d")).await,
        Err(EngineError::NotReady { .. })
    ));
}

#[tokio::test]
async fn truncates_log_beyond_its_size_limit() {
    let mut node = TestNode::new(1);
    node.config.log_disk_bytes_max = 4 * 1_024;
    node.config.log_memory_bytes_max = 0;
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    for number in 0..400 {
        run_command(&engine, 1, set_attribute("a", &number.to_string())).await.unwrap();
    }
    engine.shared.run_checkpoint().await.unwrap();
    let origin = engine.origin();
    assert!(engine.read_origin_entries(Partition(0), origin, 0, 1_000).await.is_err());
    assert_eq!(engine.read_origin_entries(Partition(0), origin, 400, 1_000).await.unwrap().len(), 1);
    assert!(engine.stats().log_disk_bytes <= 4 * 1_024);
    engine.shutdown().await;
    drop(engine);
    let engine = node.open();
    assert!(engine.read_origin_entries(Partition(0), origin, 0, 1_000).await.is_err());
    assert_eq!(read_attribute(&engine, 1, "a").await.unwrap(), "399");
}

/// Returns an engine with records 1 to 4, of which record `number` is corrupt on disk.
async fn open_with_corrupt_record(node: &TestNode, number: u8) -> Arc<Engine> {
    use crate::store::keys::{RecordKey, StoreKey};
    let engine = node.open();
    for number in 1..5 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    engine.shutdown().await;
    drop(engine);
    let store_key = RecordKey { partition: Partition(0), key: key(number) }.encode();
    assert!(node.disk.flip_bit(crate::store::Tree::Records, &store_key, 5));
    node.open()
}

#[tokio::test]
async fn corrupt_record_is_quarantined_and_fetched() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let engine = open_with_corrupt_record(&one, 2).await;
    let mut partial_feed = engine.subscribe_incomplete_record_keys();
    assert!(matches!(engine.read(key(2)).await, Err(EngineError::Refused(SessionCommandError::Partial))));
    assert_eq!(partial_feed.next_record_keys().await, [key(2)]);
    assert_eq!((engine.stats().corrupt_records, engine.digest(Partition(0)).records), (1, 3));
    assert!(
        matches!(
            run_command(&engine, 2, create_command()).await,
            Err(EngineError::Refused(SessionCommandError::Partial))
        ),
        "a corrupt record must not be recreated"
    );
    assert!(matches!(
        run_command(&engine, 2, set_attribute("a", "b")).await,
        Err(EngineError::Refused(SessionCommandError::Partial))
    ));
    run_command(&engine, 4, set_attribute("a", "b")).await.unwrap();
    engine.shared.rebuild_digests().await;
    assert_eq!(engine.digest(Partition(0)), recompute_digest(&engine, Partition(0)).await);

    let peer = two.open();
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    engine.shutdown().await;
    let engine = one.crash_and_reopen(engine);
    assert_eq!(
        engine.list_incomplete_record_keys(Partition(0), 9),
        [key(2)],
        "the pending repair must survive a restart"
    );
    let full = peer.read(key(2)).await.unwrap().unwrap();
    let states = vec![(key(2), full.state)];
    let too_old = record_coverage(VersionVector::new());
    for covered in [unknown_coverage(), too_old] {
        engine.merge_peer_records(Partition(0), states.clone(), covered).await.unwrap();
        assert_eq!(
            engine.list_incomplete_record_keys(Partition(0), 9),
            [key(2)],
            "a state that may lack the lost writes must not end the repair"
        );
    }
    engine.merge_peer_records(Partition(0), states, record_coverage(full.vector)).await.unwrap();
    run_command(&engine, 2, set_attribute("a", "b")).await.unwrap();
    assert!(engine.list_incomplete_record_keys(Partition(0), 9).is_empty());
    engine.shared.rebuild_digests().await;
    assert_eq!(engine.digest(Partition(0)), recompute_digest(&engine, Partition(0)).await);
}

#[tokio::test]
async fn abandons_repair_once_up_to_date_peer_has_deleted_record() {
    let one = TestNode::new(1);
    let engine = open_with_corrupt_record(&one, 2).await;
    assert!(
        !engine.abandon_repair_if_deleted_by_peer(key(2), &VersionVector::new()).await.unwrap(),
        "there must be no repair to abandon before the loss is detected"
    );
    assert!(matches!(engine.read(key(2)).await, Err(EngineError::Refused(SessionCommandError::Partial))));
    let lost = engine.highest_received_seqs(Partition(0));
    let mut older = lost.clone();
    older.dots.values_mut().for_each(|seq| *seq -= 1);
    assert!(
        !engine.abandon_repair_if_deleted_by_peer(key(2), &older).await.unwrap(),
        "a lagging peer must not cause the repair to be abandoned"
    );
    assert!(
        !engine.abandon_repair_if_deleted_by_peer(key(1), &lost).await.unwrap(),
        "an intact record must have no repair to abandon"
    );
    assert_eq!(engine.list_incomplete_record_keys(Partition(0), 9), [key(2)]);

    engine.shutdown().await;
    let engine = one.crash_and_reopen(engine);
    assert!(
        engine.abandon_repair_if_deleted_by_peer(key(2), &lost).await.unwrap(),
        "the repair must be abandoned even after a restart"
    );
    assert!(engine.list_incomplete_record_keys(Partition(0), 9).is_empty());
    assert!(engine.read(key(2)).await.unwrap().is_none());
    engine.shared.rebuild_digests().await;
    assert_eq!(engine.digest(Partition(0)), recompute_digest(&engine, Partition(0)).await);
}

#[tokio::test]
async fn does_not_abandon_repair_after_new_fragment_arrives() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let engine = open_with_corrupt_record(&one, 2).await;
    let peer = two.open();
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    assert!(engine.read(key(2)).await.is_err());
    let lost = engine.highest_received_seqs(Partition(0));
    run_command(&peer, 2, set_attribute("a", "b")).await.unwrap();
    engine.apply_remote_entries(all_log_entries(&peer).await).await.unwrap();
    assert!(!engine.abandon_repair_if_deleted_by_peer(key(2), &lost).await.unwrap());
    assert_eq!(engine.list_incomplete_record_keys(Partition(0), 9), [key(2)]);
}

#[tokio::test]
async fn corrupt_record_awaits_repair_until_retention_ends() {
    const LIFETIME_PLUS_MARGIN_MS: u64 = 3_600_000 + 61_000;
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let engine = open_with_corrupt_record(&one, 2).await;
    let peer = two.open();
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    assert!(matches!(engine.read(key(2)).await, Err(EngineError::Refused(SessionCommandError::Partial))));
    let full = peer.read(key(2)).await.unwrap().unwrap();
    let fetch = || {
        let states = vec![(key(2), full.state.clone())];
        engine.merge_peer_records(Partition(0), states, record_coverage(VersionVector::new()))
    };
    advance_clock(&one, LIFETIME_PLUS_MARGIN_MS);
    trust_clock(&engine);
    fetch().await.unwrap();
    assert_eq!(
        engine.list_incomplete_record_keys(Partition(0), 9),
        [key(2)],
        "the repair must stay pending within the clock skew margin"
    );
    advance_clock(&one, 1);
    fetch().await.unwrap();
    assert!(engine.list_incomplete_record_keys(Partition(0), 9).is_empty());
    assert!(engine.read(key(2)).await.unwrap().is_none());
    engine.persist().await.unwrap();
    let engine = one.crash_and_reopen(engine);
    assert!(
        engine.list_incomplete_record_keys(Partition(0), 9).is_empty()
            && engine.read(key(2)).await.unwrap().is_none()
    );
    run_command(&engine, 2, create_command()).await.unwrap();
    engine.shared.rebuild_digests().await;
    assert_eq!(engine.digest(Partition(0)), recompute_digest(&engine, Partition(0)).await);
}

#[tokio::test]
async fn accepts_peer_entry_for_locally_corrupt_record() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let peer = two.open();
    let engine = open_with_corrupt_record(&one, 2).await;
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    run_command(&peer, 2, set_attribute("a", "b")).await.unwrap();
    let entries = peer.read_origin_entries(Partition(0), peer.origin(), 0, 9_000).await.unwrap();
    let applied = engine.apply_remote_entries(entries).await.unwrap();
    assert_eq!((applied.refused.len(), applied.new.len()), (0, 1));
    assert_eq!(engine.stats().corrupt_records, 1);
    assert_eq!(
        engine.list_incomplete_record_keys(Partition(0), 9),
        [key(2)],
        "a record with only a fragment must be listed as partial"
    );
    let full = peer.read(key(2)).await.unwrap().unwrap();
    let covered = record_coverage(full.vector);
    engine.merge_peer_records(Partition(0), vec![(key(2), full.state)], covered).await.unwrap();
    engine.shared.rebuild_digests().await;
    assert_eq!(engine.digest(Partition(0)), peer.digest(Partition(0)));
}

#[tokio::test]
async fn torn_write_crash_preserves_a_prefix_of_writes() {
    for seed in 0..24 {
        let node = TestNode::new(1);
        let engine = node.open();
        engine.execute(key(1), create_command(), &synced_options()).await.unwrap();
        let mut acknowledged = 0;
        for round in 1..=30u64 {
            let is_synced = round == seed % 30;
            let options = if is_synced { synced_options() } else { ExecuteOptions::default() };
            engine.execute(key(1), set_attribute("round", &round.to_string()), &options).await.unwrap();
            engine.execute(key(2 + round as u8), create_command(), &ExecuteOptions::default()).await.unwrap();
            if is_synced {
                acknowledged = round;
            }
            if round % 4 == 0 {
                let block = engine.shared.log.newest_block_number().unwrap();
                engine.shared.log.wait_until_block_written(block).await.unwrap();
            }
            if round % 10 == seed % 10 {
                engine.shared.run_checkpoint().await.unwrap();
            }
        }
        drop(engine);
        node.disk.crash(Crash::Torn { seed });
        let engine = node.open();
        let round = read_attribute(&engine, 1, "round")
            .await
            .map_or(0, |value| std::str::from_utf8(&value).unwrap().parse::<u64>().unwrap());
        assert!(round >= acknowledged, "seed {seed}: lost round {acknowledged}, kept {round}");
        for other in 1..=30u64 {
            let exists = engine.read(key(2 + other as u8)).await.unwrap().is_some();
            assert!(if other < round { exists } else { other == round || !exists }, "seed {seed}: {other}");
        }
        for partition in [Partition(0), Partition(1)] {
            assert_eq!(recompute_digest(&engine, partition).await, engine.digest(partition), "seed {seed}");
        }
        let received_count: u64 = engine.version_vector_for_peers(Partition(0)).dots.values().sum();
        assert_eq!(all_log_entries(&engine).await.len() as u64, received_count, "seed {seed}");
        run_command(&engine, 1, set_attribute("round", "after")).await.unwrap();
    }
}

#[tokio::test]
async fn timestamps_stay_monotonic_across_restart() {
    let node = TestNode::new(1);
    let mut engine = node.open();
    engine.execute(key(1), create_command(), &synced_options()).await.unwrap();
    let mut last = engine.shared.hybrid_clock.lock().last_timestamp();
    for back_ms in [1, 1_000, 6 * 3_600_000] {
        // The crash loses this write locally, but peers may already have its timestamp.
        run_command(&engine, 1, set_attribute("a", "b")).await.unwrap();
        last = last.max(engine.shared.hybrid_clock.lock().last_timestamp());
        node.clock.0.fetch_sub(back_ms, Ordering::Relaxed);
        engine = node.crash_and_reopen(engine);
        engine.execute(key(1), set_attribute("a", "c"), &synced_options()).await.unwrap();
        let stamp = engine.shared.hybrid_clock.lock().last_timestamp();
        assert!(stamp > last, "clock set back {back_ms} ms: {stamp} must follow {last}");
        last = stamp;
        assert_eq!(read_attribute(&engine, 1, "a").await.unwrap(), "c");
    }
}

#[tokio::test]
async fn full_disk_fails_acknowledgment_and_stops_writes() {
    let node = TestNode::new(1);
    let engine = node.open();
    engine.execute(key(1), create_command(), &synced_options()).await.unwrap();
    node.disk.set_capacity_bytes(Some(0));
    let unsynced = engine.execute(key(1), set_attribute("lost", "x"), &synced_options()).await;
    assert!(matches!(unsynced, Err(EngineError::Unsynced { .. })), "{unsynced:?}");
    assert!(engine.check_writable().is_err());
    assert!(run_command(&engine, 2, create_command()).await.is_err());
    assert!(engine.wait_until_log_synced().await.is_err());
    node.disk.set_capacity_bytes(None);
    assert!(engine.check_writable().is_err(), "a disk that failed once must stay unwritable");
    let engine = node.crash_and_reopen(engine);
    assert_eq!(read_attribute(&engine, 1, "lost").await, None);
    engine.execute(key(1), set_attribute("kept", "x"), &synced_options()).await.unwrap();
}

#[tokio::test]
async fn failed_disk_read_stops_writes() {
    let node = TestNode::new(1);
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    engine.shutdown().await;
    drop(engine);
    let engine = node.open();
    node.disk.set_failing(true);
    assert!(matches!(engine.read(key(1)).await, Err(EngineError::Store(_))));
    node.disk.set_failing(false);
    assert!(matches!(run_command(&engine, 2, create_command()).await, Err(EngineError::NotReady { .. })));
}

#[tokio::test]
async fn disk_failure_stops_writes_even_if_request_was_canceled() {
    let node = TestNode::new(1);
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    let partition = engine.partition_for_key(&key(1));
    let origin = engine.origin();
    engine.shutdown().await;
    drop(engine);
    for target in ["a record", "a page of records", "the log", "a command"] {
        let spawn = Arc::new(QueuedSpawn::default());
        let engine = node.open_with_store_and_spawner(Arc::new(node.disk.open()), spawn.clone());
        node.disk.set_failing(true);
        let request = async {
            match target {
                "a record" => drop(engine.read(key(1)).await),
                "a page of records" => drop(engine.scan(partition, None, 9).await),
                "the log" => drop(engine.read_origin_entries(partition, origin, 0, 9).await),
                _ => drop(run_command(&engine, 1, set_attribute("a", "b")).await),
            }
        };
        assert!(futures::poll!(Box::pin(request)).is_pending(), "{target} must require a disk read");
        assert!(engine.check_writable().is_ok(), "the failure must not be detected yet");
        spawn.run_queued();
        assert!(engine.check_writable().is_err(), "{target}");
        node.disk.set_failing(false);
    }
}

#[tokio::test]
async fn failed_checkpoint_stops_writes() {
    let node = TestNode::new(1);
    let engine = node.open();
    engine.execute(key(1), create_command(), &synced_options()).await.unwrap();
    node.disk.set_failing(true);
    assert!(engine.shared.run_checkpoint().await.is_err());
    assert!(matches!(
        run_command(&engine, 1, set_attribute("a", "b")).await,
        Err(EngineError::NotReady { .. })
    ));
    node.disk.set_failing(false);
    let engine = node.crash_and_reopen(engine);
    assert!(engine.read(key(1)).await.unwrap().is_some(), "the record must be recovered from the log");
}

#[tokio::test]
async fn encrypted_store_with_corrupt_values_opens_and_serves_reads() {
    use crate::store::keys::{LogBlockKey, RecordKey, StoreKey};
    use crate::store::{Store, Tree};
    let node = TestNode::new(1);
    let engine = node.open_encrypted();
    for number in 1..6 {
        engine.execute(key(number), create_command(), &synced_options()).await.unwrap();
    }
    engine.shutdown().await;
    drop(engine);
    let store_key = RecordKey { partition: Partition(0), key: key(3) }.encode();
    assert!(node.disk.flip_bit(Tree::Records, &store_key, 200));
    let last = node.disk.open().last_before(Tree::Log, &LogBlockKey::upper_bound()).unwrap().unwrap().0;
    assert!(node.disk.flip_bit(Tree::Log, &last, 200));
    let engine = node.open_encrypted();
    let keys: Vec<Key> =
        engine.scan(Partition(0), None, 9).await.unwrap().into_iter().map(|it| it.0).collect();
    assert_eq!(keys, [1, 2, 4, 5].map(key));
    // The digest must be correct even if no request ever reads the corrupt record.
    engine.shared.rebuild_digests().await;
    assert_eq!(engine.digest(Partition(0)), recompute_digest(&engine, Partition(0)).await);
    assert_eq!(engine.digest(Partition(0)).records, 4);
    assert!(matches!(engine.read(key(3)).await, Err(EngineError::Refused(SessionCommandError::Partial))));
}

/// Returns an engine that has merged session 1's revoked state from a peer without its log entry. Also
/// returns that state.
async fn open_with_merged_revocation(node: &TestNode) -> (Arc<Engine>, Bytes) {
    let engine = node.open();
    let peer = TestNode::new(2).open();
    engine.execute(key(1), create_command(), &synced_options()).await.unwrap();
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    run_command(&peer, 1, revoke_command()).await.unwrap();
    let state = peer.read(key(1)).await.unwrap().unwrap().state;
    let partition = engine.partition_for_key(&key(1));
    engine.merge_peer_records(partition, vec![(key(1), state.clone())], unknown_coverage()).await.unwrap();
    (engine, state)
}

#[tokio::test]
async fn command_waiting_for_checkpoint_can_be_canceled() {
    let node = TestNode::new(1);
    let (engine, _) = open_with_merged_revocation(&node).await;
    {
        let mut dropped = std::pin::pin!(run_command(&engine, 1, revoke_command()));
        assert!(futures::poll!(dropped.as_mut()).is_pending(), "the operation must wait for a checkpoint");
    }
    assert_eq!(run_command(&engine, 1, revoke_command()).await.unwrap().dot, None);
    assert!(
        !engine.shared.partition_states[0].state.lock().record_has_unlogged_writes(&key(1)),
        "the record must have no unlogged writes"
    );
}

#[tokio::test]
async fn repeated_revocation_is_durable_before_acknowledgment() {
    let node = TestNode::new(1);
    let (engine, state) = open_with_merged_revocation(&node).await;
    assert_eq!(
        run_command(&engine, 1, revoke_command()).await.unwrap().dot,
        None,
        "a revocation merged from a peer must not be written again"
    );
    let engine = node.crash_and_reopen(engine);
    assert_eq!(
        engine.read(key(1)).await.unwrap().unwrap().state,
        state,
        "an acknowledged revocation must survive a crash"
    );

    engine.execute(key(2), create_command(), &synced_options()).await.unwrap();
    assert!(run_command(&engine, 2, revoke_command()).await.unwrap().dot.is_some());
    assert_eq!(engine.execute(key(2), revoke_command(), &synced_options()).await.unwrap().dot, None);
    let before = engine.read(key(2)).await.unwrap().unwrap().state;
    let engine = node.crash_and_reopen(engine);
    assert_eq!(
        engine.read(key(2)).await.unwrap().unwrap().state,
        before,
        "a write acknowledged as synced must survive a crash"
    );
}

#[tokio::test]
async fn create_with_generated_id_skips_disk_read() {
    let node = TestNode::new(1);
    let engine = node.open();
    engine.execute(key(1), create_command(), &synced_options()).await.unwrap();
    engine.shutdown().await;
    drop(engine);
    let new = ExecuteOptions { is_new_key: true, ..ExecuteOptions::default() };
    // The cache is empty after startup, so any lookup must go to the disk, and fails.
    let on_broken_disk = async |number, command, options: &ExecuteOptions| {
        node.disk.set_failing(false);
        let engine = node.open();
        node.disk.set_failing(true);
        engine.execute(key(number), command, options).await.map(|_| engine.digest(Partition(0)).records)
    };
    assert_eq!(on_broken_disk(2, create_command(), &new).await.unwrap(), 2);
    let with_lookup = on_broken_disk(3, create_command(), &ExecuteOptions::default()).await;
    assert!(matches!(with_lookup, Err(EngineError::Store(_))), "{with_lookup:?}");
    let changed = on_broken_disk(1, set_attribute("a", "b"), &new).await;
    assert!(
        matches!(changed, Err(EngineError::Store(_))),
        "only a create may skip the disk lookup: {changed:?}"
    );
}

#[tokio::test]
async fn checkpoint_waits_until_log_growth_is_a_multiple_of_dirty_bytes() {
    let node = TestNode::new(1);
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    run_command(&engine, 1, set_attribute("large", &"x".repeat(20_000))).await.unwrap();
    engine.persist().await.unwrap();
    let shared = &engine.shared;
    let change = async || {
        engine.execute(key(1), set_attribute("small", "y"), &synced_options()).await.unwrap();
    };
    let mut pacing = shared.new_checkpoint_pacing();
    for interval in 1..=12 {
        change().await;
        assert_eq!(
            shared.should_checkpoint(&mut pacing),
            interval == 12,
            "a small change to a 20 KB record must defer the checkpoint"
        );
    }
    let mut pacing = shared.new_checkpoint_pacing();
    change().await;
    assert!(!shared.should_checkpoint(&mut pacing));
    assert!(shared.should_checkpoint(&mut pacing), "an idle engine must checkpoint");
    let mut pacing = shared.new_checkpoint_pacing();
    for (changes, is_enough) in [(300, false), (900, true)] {
        for _ in 0..changes {
            change().await;
        }
        assert_eq!(shared.should_checkpoint(&mut pacing), is_enough, "after {changes} more changes");
    }
}

#[tokio::test]
async fn oversized_log_drops_checkpointed_blocks_without_new_checkpoint() {
    let mut node = TestNode::new(1);
    node.config.log_disk_bytes_max = 16 << 10;
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    run_command(&engine, 1, set_attribute("large", &"x".repeat(20_000))).await.unwrap();
    let shared = &engine.shared;
    let change = async || {
        engine.execute(key(1), set_attribute("small", "y"), &synced_options()).await.unwrap();
    };
    for _ in 0..150 {
        change().await;
    }
    shared.run_checkpoint().await.unwrap();
    let mut pacing = shared.new_checkpoint_pacing();
    while !shared.is_log_too_large() {
        change().await;
    }
    shared.truncate_log_if_too_large().await.unwrap();
    assert!(!shared.is_log_too_large() && !shared.should_checkpoint(&mut pacing));
    let engine = node.crash_and_reopen(engine);
    assert_eq!(read_attribute(&engine, 1, "small").await.unwrap(), "y");
}

#[tokio::test]
async fn checkpoint_starts_before_dirty_limit_blocks_writers() {
    let mut node = TestNode::new(1);
    (node.config.dirty_bytes_max, node.config.checkpoint_interval_ms) = (40_000, 86_400_000);
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    run_command(&engine, 1, set_attribute("a", &"x".repeat(20_000))).await.unwrap();
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(engine.stats().dirty_bytes > 20_000, "no checkpoint must start well below the dirty limit");
    run_command(&engine, 2, create_command()).await.unwrap();
    run_command(&engine, 2, set_attribute("a", &"x".repeat(18_000))).await.unwrap();
    let written = async {
        while engine.stats().dirty_bytes > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), written).await.unwrap();
}

#[tokio::test]
async fn large_checkpoint_writes_every_partition_group() {
    let node = TestNode::new(1);
    let engine = node.open();
    let value = "v".repeat(60_000);
    for number in 0..=u8::MAX {
        engine.execute(key(number), create_command(), &ExecuteOptions::default()).await.unwrap();
        run_command(&engine, number, set_attribute("large", &value)).await.unwrap();
    }
    engine.persist().await.unwrap();
    assert!(
        engine.shared.partition_states.iter().all(|cell| cell
            .state
            .lock()
            .oldest_block_needed_for_recovery()
            .is_none())
    );
    let before = [Partition(0), Partition(1)].map(|partition| (partition, engine.digest(partition)));
    let engine = node.crash_and_reopen(engine);
    for (partition, digest) in before {
        assert!(digest.records > 100, "each partition must be large enough for its own group");
        assert_eq!(recompute_digest(&engine, partition).await, digest);
    }
}

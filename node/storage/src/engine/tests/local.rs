//! Tests commands, caching and sweeps on a single node.

use super::*;

#[tokio::test]
async fn session_ids_are_never_reused() {
    let node = TestNode::new(1);
    let engine = node.open();
    assert!(matches!(
        run_command(&engine, 1, set_attribute("a", "b")).await,
        Err(EngineError::Refused(SessionCommandError::NotFound))
    ));
    run_command(&engine, 1, create_command()).await.unwrap();
    assert!(matches!(
        run_command(&engine, 1, create_command()).await,
        Err(EngineError::Refused(SessionCommandError::AlreadyExists))
    ));
    let first = run_command(&engine, 1, Command::Revoke { reason: "logout".into() }).await.unwrap();
    let again = run_command(&engine, 1, Command::Revoke { reason: "other".into() }).await.unwrap();
    assert_eq!((again.reply, again.dot), (first.reply, None));
    assert!(matches!(
        run_command(&engine, 1, create_command()).await,
        Err(EngineError::Refused(SessionCommandError::Revoked))
    ));
    assert!(matches!(
        run_command(&engine, 1, set_attribute("a", "b")).await,
        Err(EngineError::Refused(SessionCommandError::Revoked))
    ));
    run_command(&engine, 2, create_command()).await.unwrap();
    node.clock.0.fetch_add(1_800_000, Ordering::Relaxed);
    assert!(matches!(
        run_command(&engine, 2, Command::Touch).await,
        Err(EngineError::Refused(SessionCommandError::Expired))
    ));
    assert!(matches!(
        run_command(&engine, 2, create_command()).await,
        Err(EngineError::Refused(SessionCommandError::Revoked))
    ));
}

#[tokio::test]
async fn retry_with_same_idempotency_key_applies_once() {
    let node = TestNode::new(1);
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    let options = ExecuteOptions { idempotency_key: Some(Bytes::from_static(b"once")), ..synced_options() };
    let first = engine.execute(key(1), add_to_counter(5), &options).await.unwrap();
    let again = engine.execute(key(1), add_to_counter(5), &options).await.unwrap();
    assert_eq!((again.dot, again.state), (first.dot, first.state.clone()));
    let session = Session::decode(&first.state, &engine.shared.decode_limits).unwrap();
    assert_eq!(session.body().unwrap().counters["n"].value(), 5);
}

#[tokio::test]
async fn write_exceeding_limit_changes_nothing() {
    let mut node = TestNode::new(1);
    node.config.limits.attributes_max = 1;
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    run_command(&engine, 1, set_attribute("a", "b")).await.unwrap();
    let digest = engine.digest(Partition(0));
    let vector = engine.version_vector_for_peers(Partition(0));
    let rejected = run_command(&engine, 1, set_attribute("c", "d")).await;
    assert!(
        matches!(
            rejected,
            Err(EngineError::Refused(SessionCommandError::LimitExceeded { limit: 1, actual: 2, .. }))
        ),
        "{rejected:?}"
    );
    assert_eq!(
        (engine.digest(Partition(0)), engine.version_vector_for_peers(Partition(0))),
        (digest, vector)
    );
}

#[tokio::test]
async fn dry_run_matches_execute_and_changes_nothing() {
    let mut node = TestNode::new(1);
    node.config.limits.attributes_max = 1;
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    run_command(&engine, 1, set_attribute("a", "b")).await.unwrap();
    run_command(&engine, 2, create_command()).await.unwrap();
    run_command(&engine, 2, revoke_command()).await.unwrap();
    for (number, command) in [
        (1, create_command()),
        (1, set_attribute("a", "c")),
        (1, set_attribute("c", "d")),
        (2, set_attribute("a", "b")),
        (3, set_attribute("a", "b")),
        (3, create_command()),
    ] {
        let before = (engine.digest(Partition(0)), engine.version_vector_for_peers(Partition(0)));
        let checked = engine.dry_run_command(key(number), &command, &synced_options()).await;
        assert_eq!((engine.digest(Partition(0)), engine.version_vector_for_peers(Partition(0))), before);
        let error_text = |error: EngineError| error.to_string();
        let executed = run_command(&engine, number, command).await.map(drop);
        assert_eq!(checked.map_err(error_text), executed.map_err(error_text));
    }
}

#[tokio::test]
async fn evicted_records_remain_readable() {
    let mut node = TestNode::new(1);
    node.config.cache_bytes_max = 4_096;
    let engine = node.open();
    for number in 0..200 {
        run_command(&engine, number, create_command()).await.unwrap();
        run_command(&engine, number, set_attribute("a", &number.to_string())).await.unwrap();
    }
    engine.shared.run_checkpoint().await.unwrap();
    engine.shared.evict_until_within_limit();
    assert!(engine.stats().cache_bytes <= 4_096, "{:?}", engine.stats());
    for number in 0..200 {
        assert_eq!(read_attribute(&engine, number, "a").await.unwrap(), number.to_string());
    }
    assert!(engine.stats().cache_bytes <= 4_096 + 1_024, "{:?}", engine.stats());
    assert_eq!(engine.scan(Partition(0), None, 1_000).await.unwrap().len(), 128);
    assert_eq!(recompute_digest(&engine, Partition(1)).await, engine.digest(Partition(1)));
    assert!(matches!(
        run_command(&engine, 7, create_command()).await,
        Err(EngineError::Refused(SessionCommandError::AlreadyExists))
    ));
}

#[tokio::test]
async fn page_size_is_bounded_for_cached_and_stored_records() {
    const RECORDS_PER_PAGE: usize = 7;
    let mut node = TestNode::new(1);
    node.config.cache_bytes_max = 4_096;
    let engine = node.open();
    let walk = async || {
        let mut after = None;
        let mut all = Vec::new();
        loop {
            let (page, end) = engine
                .shared
                .read_record_page(
                    Partition(0),
                    crate::engine::partition::ScanScope::AllRecords,
                    after,
                    RECORDS_PER_PAGE,
                    |_, _, _| {},
                )
                .await
                .unwrap();
            assert!(
                page.len() <= 2 * RECORDS_PER_PAGE,
                "a page of {} records blocks the partition for too long",
                page.len()
            );
            all.extend(page.into_iter().map(|(key, _)| key));
            match end {
                Some(end) => after = Some(end),
                None => return all,
            }
        }
    };
    let keys = |numbers: std::ops::Range<u8>| -> Vec<Key> {
        let mut keys: Vec<Key> =
            numbers.map(key).filter(|key| engine.partition_for_key(key) == Partition(0)).collect();
        keys.sort();
        keys
    };
    for number in 0..100 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    assert_eq!(walk().await, keys(0..100), "the scan must return records in memory");
    engine.shared.run_checkpoint().await.unwrap();
    engine.shared.evict_until_within_limit();
    assert_eq!(walk().await, keys(0..100), "the scan must return records on disk");
    for number in 100..200 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    assert_eq!(walk().await, keys(0..200), "the scan must merge records in memory and on disk");
}

#[tokio::test]
async fn records_past_their_deadline_are_removed() {
    let node = TestNode::new(1);
    let engine = node.open();
    engine.set_clock_verdict(ClockSkewCheckResult {
        state: ClockState::Alone,
        ..ClockSkewCheckResult::default()
    });
    run_command(&engine, 1, create_command()).await.unwrap();
    engine.shared.run_checkpoint().await.unwrap();
    node.clock.0.fetch_add(3_600_000 + 61_000, Ordering::Relaxed);
    engine.shared.sweep_expired_records(Partition(0), u64::MAX).await.unwrap();
    assert_eq!(engine.digest(Partition(0)).records, 1);
    node.clock.0.fetch_add(1, Ordering::Relaxed);
    engine.shared.sweep_expired_records(Partition(0), u64::MAX).await.unwrap();
    assert_eq!(engine.digest(Partition(0)), PartitionDigest::default());
    engine.shutdown().await;
    let engine = node.crash_and_reopen(engine);
    assert!(engine.read(key(1)).await.unwrap().is_none());
}

#[tokio::test]
async fn tombstones_and_version_vectors_stay_bounded() {
    let node = TestNode::new(1);
    let engine = node.open();
    engine.set_clock_verdict(ClockSkewCheckResult {
        state: ClockState::Alone,
        ..ClockSkewCheckResult::default()
    });
    let mut peak_records = 0;
    for generation in 0..5 {
        for number in generation * 50..(generation + 1) * 50 {
            run_command(&engine, number, create_command()).await.unwrap();
            run_command(&engine, number, revoke_command()).await.unwrap();
        }
        engine.shared.run_checkpoint().await.unwrap();
        peak_records = peak_records.max(engine.stats().records);
        node.clock.0.fetch_add(3_600_000 + 61_001, Ordering::Relaxed);
        for partition in engine.config().partitions() {
            engine.shared.sweep_expired_records(partition, u64::MAX).await.unwrap();
        }
        assert_eq!(engine.stats().records, 0, "records must be removed without consulting peers");
    }
    assert_eq!(peak_records, 50, "the record count must peak at one lifetime's worth");
    engine.shutdown().await;
    let engine = node.crash_and_reopen(engine);
    assert_eq!(engine.stats().records, 0);
    let vectors =
        engine.config().partitions().map(|partition| engine.version_vector_for_peers(partition).dots.len());
    assert_eq!(vectors.max(), Some(1), "a single writer must need only one vector entry");
}

#[tokio::test]
async fn lagging_commit_reader_skips_entries_and_counts_them() {
    let mut node = TestNode::new(1);
    node.config.feed_bytes_max = 1_000;
    let engine = node.open();
    let mut slow = engine.subscribe_commits();
    let mut fast = engine.subscribe_commits();
    let mut seen = 0;
    for number in 0..100 {
        run_command(&engine, number, create_command()).await.unwrap();
        seen += fast.next().await.len();
    }
    assert_eq!((seen, fast.entries_missed_by_lagging()), (100, 0));
    let late = slow.next().await;
    assert_eq!(late.len() as u64 + slow.entries_missed_by_lagging(), 100);
    assert!(late.iter().map(|entry| entry.memory_bytes()).sum::<usize>() <= 1_000);
    assert!(late.last().is_some_and(|entry| entry.key == key(99)), "the newest entries must be kept");
    run_command(&engine, 100, create_command()).await.unwrap();
    assert_eq!(slow.next().await.len(), 1);
}

#[tokio::test]
async fn try_execute_runs_only_commands_that_need_no_wait() {
    let node = TestNode::new(1);
    let engine = node.open();
    let try_now =
        |number, command: &Command| engine.try_execute(key(number), command, &ExecuteOptions::default());
    assert!(try_now(1, &set_attribute("a", "b")).is_none(), "a missing session must not take the fast path");
    run_command(&engine, 1, create_command()).await.unwrap();
    assert!(
        try_now(1, &set_attribute("a", "b"))
            .is_some_and(|(done, block)| done.dot.is_some() && block.is_some())
    );
    assert_eq!(read_attribute(&engine, 1, "a").await.unwrap(), "b");
    assert!(
        try_now(1, &Command::Touch).is_some_and(|(done, block)| done.dot.is_none() && block.is_none()),
        "touching a just-used session must write nothing"
    );
    let expire = Command::touch(None, true);
    assert!(
        try_now(1, &expire).is_some_and(|(_, block)| block.is_none()),
        "an unchanged deadline must not be written"
    );
    let synced = ExecuteOptions { durability: Durability::Synced, ..ExecuteOptions::default() };
    assert!(
        engine.try_execute(key(1), &expire, &synced).is_none(),
        "a synced request must not take the fast path"
    );
    let nothing = Command::Update(Update::default());
    assert!(
        try_now(1, &nothing).is_none(),
        "a no-op that may rely on unsynced writes must skip the fast path"
    );
    run_command(&engine, 1, revoke_command()).await.unwrap();
    assert!(try_now(1, &set_attribute("a", "c")).is_none());
}

/// Returns an engine that has just restarted, with records 0 to 7 on disk and none in the cache.
async fn open_with_eight_uncached_records(node: &TestNode) -> Arc<Engine> {
    let engine = node.open();
    for number in 0..8 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    engine.persist().await.unwrap();
    node.crash_and_reopen(engine)
}

#[tokio::test]
async fn missing_key_is_read_from_disk_only_once() {
    let node = TestNode::new(1);
    // The records are not cached, so any key may exist on disk.
    let engine = open_with_eight_uncached_records(&node).await;
    for _ in 0..3 {
        assert!(engine.read(key(100)).await.unwrap().is_none());
    }
    assert_eq!(engine.stats().disk_reads, 1);
    assert_eq!(engine.read_if_in_memory(key(100)).map(|found| found.is_none()), Some(true));
    run_command(&engine, 100, create_command()).await.unwrap();
    run_command(&engine, 0, set_attribute("a", "b")).await.unwrap();
    let engine = node.crash_and_reopen(engine);
    assert_eq!(engine.digest(Partition(0)), recompute_digest(&engine, Partition(0)).await);
}

#[tokio::test]
async fn missing_keys_need_no_disk_read_after_sweep() {
    let node = TestNode::new(1);
    let engine = open_with_eight_uncached_records(&node).await;
    trust_clock(&engine);
    engine.shared.sweep_expired_records(engine.partition_for_key(&key(0)), u64::MAX).await.unwrap();
    let others = (0..8).map(|number| Key([0, 0, 0, 0, 1, number, 0, 0, 255, number, 3, 5, 7, 11, 13, 17]));
    for other in others {
        assert!(engine.read(other).await.unwrap().is_none());
    }
    assert_eq!(engine.stats().disk_reads, 0);
    for number in 0..8 {
        assert!(engine.read(key(number)).await.unwrap().is_some(), "{number}");
    }
}

#[tokio::test]
async fn all_concurrent_disk_reads_complete() {
    let node = TestNode::new(1);
    let engine = node.open();
    for number in 0..200 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    engine.persist().await.unwrap();
    let engine = node.crash_and_reopen(engine);
    let reads = (0..200).map(|number| engine.read(key(number)));
    let found = futures::future::join_all(reads).await;
    assert!(found.into_iter().all(|found| found.unwrap().is_some()));
    assert_eq!(engine.stats().disk_reads, 200);
}

#[tokio::test]
async fn evicting_other_records_does_not_invalidate_disk_read() {
    let mut node = TestNode::new(1);
    node.config.cache_bytes_max = 4_096;
    let engine = node.open();
    for number in 0..200 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    engine.persist().await.unwrap();
    let before = engine.stats().disk_reads;
    // Each read evicts other records while the remaining reads are still in flight.
    let reads = (0..200).map(|number| engine.read(key(number)));
    assert!(futures::future::join_all(reads).await.into_iter().all(|found| found.unwrap().is_some()));
    assert!(engine.stats().disk_reads - before <= 200, "{:?}", engine.stats());
}

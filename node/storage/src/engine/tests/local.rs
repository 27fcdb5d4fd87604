//! Tests commands, caching and sweeps on a single node.

use super::*;

#[tokio::test]
async fn ids_are_never_used_again() {
    let node = Node::new(1);
    let engine = node.open();
    assert!(matches!(run(&engine, 1, set("a", "b")).await, Err(EngineError::Refused(StepError::NotFound))));
    run(&engine, 1, create()).await.unwrap();
    assert!(matches!(run(&engine, 1, create()).await, Err(EngineError::Refused(StepError::AlreadyExists))));
    let first = run(&engine, 1, Command::Revoke { reason: "logout".into() }).await.unwrap();
    let again = run(&engine, 1, Command::Revoke { reason: "other".into() }).await.unwrap();
    assert_eq!((again.reply, again.dot), (first.reply, None));
    assert!(matches!(run(&engine, 1, create()).await, Err(EngineError::Refused(StepError::Revoked))));
    assert!(matches!(run(&engine, 1, set("a", "b")).await, Err(EngineError::Refused(StepError::Revoked))));
    run(&engine, 2, create()).await.unwrap();
    node.clock.0.fetch_add(1_800_000, Ordering::Relaxed);
    assert!(matches!(run(&engine, 2, Command::Touch).await, Err(EngineError::Refused(StepError::Expired))));
    assert!(matches!(run(&engine, 2, create()).await, Err(EngineError::Refused(StepError::Revoked))));
}

#[tokio::test]
async fn a_retry_with_the_same_key_has_one_effect() {
    let node = Node::new(1);
    let engine = node.open();
    run(&engine, 1, create()).await.unwrap();
    let options = ExecuteOptions { idempotency_key: Some(Bytes::from_static(b"once")), ..synced() };
    let first = engine.execute(key(1), count(5), &options).await.unwrap();
    let again = engine.execute(key(1), count(5), &options).await.unwrap();
    assert_eq!((again.dot, again.state), (first.dot, first.state.clone()));
    let session = Session::decode(&first.state, &engine.shared.decode).unwrap();
    assert_eq!(session.body().unwrap().counters["n"].value(), 5);
}

#[tokio::test]
async fn what_is_beyond_a_limit_changes_nothing() {
    let mut node = Node::new(1);
    node.config.limits.attributes_max = 1;
    let engine = node.open();
    run(&engine, 1, create()).await.unwrap();
    run(&engine, 1, set("a", "b")).await.unwrap();
    let (digest, vector) = (engine.digest(Partition(0)), engine.vector(Partition(0)));
    let refused = run(&engine, 1, set("c", "d")).await;
    assert!(
        matches!(refused, Err(EngineError::Refused(StepError::LimitExceeded { limit: 1, actual: 2, .. }))),
        "{refused:?}"
    );
    assert_eq!((engine.digest(Partition(0)), engine.vector(Partition(0))), (digest, vector));
}

#[tokio::test]
async fn a_check_refuses_what_the_command_would_be_refused_for_and_changes_nothing() {
    let mut node = Node::new(1);
    node.config.limits.attributes_max = 1;
    let engine = node.open();
    run(&engine, 1, create()).await.unwrap();
    run(&engine, 1, set("a", "b")).await.unwrap();
    run(&engine, 2, create()).await.unwrap();
    run(&engine, 2, revoke()).await.unwrap();
    for (number, command) in [
        (1, create()),
        (1, set("a", "c")),
        (1, set("c", "d")),
        (2, set("a", "b")),
        (3, set("a", "b")),
        (3, create()),
    ] {
        let before = (engine.digest(Partition(0)), engine.vector(Partition(0)));
        let checked = engine.check(key(number), &command, &synced()).await;
        assert_eq!((engine.digest(Partition(0)), engine.vector(Partition(0))), before);
        let told = |error: EngineError| error.to_string();
        let refused = run(&engine, number, command).await.map(drop);
        assert_eq!(checked.map_err(told), refused.map_err(told));
    }
}

#[tokio::test]
async fn more_than_the_cache_holds_is_readable() {
    let mut node = Node::new(1);
    node.config.cache_bytes_max = 4_096;
    let engine = node.open();
    for number in 0..200 {
        run(&engine, number, create()).await.unwrap();
        run(&engine, number, set("a", &number.to_string())).await.unwrap();
    }
    engine.shared.checkpoint().await.unwrap();
    engine.shared.evict();
    assert!(engine.stats().cache_bytes <= 4_096, "{:?}", engine.stats());
    for number in 0..200 {
        assert_eq!(attribute(&engine, number, "a").await.unwrap(), number.to_string());
    }
    assert!(engine.stats().cache_bytes <= 4_096 + 1_024, "{:?}", engine.stats());
    assert_eq!(engine.scan(Partition(0), None, 1_000).await.unwrap().len(), 128);
    assert_eq!(recomputed(&engine, Partition(1)).await, engine.digest(Partition(1)));
    assert!(matches!(run(&engine, 7, create()).await, Err(EngineError::Refused(StepError::AlreadyExists))));
}

#[tokio::test]
async fn a_page_is_bounded_wherever_the_records_are() {
    const ITEMS: usize = 7;
    let mut node = Node::new(1);
    node.config.cache_bytes_max = 4_096;
    let engine = node.open();
    let walk = async || {
        let (mut after, mut all) = (None, Vec::new());
        loop {
            let (page, end) = engine.shared.page(Partition(0), after, ITEMS, |_, _, _| {}).await.unwrap();
            assert!(page.len() <= 2 * ITEMS, "every call of the partition waits for {} records", page.len());
            all.extend(page.into_iter().map(|(key, _)| key));
            match end {
                Some(end) => after = Some(end),
                None => return all,
            }
        }
    };
    let keys = |numbers: std::ops::Range<u8>| -> Vec<Key> {
        let mut keys: Vec<Key> =
            numbers.map(key).filter(|key| engine.partition(key) == Partition(0)).collect();
        keys.sort();
        keys
    };
    for number in 0..100 {
        run(&engine, number, create()).await.unwrap();
    }
    assert_eq!(walk().await, keys(0..100), "in memory");
    engine.shared.checkpoint().await.unwrap();
    engine.shared.evict();
    assert_eq!(walk().await, keys(0..100), "on the disk");
    for number in 100..200 {
        run(&engine, number, create()).await.unwrap();
    }
    assert_eq!(walk().await, keys(0..200), "some here and some there");
}

#[tokio::test]
async fn records_past_their_deadline_are_removed() {
    let node = Node::new(1);
    let engine = node.open();
    engine.set_clock(ClockVerdict { state: ClockState::Alone, ..ClockVerdict::default() });
    run(&engine, 1, create()).await.unwrap();
    engine.shared.checkpoint().await.unwrap();
    node.clock.0.fetch_add(3_600_000 + 60_500, Ordering::Relaxed);
    engine.shared.sweep(Partition(0), u64::MAX).await.unwrap();
    assert_eq!(engine.digest(Partition(0)).records, 1);
    node.clock.0.fetch_add(1, Ordering::Relaxed);
    engine.shared.sweep(Partition(0), u64::MAX).await.unwrap();
    assert_eq!(engine.digest(Partition(0)), PartitionDigest::default());
    engine.shutdown().await;
    let engine = node.crash(engine);
    assert!(engine.read(key(1)).await.unwrap().is_none());
}

#[tokio::test]
async fn pain_9_neither_tombstones_nor_counts_of_them_grow_for_ever() {
    let node = Node::new(1);
    let engine = node.open();
    engine.set_clock(ClockVerdict { state: ClockState::Alone, ..ClockVerdict::default() });
    let mut most = 0;
    for generation in 0..5 {
        for number in generation * 50..(generation + 1) * 50 {
            run(&engine, number, create()).await.unwrap();
            run(&engine, number, revoke()).await.unwrap();
        }
        engine.shared.checkpoint().await.unwrap();
        most = most.max(engine.stats().records);
        node.clock.0.fetch_add(3_600_000 + 60_501, Ordering::Relaxed);
        for partition in engine.config().partitions() {
            engine.shared.sweep(partition, u64::MAX).await.unwrap();
        }
        assert_eq!(engine.stats().records, 0, "no peer was asked, and none is needed");
    }
    assert_eq!(most, 50, "no more at a time than lived within one lifetime");
    engine.shutdown().await;
    let engine = node.crash(engine);
    assert_eq!(engine.stats().records, 0);
    let vectors = engine.config().partitions().map(|partition| engine.vector(partition).dots.len());
    assert_eq!(vectors.max(), Some(1), "one entry for the one writer, however much it wrote");
}

#[tokio::test]
async fn a_reader_that_lags_skips_and_knows_how_much() {
    let mut node = Node::new(1);
    node.config.feed_bytes_max = 1_000;
    let engine = node.open();
    let (mut slow, mut fast) = (engine.commits(), engine.commits());
    let mut seen = 0;
    for number in 0..100 {
        run(&engine, number, create()).await.unwrap();
        seen += fast.next().await.len();
    }
    assert_eq!((seen, fast.skipped()), (100, 0));
    let late = slow.next().await;
    assert_eq!(late.len() as u64 + slow.skipped(), 100);
    assert!(late.iter().map(|entry| entry.bytes()).sum::<usize>() <= 1_000);
    assert!(late.last().is_some_and(|entry| entry.key == key(99)), "the newest are kept");
    run(&engine, 100, create()).await.unwrap();
    assert_eq!(slow.next().await.len(), 1);
}

#[tokio::test]
async fn a_change_that_needs_no_wait_is_made_at_once_and_any_other_is_left_alone() {
    let node = Node::new(1);
    let engine = node.open();
    let now =
        |number, command: &Command| engine.try_execute(key(number), command, &ExecuteOptions::default());
    assert!(now(1, &set("a", "b")).is_none(), "there is no session");
    run(&engine, 1, create()).await.unwrap();
    assert!(now(1, &set("a", "b")).is_some_and(|(done, block)| done.dot.is_some() && block.is_some()));
    assert_eq!(attribute(&engine, 1, "a").await.unwrap(), "b");
    assert!(
        now(1, &Command::Touch).is_some_and(|(done, block)| done.dot.is_none() && block.is_none()),
        "it has just been used"
    );
    let expire = Command::touch(None, true);
    assert!(now(1, &expire).is_some_and(|(_, block)| block.is_none()), "its deadline is the same");
    let synced = ExecuteOptions { durability: Durability::Synced, ..ExecuteOptions::default() };
    assert!(engine.try_execute(key(1), &expire, &synced).is_none(), "that deadline may not be synced yet");
    let nothing = Command::Update(Update::default());
    assert!(now(1, &nothing).is_none(), "what it found done may not be on the disk yet");
    run(&engine, 1, revoke()).await.unwrap();
    assert!(now(1, &set("a", "c")).is_none());
}

/// Returns an engine that has just restarted, with records 0 to 7 on disk and none in the cache.
async fn with_eight_stored(node: &Node) -> Arc<Engine> {
    let engine = node.open();
    for number in 0..8 {
        run(&engine, number, create()).await.unwrap();
    }
    engine.persist().await.unwrap();
    node.crash(engine)
}

#[tokio::test]
async fn the_disk_is_asked_once_for_what_is_not_there() {
    let node = Node::new(1);
    // The records are not cached, so any key may exist on disk.
    let engine = with_eight_stored(&node).await;
    for _ in 0..3 {
        assert!(engine.read(key(100)).await.unwrap().is_none());
    }
    assert_eq!(engine.stats().disk_reads, 1);
    assert_eq!(engine.try_read(key(100)).map(|found| found.is_none()), Some(true));
    run(&engine, 100, create()).await.unwrap();
    run(&engine, 0, set("a", "b")).await.unwrap();
    let engine = node.crash(engine);
    assert_eq!(engine.digest(Partition(0)), recomputed(&engine, Partition(0)).await);
}

#[tokio::test]
async fn once_stored_records_are_counted_the_disk_is_asked_for_no_others() {
    let node = Node::new(1);
    let engine = with_eight_stored(&node).await;
    agree(&engine);
    engine.shared.sweep(engine.partition(&key(0)), u64::MAX).await.unwrap();
    let others = (0..8).map(|number| Key([0, 0, 0, 0, 0, number, 0, 0, 255, number, 3, 5, 7, 11, 13, 17]));
    for other in others {
        assert!(engine.read(other).await.unwrap().is_none());
    }
    assert_eq!(engine.stats().disk_reads, 0);
    for number in 0..8 {
        assert!(engine.read(key(number)).await.unwrap().is_some(), "{number}");
    }
}

#[tokio::test]
async fn many_reads_of_the_disk_share_few_threads_and_all_are_answered() {
    let node = Node::new(1);
    let engine = node.open();
    for number in 0..200 {
        run(&engine, number, create()).await.unwrap();
    }
    engine.persist().await.unwrap();
    let engine = node.crash(engine);
    let reads = (0..200).map(|number| engine.read(key(number)));
    let found = futures::future::join_all(reads).await;
    assert!(found.into_iter().all(|found| found.unwrap().is_some()));
    assert_eq!(engine.stats().disk_reads, 200);
}

#[tokio::test]
async fn evictions_of_others_do_not_void_what_was_read() {
    let mut node = Node::new(1);
    node.config.cache_bytes_max = 4_096;
    let engine = node.open();
    for number in 0..200 {
        run(&engine, number, create()).await.unwrap();
    }
    engine.persist().await.unwrap();
    let before = engine.stats().disk_reads;
    // Each read evicts other records while the remaining reads are still in flight.
    let reads = (0..200).map(|number| engine.read(key(number)));
    assert!(futures::future::join_all(reads).await.into_iter().all(|found| found.unwrap().is_some()));
    assert!(engine.stats().disk_reads - before <= 200, "{:?}", engine.stats());
}

//! Tests what stays in memory: tombstones and the cache limit.

use super::*;

const PARTITION: Partition = Partition(0);

async fn scan_keys_without_cold_tombstones(engine: &Engine, expired_by_ms: u64) -> Vec<Key> {
    let records = engine.scan_without_cold_tombstones(PARTITION, expired_by_ms, None, 1_000).await.unwrap();
    records.into_iter().map(|(key, _)| key).collect()
}

#[tokio::test(start_paused = true)]
async fn tombstones_leave_memory_and_still_reject_writes() {
    let engine = TestNode::new(1).open();
    trust_clock(&engine);
    for number in 0..100 {
        run_command(&engine, number, create_command()).await.unwrap();
        run_command(&engine, number, revoke_command()).await.unwrap();
    }
    engine.persist().await.unwrap();
    assert_eq!((engine.stats().records, engine.cache_bytes()), (100, 0));
    assert_eq!(recompute_digest(&engine, PARTITION).await, engine.digest(PARTITION));

    for command in [create_command(), set_attribute("a", "stale")] {
        assert!(matches!(run_command(&engine, 7, command).await, Err(EngineError::Refused(_))));
    }
    // The first sweep finds the loaded tombstone recently used, and the second evicts it.
    for is_cached in [true, false] {
        engine.shared.sweep_expired_records(PARTITION, u64::MAX).await.unwrap();
        assert_eq!(engine.cache_bytes() > 0, is_cached);
    }
    assert_eq!(engine.stats().records, 100);
}

#[tokio::test(start_paused = true)]
async fn scan_skips_only_old_tombstones_on_disk() {
    let node = TestNode::new(1);
    let engine = node.open();
    trust_clock(&engine);
    run_command(&engine, 1, create_command()).await.unwrap();
    let expired_at_ms = START_MS + 1_800_000;
    advance_clock(&node, 1_900_000);
    assert!(engine.expire_session_if_idle(key(1), &[]).await.unwrap());
    for number in [2, 3] {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    run_command(&engine, 2, revoke_command()).await.unwrap();
    engine.persist().await.unwrap();
    let all = [key(1), key(2), key(3)];
    assert_eq!(scan_keys_without_cold_tombstones(&engine, expired_at_ms).await, [key(3)]);
    assert_eq!(scan_keys_without_cold_tombstones(&engine, expired_at_ms - 1).await, all);

    // A tombstone that was loaded again must not be mistaken for the live record that is evicted after it.
    engine.read(key(2)).await.unwrap();
    engine.set_cache_limit_bytes(0);
    engine.set_cache_limit_bytes(usize::MAX);
    engine.read(key(2)).await.unwrap();
    assert_eq!(scan_keys_without_cold_tombstones(&engine, u64::MAX).await, [key(2), key(3)]);

    let engine = node.crash_and_reopen(engine);
    assert_eq!(scan_keys_without_cold_tombstones(&engine, u64::MAX).await, all);
}

#[tokio::test(start_paused = true)]
async fn lowering_the_cache_limit_evicts_records() {
    let engine = TestNode::new(1).open();
    for number in 0..200 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    engine.persist().await.unwrap();
    let half = engine.cache_bytes() / 2;
    engine.set_cache_limit_bytes(half);
    assert!((1..=half).contains(&engine.cache_bytes()), "{:?}", engine.stats());
    engine.set_cache_limit_bytes(usize::MAX);
    assert_eq!(engine.cache_limit_bytes(), engine.config().cache_bytes_max());
}

#[tokio::test(start_paused = true)]
async fn mostly_dirty_partition_keeps_its_clean_records() {
    let mut node = TestNode::new(1);
    node.config.cache_bytes_max = 4_096;
    let engine = node.open();
    run_command(&engine, 0, create_command()).await.unwrap();
    engine.persist().await.unwrap();
    let _no_checkpoints = engine.shared.checkpoint_lock.lock().await;
    for number in 1..100 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    assert!(engine.cache_bytes() > 4_096 && engine.read_if_in_memory(key(0)).is_some());
}

#[tokio::test(start_paused = true)]
async fn eviction_stops_visiting_partitions_that_have_nothing_to_evict() {
    let mut node = TestNode::new(1);
    node.config.partition_count = 64;
    let engine = node.open();
    for number in 0..200 {
        let key_in_first_partition = Key([1, number, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        engine.execute(key_in_first_partition, create_command(), &ExecuteOptions::default()).await.unwrap();
    }
    engine.persist().await.unwrap();
    engine.set_cache_limit_bytes(0);
    let attempt_count = engine.shared.next_eviction_partition_index.load(Ordering::Relaxed);
    assert!(engine.cache_bytes() == 0 && (200..1_000).contains(&attempt_count), "{attempt_count}");
}

/// Returns an engine whose records 1 to 4 are on disk, and whose cache is over its limit with any of them.
async fn open_with_full_cache() -> Arc<Engine> {
    let mut node = TestNode::new(1);
    node.config.partition_count = 1;
    let engine = node.open();
    for number in 1..=4 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    engine.persist().await.unwrap();
    engine.set_cache_limit_bytes(0);
    engine
}

#[tokio::test(start_paused = true)]
async fn full_cache_keeps_the_record_that_a_redis_write_waits_for() {
    let engine = open_with_full_cache().await;
    engine.prepare_redis_write(key(1), &set_attribute("a", "1")).await.unwrap();
    // Background tasks can run before the next attempt, and a checkpoint evicts records.
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(engine.read_if_in_memory(key(1)).is_some());
}

#[tokio::test(start_paused = true)]
async fn reading_ahead_in_a_full_cache_does_not_reload_a_record_endlessly() {
    let engine = open_with_full_cache().await;
    let peer = TestNode { config: engine.config().clone(), ..TestNode::new(2) }.open();
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    // Reading ahead loads the first entry's record too, and the other records then displace it.
    for (number, value) in [(1, "old"), (1, "new"), (2, "new"), (3, "new"), (4, "new")] {
        run_command(&peer, number, set_attribute("a", value)).await.unwrap();
    }
    let entries = all_log_entries(&peer).await;
    let keeps_reading = async {
        while engine.stats().disk_reads < 1_000 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        applied = engine.apply_remote_entries(entries) => drop(applied.unwrap()),
        () = keeps_reading => panic!("the record is read endlessly"),
    }
    assert_eq!(read_attribute(&engine, 1, "a").await.unwrap(), "new");
}

#[tokio::test(start_paused = true)]
async fn sweep_reads_only_the_records_that_are_due() {
    let node = TestNode::new(1);
    let engine = node.open();
    trust_clock(&engine);
    for number in 0..50 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    engine.persist().await.unwrap();
    engine.set_cache_limit_bytes(0);
    node.disk.set_failing(true);
    engine.shared.sweep_expired_records(PARTITION, START_MS + 1_700_000).await.unwrap();
    assert_eq!(engine.namespace_usage("web").sessions, 50);
    engine.shared.sweep_expired_records(PARTITION, START_MS + 1_900_000).await.unwrap_err();
}

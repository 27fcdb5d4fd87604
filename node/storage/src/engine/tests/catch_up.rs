//! Tests reading the log for a peer's catch-up, and write throttling.

use super::*;

/// A spawner that runs disk operations inline and counts them.
#[derive(Default)]
struct CountingSpawn(AtomicU64);

impl Spawn for CountingSpawn {
    fn spawn(&self, name: &'static str, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        TokioSpawn.spawn(name, task);
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.fetch_add(1, Ordering::Relaxed);
        work();
    }
}

#[tokio::test(start_paused = true)]
async fn catch_up_reads_each_block_about_once_across_partitions() {
    let mut node = TestNode::new(1);
    node.config.partition_count = 64;
    let engine = node.open();
    for round in 0..4 {
        for number in 0..255 {
            run_command(&engine, number, if round == 0 { create_command() } else { add_to_counter(1) })
                .await
                .unwrap();
        }
    }
    let origin = engine.origin();
    engine.shutdown().await;
    drop(engine);
    let blocks = node.disk.keys(crate::store::Tree::Log).len() as u64;

    let spawn = Arc::new(CountingSpawn::default());
    let engine = node.open_with_store_and_spawner(Arc::new(node.disk.open()), spawn.clone());
    let mut ranges: Vec<_> = (0..64)
        .map(|number| LogRange { partition: Partition(number), origin, after_seq: 0, last_seq_inclusive: 16 })
        .collect();
    let mut entries = 0;
    while !ranges.is_empty() {
        let page = engine.read_log(&ranges, 16 << 10).await;
        assert_eq!(page.partitions_with_truncated_log, []);
        assert!(page.entries.iter().map(LogEntry::memory_bytes).sum::<usize>() <= 16 << 10);
        entries += page.entries.len();
        for range in &mut ranges {
            range.after_seq =
                page.last_seq_read.get(&(range.partition, origin)).copied().unwrap_or(range.after_seq);
        }
        ranges.retain(|range| range.after_seq < range.last_seq_inclusive);
    }
    assert_eq!(entries, 4 * 255);
    let reads = spawn.0.load(Ordering::Relaxed);
    assert!((blocks..blocks * 5 / 4).contains(&reads), "{reads} reads of {blocks} blocks");
}

#[tokio::test(start_paused = true)]
async fn throttle_delays_writes_but_not_revocations() {
    let node = TestNode::new(1);
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    run_command(&engine, 2, create_command()).await.unwrap();
    engine.throttle_writes_until(Duration::from_millis(START_MS + 300));

    assert!(engine.try_execute(key(1), &add_to_counter(1), &ExecuteOptions::default()).is_none());
    let mut write = Box::pin(run_command(&engine, 1, add_to_counter(1)));
    assert!(futures::poll!(&mut write).is_pending());
    assert!(futures::poll!(Box::pin(run_command(&engine, 2, revoke_command()))).is_ready());

    engine.throttle_writes_until(Duration::ZERO);
    assert!(matches!(futures::poll!(&mut write), std::task::Poll::Ready(Ok(_))));
    assert_eq!(engine.stats().throttled_writes, 1);
}

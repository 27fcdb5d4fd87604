//! Tests which writes are admitted while the disk or a replica is behind.

use futures::FutureExt;

use super::*;

const DIRTY_BYTES_MAX: usize = 8_192;

/// Creates sessions until one has to wait, and returns how many were admitted.
fn create_until_stalled(engine: &Engine, numbers: &mut impl Iterator<Item = u8>) -> usize {
    numbers
        .take_while(|number| run_command(engine, *number, create_command()).now_or_never().is_some())
        .count()
}

/// Applies replicated writes until one has to wait, and returns how many were admitted.
fn apply_until_stalled(engine: &Engine, entries: &mut impl Iterator<Item = LogEntry>) -> usize {
    entries
        .take_while(|entry| engine.apply_remote_entries(vec![entry.clone()]).now_or_never().is_some())
        .count()
}

async fn creates_from_a_peer(numbers: impl Iterator<Item = u8>) -> Vec<LogEntry> {
    let peer = TestNode::new(2).open();
    for number in numbers {
        run_command(&peer, number, create_command()).await.unwrap();
    }
    all_log_entries(&peer).await
}

fn open_with_small_dirty_limit() -> Arc<Engine> {
    let mut node = TestNode::new(1);
    node.config.dirty_bytes_max = DIRTY_BYTES_MAX;
    node.open()
}

#[tokio::test(start_paused = true)]
async fn replicated_writes_continue_after_local_ones_stall_and_logouts_after_both() {
    let mut entries = creates_from_a_peer(128..=u8::MAX).await.into_iter();
    let engine = open_with_small_dirty_limit();
    let _no_checkpoints = engine.shared.checkpoint_lock.lock().await;
    let local_count = create_until_stalled(&engine, &mut (0..128));
    assert!((16..128).contains(&local_count), "{local_count}");
    let replicated_count = apply_until_stalled(&engine, &mut entries);
    assert!(replicated_count.abs_diff(local_count / 8) <= 1, "{replicated_count} after {local_count}");
    run_command(&engine, 0, revoke_command()).now_or_never().expect("the logout must not wait").unwrap();
}

#[tokio::test(start_paused = true)]
async fn local_writes_get_a_share_during_a_flood_of_replicated_writes() {
    let mut entries = creates_from_a_peer(64..=u8::MAX).await.into_iter();
    let engine = open_with_small_dirty_limit();
    apply_until_stalled(&engine, &mut entries);
    let dirty_bytes = engine.shared.unstored_bytes();
    // This checkpoint takes its snapshot, and then waits for the log writer, which does not get to run.
    let mut checkpoint = Box::pin(engine.persist());
    assert!(checkpoint.as_mut().now_or_never().is_none());

    let mut numbers = 0..64;
    let mut local_count = 0;
    let mut replicated_count = 0;
    for remaining_steps in (0..17).rev() {
        engine.shared.report_checkpoint_progress(dirty_bytes / 17 * remaining_steps);
        local_count += create_until_stalled(&engine, &mut numbers);
        replicated_count += apply_until_stalled(&engine, &mut entries);
    }
    assert!(
        (2 * local_count..=6 * local_count).contains(&replicated_count) && local_count > 0,
        "{local_count} local and {replicated_count} replicated writes"
    );
}

#[tokio::test(start_paused = true)]
async fn lowering_the_cache_limit_slows_writes_down_without_stalling_them() {
    let engine = open_with_small_dirty_limit();
    let mut numbers = 0..=u8::MAX;
    let full_count = create_until_stalled(&engine, &mut numbers);
    let mut checkpoint = Box::pin(engine.persist());
    assert!(checkpoint.as_mut().now_or_never().is_none());
    engine.set_cache_limit_bytes(DIRTY_BYTES_MAX / 4);
    engine.shared.report_checkpoint_progress(DIRTY_BYTES_MAX / 2);
    let admitted_count = create_until_stalled(&engine, &mut numbers);
    assert!(admitted_count.abs_diff(full_count / 4) <= 1, "{admitted_count} of {full_count}");

    checkpoint.await.unwrap();
    engine.persist().await.unwrap();
    assert_eq!(engine.shared.dirty_limit_bytes(), DIRTY_BYTES_MAX / 4 / 4 * 3);
}

#[tokio::test(start_paused = true)]
async fn writes_that_wait_for_a_replica_count_as_a_backlog() {
    let engine = TestNode::new(1).open();
    engine.throttle_writes_until(Duration::from_millis(START_MS + 1_000));
    let mut writes =
        Box::pin(futures::future::join_all((0..256).map(|_| run_command(&engine, 1, create_command()))));
    assert!(
        futures::poll!(tokio::task::unconstrained(&mut writes)).is_pending() && engine.has_disk_backlog()
    );
    engine.throttle_writes_until(Duration::ZERO);
    writes.await;
    assert!(!engine.has_disk_backlog());
}

#[tokio::test(start_paused = true)]
async fn stalled_writes_are_admitted_as_fast_as_the_checkpoint_writes() {
    let engine = open_with_small_dirty_limit();
    let mut numbers = 0..=u8::MAX;
    let full_count = create_until_stalled(&engine, &mut numbers);
    let dirty_bytes = engine.shared.dirty_bytes.load(Ordering::Relaxed);

    // This checkpoint takes its snapshot, and then waits for the log writer, which does not get to run.
    let mut checkpoint = Box::pin(engine.persist());
    assert!(checkpoint.as_mut().now_or_never().is_none());
    assert_eq!(create_until_stalled(&engine, &mut numbers), 0);
    engine.shared.report_checkpoint_progress(dirty_bytes / 2);
    let half_count = create_until_stalled(&engine, &mut numbers);
    assert!(half_count.abs_diff(full_count / 2) <= 1, "{half_count} of {full_count}");

    let mut stalled = Box::pin(run_command(&engine, 200, create_command()));
    assert!(stalled.as_mut().now_or_never().is_none() && engine.writes_stalled_since().is_some());
    drop(checkpoint);
    stalled.now_or_never().expect("a canceled checkpoint must not block writes").unwrap();
}

#[tokio::test(start_paused = true)]
async fn all_stalled_writes_finish_even_if_older_ones_are_no_longer_polled() {
    let mut node = TestNode::new(1);
    (node.config.dirty_bytes_max, node.config.checkpoint_interval_ms) = (1_024, 86_400_000);
    let engine = node.open();
    let create = |number| Box::pin(run_command(&engine, number, create_command()));
    let mut abandoned: Vec<_> = (0..128).map(create).collect();
    abandoned.retain_mut(|write| write.now_or_never().is_none());
    assert!(abandoned.len() > 100);
    let writes = futures::future::try_join_all((128..=u8::MAX).map(create));
    tokio::time::timeout(Duration::from_secs(60), writes).await.unwrap().unwrap();
}

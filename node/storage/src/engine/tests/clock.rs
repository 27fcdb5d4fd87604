use super::*;

fn clock_verdict(state: ClockState, expected_ms: Option<i64>) -> ClockSkewCheckResult {
    ClockSkewCheckResult { state, offset_ms: 0, expected_ms }
}

#[tokio::test(start_paused = true)]
async fn rejects_writes_while_clock_is_out_of_sync() {
    let node = TestNode::new(1);
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    let before = engine.version_vector_for_peers(engine.partition_for_key(&key(1)));
    engine.set_clock_verdict(clock_verdict(ClockState::Off, None));
    let rejected = run_command(&engine, 1, set_attribute("a", "b")).await;
    assert!(
        matches!(&rejected, Err(EngineError::NotReady { detail }) if detail.contains("clock")),
        "{rejected:?}"
    );
    assert_eq!(engine.version_vector_for_peers(engine.partition_for_key(&key(1))), before);
    for state in [ClockState::Disputed, ClockState::Agreed, ClockState::Unheard, ClockState::Alone] {
        engine.set_clock_verdict(clock_verdict(state, None));
        run_command(&engine, 1, set_attribute("a", "b")).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn first_request_after_clock_jump_detects_it() {
    let node = TestNode::new(1);
    let engine = node.open();
    // The test's wall and monotonic clocks are equal, so an expected difference above the allowed offset
    // looks like a jump.
    for (expected_ms, is_trusted) in [(0, true), (500, true), (-500, true), (501, false), (-501, false)] {
        engine.set_clock_verdict(clock_verdict(ClockState::Agreed, Some(expected_ms)));
        assert_eq!(engine.trusted_wall_ms().is_ok(), is_trusted, "{expected_ms}");
    }
    let off = engine.trusted_wall_ms().unwrap_err();
    assert_eq!(off, ClockError::Off { offset_ms: 501, offset_max_ms: 500 });
    assert!(matches!(run_command(&engine, 1, create_command()).await, Err(EngineError::NotReady { .. })));
}

#[tokio::test(start_paused = true)]
async fn sweep_deletes_nothing_while_clock_is_unverified() {
    let node = TestNode::new(1);
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    node.clock.0.fetch_add(24 * 3_600_000, Ordering::Relaxed);
    use ClockState::{Agreed, Alone, Disputed, Off, Unheard};
    for (state, should_exist) in [(Unheard, true), (Disputed, true), (Off, true), (Agreed, false)] {
        engine.set_clock_verdict(clock_verdict(state, None));
        engine.shared.sweep_expired_records(engine.partition_for_key(&key(1)), u64::MAX).await.unwrap();
        assert_eq!(engine.read(key(1)).await.unwrap().is_some(), should_exist, "{state:?}");
    }
    run_command(&engine, 2, create_command()).await.unwrap();
    node.clock.0.fetch_add(24 * 3_600_000, Ordering::Relaxed);
    engine.set_clock_verdict(clock_verdict(Alone, None));
    engine.shared.sweep_expired_records(engine.partition_for_key(&key(2)), u64::MAX).await.unwrap();
    assert!(engine.read(key(2)).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn startup_with_wrong_clock_keeps_records() {
    let node = TestNode::new(1);
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    engine.shutdown().await;
    node.clock.0.fetch_add(24 * 3_600_000, Ordering::Relaxed);
    let engine = node.crash_and_reopen(engine);
    assert!(engine.read(key(1)).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn applies_remote_entries_while_clock_is_out_of_sync() {
    let node = TestNode::new(1);
    let other = TestNode::new(2);
    let engine = node.open();
    let writer = other.open();
    run_command(&writer, 1, create_command()).await.unwrap();
    node.clock.0.fetch_add(24 * 3_600_000, Ordering::Relaxed);
    engine.set_clock_verdict(clock_verdict(ClockState::Off, None));
    engine.apply_remote_entries(all_log_entries(&writer).await).await.unwrap();
    assert!(engine.read(key(1)).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn startup_ignores_future_timestamps_once_truncated_from_log() {
    const AHEAD_MS: u64 = 3_600_000;
    let mut node = TestNode::new(1);
    node.config.log_disk_bytes_max = 4 * 1_024;
    node.config.log_memory_bytes_max = 0;
    let engine = node.open();
    node.clock.0.fetch_add(AHEAD_MS, Ordering::Relaxed);
    run_command(&engine, 1, create_command()).await.unwrap();
    node.clock.0.fetch_sub(AHEAD_MS, Ordering::Relaxed);
    run_command(&engine, 2, create_command()).await.unwrap();
    engine.set_clock_verdict(clock_verdict(ClockState::Agreed, None));
    run_command(&engine, 3, create_command()).await.unwrap();
    engine.shutdown().await;
    let engine = node.crash_and_reopen(engine);
    assert_eq!(
        engine.latest_wall_ms_before_startup(),
        START_MS + AHEAD_MS,
        "a future timestamp still in the log must count at startup"
    );
    engine.set_clock_verdict(clock_verdict(ClockState::Agreed, None));
    for number in 0..400 {
        run_command(&engine, 2, set_attribute("a", &number.to_string())).await.unwrap();
    }
    engine.shared.run_checkpoint().await.unwrap();
    engine.shutdown().await;
    drop(engine);
    assert_eq!(node.open().latest_wall_ms_before_startup(), START_MS);
}

#[tokio::test(start_paused = true)]
async fn future_timestamps_do_not_delay_writes_after_clock_correction() {
    const AHEAD_MS: u64 = 3_600_000;
    let node = TestNode::new(1);
    let other = TestNode::new(2);
    let engine = node.open();
    let peer = other.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    node.clock.0.fetch_add(AHEAD_MS, Ordering::Relaxed);
    run_command(&engine, 2, create_command()).await.unwrap();
    node.clock.0.fetch_sub(AHEAD_MS, Ordering::Relaxed);
    run_command(&engine, 3, create_command()).await.unwrap();
    engine.set_clock_verdict(clock_verdict(ClockState::Agreed, None));
    run_command(&engine, 4, create_command()).await.unwrap();
    assert_eq!(engine.highest_timestamp() >> 16, START_MS);
    let applied = peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    let arrived: Vec<Key> = applied.new.iter().map(|entry| entry.key).collect();
    assert_eq!(
        (arrived, applied.held),
        (vec![key(1), key(4)], 2),
        "only writes from before the clock was verified must be held"
    );
}

#[tokio::test(start_paused = true)]
async fn tolerated_skew_defers_nothing_even_after_following_a_wrong_clock() {
    let nodes = [1, 2, 3].map(TestNode::new);
    let [slow, fast, wrong] = nodes.each_ref().map(TestNode::open);
    nodes[1].clock.0.fetch_add(1_000, Ordering::Relaxed);
    nodes[2].clock.0.fetch_add(3_000, Ordering::Relaxed);
    run_command(&fast, 1, create_command()).await.unwrap();
    run_command(&wrong, 2, create_command()).await.unwrap();
    assert_eq!(fast.apply_remote_entries(all_log_entries(&wrong).await).await.unwrap().new.len(), 1);
    run_command(&fast, 3, create_command()).await.unwrap();
    let applied = slow.apply_remote_entries(all_log_entries(&fast).await).await.unwrap();
    let arrived: Vec<Key> = applied.new.iter().map(|entry| entry.key).collect();
    assert_eq!((arrived, applied.held), (vec![key(1), key(3)], 1));
}

#[tokio::test(start_paused = true)]
async fn bounds_on_peer_clocks_include_the_local_offset() {
    let engine = TestNode::new(1).open();
    for (offset_ms, expected) in [(0, (500, 500)), (-300, (800, 500)), (300, (500, 800))] {
        engine
            .set_clock_verdict(ClockSkewCheckResult { offset_ms, ..clock_verdict(ClockState::Agreed, None) });
        assert_eq!((engine.peer_clock_lead_max_ms(), engine.peer_clock_lag_max_ms()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn restart_does_not_make_an_outdated_disk_look_recent() {
    let node = TestNode::new(1);
    let engine = node.open();
    advance_clock(&node, 91 * redis_keys::DAY_MS);
    let engine = node.crash_and_reopen(node.crash_and_reopen(engine));
    assert_eq!(engine.latest_wall_ms_before_startup(), START_MS);
}

//! Tests the age limit of the log and of the cached final states.

use super::*;

const AGE_MS_MAX: u64 = 16_000;

async fn pass_seconds(node: &TestNode, seconds: u64) {
    for _ in 0..seconds {
        tokio::time::sleep(Duration::from_secs(1)).await;
        advance_clock(node, 1_000);
    }
}

async fn open_with_revoked_session(node: &TestNode) -> Arc<Engine> {
    let engine = node.open();
    engine.maintenance().start_purging(AGE_MS_MAX).unwrap();
    for command in [create_command(), revoke_command()] {
        run_command(&engine, 1, command).await.unwrap();
    }
    engine
}

#[tokio::test(start_paused = true)]
async fn entries_and_final_states_last_until_the_age_limit() {
    let node = TestNode::new(1);
    let start = node.open().log_end();
    let engine = open_with_revoked_session(&node).await;
    trust_clock(&engine);
    pass_seconds(&node, 14).await;
    assert_eq!(engine.entries_after_position(start, 9).unwrap().0.len(), 2);
    assert!(engine.last_live_state(&key(1)).is_some() && engine.maintenance().purged_until_ms() == 0);
    pass_seconds(&node, 2).await;
    assert!(engine.entries_after_position(start, 9).is_none() && engine.last_live_state(&key(1)).is_none());
    assert_eq!(engine.read_origin_entries(Partition(0), engine.origin(), 0, 999).await, Err("truncated"));
    assert_eq!(engine.maintenance().purged_until_ms(), START_MS);

    let end = engine.log_end();
    let engine = node.crash_and_reopen(engine);
    engine.maintenance().start_purging(AGE_MS_MAX).unwrap();
    assert_eq!((engine.maintenance().purged_until_ms(), engine.log_end()), (START_MS, end));
    assert!(engine.read(key(1)).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn unverified_clock_purges_nothing() {
    let node = TestNode::new(1);
    let engine = open_with_revoked_session(&node).await;
    pass_seconds(&node, 40).await;
    assert_eq!((all_log_entries(&engine).await.len(), engine.maintenance().purged_until_ms()), (2, 0));
}

//! Tests the bound on the expiries that the change feed can no longer report.

use super::*;
use crate::store::keys::{PartitionKey, StoreKey};
use crate::store::{Batch, Tree};

const PARTITION: Partition = Partition(0);
const EXPIRED_AT_MS: u64 = START_MS + 1_800_000;
const LONG_AFTER_DEADLINE_MS: u64 = 9_000_000;

fn forgotten_ms(engine: &Engine) -> u64 {
    engine.feeds().expiries_forgotten_until_ms(PARTITION, "web")
}

async fn open_with_session(node: &TestNode) -> Arc<Engine> {
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    engine.persist().await.unwrap();
    engine
}

async fn sweep_much_later(node: &TestNode, engine: &Engine) {
    advance_clock(node, LONG_AFTER_DEADLINE_MS);
    trust_clock(engine);
    engine.shared.sweep_expired_records(PARTITION, u64::MAX).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restart_forgets_only_the_expiries_of_deleted_records() {
    let node = TestNode::new(1);
    let engine = open_with_session(&node).await;
    sweep_much_later(&node, &engine).await;
    // Without a checkpoint, the record is back after the crash.
    let engine = node.crash_and_reopen(engine);
    assert_eq!((forgotten_ms(&engine), engine.stats().records), (0, 1));
    sweep_much_later(&node, &engine).await;
    engine.persist().await.unwrap();
    assert_eq!(forgotten_ms(&engine), 0);
    let engine = node.crash_and_reopen(engine);
    assert_eq!((forgotten_ms(&engine), engine.expirations_known_since_ms()), (EXPIRED_AT_MS, EXPIRED_AT_MS));
    assert_eq!(engine.feeds().expiries_forgotten_until_ms(PARTITION, "other"), 0);
    assert_eq!(engine.feeds().expiries_forgotten_until_ms(Partition(1), "web"), 0);
}

#[tokio::test(start_paused = true)]
async fn forgetting_the_content_keeps_the_expiry() {
    let node = TestNode::new(1);
    let engine = open_with_session(&node).await;
    run_command(&engine, 1, set_attribute("name", "private")).await.unwrap();
    sweep_much_later(&node, &engine).await;
    let is_private = |state: &Bytes| state.windows(7).any(|it| it == b"private");
    engine.feeds().forget_ended_states(|_| false);
    assert!(is_private(&engine.last_live_state(&key(1)).unwrap()));
    engine.feeds().forget_ended_states(is_private);
    let state = engine.last_live_state(&key(1)).unwrap();
    let head = Session::decode(&state, &DecodeLimits::default()).unwrap();
    assert!(!is_private(&state) && head.has_ended());
    assert_eq!((head.expires_at_ms(), forgotten_ms(&engine)), (EXPIRED_AT_MS, 0));
    assert_eq!(engine.recently_expired_sessions(PARTITION), [(key(1), EXPIRED_AT_MS)]);
}

#[tokio::test(start_paused = true)]
async fn write_that_arrives_after_its_deadline_is_forgotten() {
    let sender = open_with_session(&TestNode::new(1)).await;
    let node = TestNode::new(2);
    let engine = node.open();
    sweep_much_later(&node, &engine).await;
    engine.apply_remote_entries(all_log_entries(&sender).await).await.unwrap();
    engine.persist().await.unwrap();
    assert_eq!(forgotten_ms(&engine), EXPIRED_AT_MS);
    assert_eq!(forgotten_ms(&node.crash_and_reopen(engine)), EXPIRED_AT_MS);
}

#[tokio::test(start_paused = true)]
async fn only_a_transfer_of_unseen_writes_can_hide_deletions() {
    let sender = open_with_session(&TestNode::new(1)).await;
    let vector = sender.version_vector_for_peers(PARTITION);
    let retired = RetiredOrigins::default().with_more_origins_retired(&vector, |_| true);
    for (has_writes, is_retired) in [(true, false), (true, true), (false, false), (false, true)] {
        let node = TestNode::new(2);
        let engine = node.open();
        trust_clock(&engine);
        if has_writes {
            engine.apply_remote_entries(all_log_entries(&sender).await).await.unwrap();
        }
        if is_retired {
            engine.retire_origins(PARTITION, retired.clone());
        }
        engine.merge_peer_records(PARTITION, Vec::new(), partition_coverage(vector.clone())).await.unwrap();
        advance_clock(&node, 5_000);
        assert_eq!(
            forgotten_ms(&engine),
            if has_writes { 0 } else { START_MS - node.config.removal_margin_ms }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn earlier_format_is_bounded_once_by_a_verified_clock() {
    let node = TestNode::new(1);
    let engine = open_with_session(&node).await;
    let store = &engine.shared.store;
    let store_key = PartitionKey(PARTITION).encode();
    let metadata = store.get(Tree::Partitions, &store_key).unwrap().unwrap();
    let mut batch = Batch::default();
    batch.put(Tree::Partitions, store_key, [&[3], metadata[1..].strip_suffix(&[0; 3]).unwrap()].concat());
    store.apply(batch).and_then(|()| store.sync()).unwrap();
    let engine = node.crash_and_reopen(engine);
    let bound_ms = START_MS - node.config.removal_margin_ms;
    assert_eq!(forgotten_ms(&engine), bound_ms);
    advance_clock(&node, 5_000);
    trust_clock(&engine);
    engine.persist().await.unwrap();
    advance_clock(&node, 5_000);
    assert_eq!(forgotten_ms(&node.crash_and_reopen(engine)), bound_ms + 5_000);
}

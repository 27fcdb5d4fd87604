//! Tests the records that a node keeps in its log for itself.

use super::*;

#[tokio::test(start_paused = true)]
async fn local_records_outlast_a_crash_and_a_purge_and_stay_out_of_the_feed() {
    let node = TestNode::new(1);
    let engine = node.open();
    let start = engine.log_end();
    for (id, value) in [(1, "replaced"), (2, "deleted"), (1, "kept"), (2, "")] {
        engine.put_local_record(key(id), Bytes::from_static(value.as_bytes())).unwrap();
    }
    run_command(&engine, 3, create_command()).await.unwrap();
    engine.wait_until_log_synced().await.unwrap();
    assert_eq!(engine.entries_after_position(start, 9).unwrap().0.len(), 1);
    let expected = [(key(1), Bytes::from_static(b"kept"))];

    let engine = node.crash_and_reopen(engine);
    assert_eq!(engine.local_records(), expected);
    assert!(engine.read(key(1)).await.unwrap().is_none());

    engine.maintenance().start_purging(16_000).unwrap();
    trust_clock(&engine);
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        advance_clock(&node, 1_000);
    }
    assert!(
        engine.maintenance().purged_until_ms() >= START_MS,
        "a local record must not hold back the purge"
    );
    assert_eq!(node.crash_and_reopen(engine).local_records(), expected);
}

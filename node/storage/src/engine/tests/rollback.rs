//! Tests starting from an old disk snapshot, and from corrupt partition metadata.

use super::*;
use crate::store::keys::{PartitionKey, StoreKey};
use crate::store::{Batch, Tree};

#[tokio::test(start_paused = true)]
async fn detects_rollback_for_lost_block_or_incarnation_but_not_for_crash() {
    let node = TestNode::new(1);
    let engine = node.open();
    engine.execute(key(1), create_command(), &synced_options()).await.unwrap();
    run_command(&engine, 2, create_command()).await.unwrap();
    let watermark = engine.disk_watermark();
    let engine = node.crash_and_reopen(engine);
    engine.check_for_disk_rollback(watermark);
    assert_eq!(*engine.subscribe_disk_rollbacks().borrow(), None);

    engine.check_for_disk_rollback(DiskHighWaterMark {
        first_unsynced_block: watermark.first_unsynced_block + 1,
        ..watermark
    });
    assert_eq!(*engine.subscribe_disk_rollbacks().borrow(), Some(RollbackAction::CatchUpFromPeers));

    let incarnation_known_to_peers = engine.origin().incarnation + 100_000;
    engine
        .check_for_disk_rollback(DiskHighWaterMark { incarnation: incarnation_known_to_peers, ..watermark });
    let rollback = engine.subscribe_disk_rollbacks().borrow().unwrap();
    assert_eq!(rollback, RollbackAction::RestartWithHigherIncarnation { incarnation_known_to_peers });
    engine.record_start_from_old_snapshot(rollback).await.unwrap();
    let engine = node.crash_and_reopen(engine);
    assert!(engine.origin().incarnation > incarnation_known_to_peers);
    assert_eq!(
        *engine.subscribe_disk_rollbacks().borrow(),
        Some(RollbackAction::CatchUpFromPeers),
        "the rollback must still be reported after the restart"
    );
    assert_eq!(*node.crash_and_reopen(engine).subscribe_disk_rollbacks().borrow(), None);
}

#[tokio::test(start_paused = true)]
async fn outdated_snapshot_fails_every_startup_with_recovery_advice() {
    let engine = TestNode::new(1).open();
    let error = engine.record_start_from_old_snapshot(RollbackAction::StopNodePermanently).await.unwrap_err();
    assert!(error.to_string().contains("sojourn node replace"), "{error}");
    let shared = &engine.shared;
    let again = Engine::open(shared.store.clone(), shared.config.clone(), shared.env.clone());
    assert_eq!(again.err().map(|error| error.to_string()), Some(error.to_string()));
}

#[tokio::test(start_paused = true)]
async fn corrupt_partition_metadata_is_rebuilt_from_the_records() {
    let node = TestNode::new(1);
    let partition = Partition(0);
    let engine = node.open();
    for number in 1..=3 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    let records = engine.scan(partition, None, 9).await.unwrap();
    let digest = engine.digest(partition);
    engine.persist().await.unwrap();
    let mut batch = Batch::default();
    batch.put(Tree::Partitions, PartitionKey(partition).encode(), vec![0xff; 9]);
    engine.shared.store.apply(batch).unwrap();
    engine.shared.store.sync().unwrap();

    let engine = node.crash_and_reopen(engine);
    engine.shared.rebuild_digests().await;
    assert_eq!(engine.scan(partition, None, 9).await.unwrap(), records);
    assert_eq!(engine.digest(partition), digest);
}

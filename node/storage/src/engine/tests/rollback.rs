//! Tests starting from an old disk snapshot, and from corrupt partition metadata.

use super::*;
use crate::store::keys::{PartitionKey, StoreKey};
use crate::store::{Batch, Tree};

#[tokio::test(start_paused = true)]
async fn a_crash_is_no_rollback_but_a_lost_block_or_start_is() {
    let node = Node::new(1);
    let engine = node.open();
    engine.execute(key(1), create(), &synced()).await.unwrap();
    run(&engine, 2, create()).await.unwrap();
    let mark = engine.disk_mark();
    let engine = node.crash(engine);
    engine.compare_with_remembered(mark);
    assert_eq!(*engine.rollbacks().borrow(), None);

    engine.compare_with_remembered(DiskMark { synced_block: mark.synced_block + 1, ..mark });
    assert_eq!(*engine.rollbacks().borrow(), Some(Rollback::CatchUp));

    let known_incarnation = engine.origin().incarnation + 100_000;
    engine.compare_with_remembered(DiskMark { incarnation: known_incarnation, ..mark });
    let rollback = engine.rollbacks().borrow().unwrap();
    assert_eq!(rollback, Rollback::Restart { known_incarnation });
    engine.store_rollback(rollback).await.unwrap();
    let engine = node.crash(engine);
    assert!(engine.origin().incarnation > known_incarnation);
    assert_eq!(*engine.rollbacks().borrow(), Some(Rollback::CatchUp), "so that it still abstains");
    assert_eq!(*node.crash(engine).rollbacks().borrow(), None);
}

#[tokio::test(start_paused = true)]
async fn an_outdated_snapshot_is_rejected_at_every_start_with_the_remedy() {
    let engine = Node::new(1).open();
    let error = engine.store_rollback(Rollback::Outdated).await.unwrap_err();
    assert!(error.to_string().contains("sojourn node replace"), "{error}");
    let shared = &engine.shared;
    let again = Engine::open(shared.store.clone(), shared.config.clone(), shared.env.clone());
    assert_eq!(again.err().map(|error| error.to_string()), Some(error.to_string()));
}

#[tokio::test(start_paused = true)]
async fn corrupt_partition_metadata_is_rebuilt_from_the_records() {
    let (node, partition) = (Node::new(1), Partition(0));
    let engine = node.open();
    for number in 1..=3 {
        run(&engine, number, create()).await.unwrap();
    }
    let records = engine.scan(partition, None, 9).await.unwrap();
    let digest = engine.digest(partition);
    engine.persist().await.unwrap();
    let mut batch = Batch::default();
    batch.put(Tree::Partitions, PartitionKey(partition).encode(), vec![0xff; 9]);
    engine.shared.store.apply(batch).unwrap();
    engine.shared.store.sync().unwrap();

    let engine = node.crash(engine);
    engine.shared.recount_digests().await;
    assert_eq!(engine.scan(partition, None, 9).await.unwrap(), records);
    assert_eq!(engine.digest(partition), digest);
}

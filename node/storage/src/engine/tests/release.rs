//! Tests releasing a partition, and being assigned it again.

use super::log::read_block;
use super::*;
use crate::store::Tree;
use crate::store::keys::{LogBlockKey, RecordKey};

/// A key number in the released partition. The first bit of a key selects one of the two partitions.
const RELEASED_KEY: u8 = 1;
const RETAINED_KEY: u8 = 0x81;
const RELEASED_PARTITION: Partition = Partition(0);

async fn open_with_records(node: &TestNode) -> Arc<Engine> {
    let engine = node.open();
    for number in [RELEASED_KEY, RETAINED_KEY, RELEASED_KEY + 1, RETAINED_KEY + 1] {
        run_command(&engine, number, create_command()).await.unwrap();
        run_command(&engine, number, set_attribute("a", &"b".repeat(400))).await.unwrap();
    }
    engine
}

pub(super) async fn wait_for_cleanup(engine: &Engine) {
    while !engine.shared.partitions_pending_cleanup().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Returns how many records and log entries of the released partition are on disk.
fn count_stored_records_and_entries(engine: &Engine) -> (usize, usize) {
    let shared = &engine.shared;
    let range = RecordKey::range(RELEASED_PARTITION, None);
    let records = shared.store.scan(Tree::Records, &range.from, &range.to, 1_000).unwrap().len();
    let blocks = LogBlockKey::range(0, u64::MAX);
    let blocks = shared.store.scan(Tree::Log, &blocks.from, &blocks.to, 1_000).unwrap();
    let entries = blocks.iter().flat_map(|(store_key, _)| {
        let number = u64::from_be_bytes(store_key[..].try_into().unwrap());
        read_block(&*shared.store, number)
            .unwrap()
            .unwrap()
            .entries()
            .map(|entry| entry.to_entry())
            .collect::<Vec<_>>()
    });
    (records, entries.filter(|entry| engine.partition_for_key(&entry.key) == RELEASED_PARTITION).count())
}

#[tokio::test]
async fn release_deletes_partition_from_memory_and_disk() {
    let node = TestNode::new(1);
    let engine = open_with_records(&node).await;
    let retained_digest = engine.digest(Partition(1));
    engine.persist().await.unwrap();
    assert_eq!(count_stored_records_and_entries(&engine), (2, 4));
    assert!(
        engine.has_partition_data(RELEASED_PARTITION)
            && engine.estimated_partition_bytes(RELEASED_PARTITION) > Some(800)
    );
    engine.delete_reassigned_partitions(vec![RELEASED_PARTITION]);
    assert_eq!(
        (engine.digest(RELEASED_PARTITION), engine.version_vector_for_peers(RELEASED_PARTITION)),
        (PartitionDigest::default(), VersionVector::new())
    );
    assert!(
        engine.read(key(RELEASED_KEY)).await.unwrap().is_none()
            && !engine.has_partition_data(RELEASED_PARTITION)
    );
    wait_for_cleanup(&engine).await;
    assert_eq!(count_stored_records_and_entries(&engine), (0, 0));
    let digest_and_entry_count = |engine: &Arc<Engine>| {
        let engine = engine.clone();
        async move { (engine.digest(Partition(1)), all_log_entries(&engine).await.len()) }
    };
    assert_eq!(
        digest_and_entry_count(&engine).await,
        (retained_digest, 4),
        "the other partition must be unchanged"
    );
    // Without a sync, a crash could restore the whole partition.
    engine.shared.store.sync().unwrap();
    let engine = node.crash_and_reopen(engine);
    assert_eq!(
        (engine.digest(RELEASED_PARTITION), engine.version_vector_for_peers(RELEASED_PARTITION)),
        (PartitionDigest::default(), VersionVector::new())
    );
    assert_eq!(digest_and_entry_count(&engine).await, (retained_digest, 4));
}

#[tokio::test]
async fn crash_during_release_keeps_all_or_none_of_the_partition() {
    let mut whole = 0;
    let mut empty = 0;
    for steps in 0..80 {
        let node = TestNode::new(1);
        let engine = open_with_records(&node).await;
        engine.persist().await.unwrap();
        let before = (engine.digest(RELEASED_PARTITION), engine.version_vector_for_peers(RELEASED_PARTITION));
        engine.delete_reassigned_partitions(vec![RELEASED_PARTITION]);
        for _ in 0..steps {
            tokio::time::sleep(Duration::from_micros(500)).await;
        }
        let engine = node.crash_and_reopen(engine);
        let after = (engine.digest(RELEASED_PARTITION), engine.version_vector_for_peers(RELEASED_PARTITION));
        assert_eq!(recompute_digest(&engine, RELEASED_PARTITION).await, after.0);
        if after == before {
            whole += 1;
        } else {
            assert_eq!(after, (PartitionDigest::default(), VersionVector::new()), "after {steps} steps");
            wait_for_cleanup(&engine).await;
            assert_eq!(count_stored_records_and_entries(&engine), (0, 0), "after {steps} steps");
            empty += 1;
        }
        assert_eq!(engine.digest(Partition(1)).records, 2);
    }
    assert!(whole > 0 && empty > 0, "{whole} {empty}");
}

#[tokio::test]
async fn reassigned_partition_recovers_local_writes_without_reusing_dots() {
    for is_transferred in [false, true] {
        let one = TestNode::new(1);
        let two = TestNode::new(2);
        let engine = open_with_records(&one).await;
        let other = two.open();
        run_command(&engine, RELEASED_KEY, add_to_counter(5)).await.unwrap();
        other.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
        let digest = engine.digest(RELEASED_PARTITION);
        let vector = engine.version_vector_for_peers(RELEASED_PARTITION);
        engine.delete_reassigned_partitions(vec![RELEASED_PARTITION]);

        let early = other.read(key(RELEASED_KEY)).await.unwrap().unwrap();
        let entries: Vec<LogEntry> = all_log_entries(&other).await;
        let entries: Vec<_> = entries
            .into_iter()
            .filter(|entry| engine.partition_for_key(&entry.key) == RELEASED_PARTITION)
            .collect();
        let rejected = engine
            .merge_peer_records(
                RELEASED_PARTITION,
                vec![(key(RELEASED_KEY), early.state)],
                unknown_coverage(),
            )
            .await;
        assert!(
            matches!(rejected, Err(EngineError::NotReady { .. })),
            "the partition must not be ready until it is cleared"
        );
        assert_eq!(engine.apply_remote_entries(entries.clone()).await.unwrap().dropped, entries.len());
        assert!(run_command(&engine, RELEASED_KEY, set_attribute("c", "d")).await.is_err());
        wait_for_cleanup(&engine).await;

        if is_transferred {
            let states = other.scan(RELEASED_PARTITION, None, 99).await.unwrap();
            engine
                .merge_peer_records(
                    RELEASED_PARTITION,
                    states,
                    partition_coverage(other.version_vector_for_peers(RELEASED_PARTITION)),
                )
                .await
                .unwrap();
        } else {
            assert_eq!(engine.apply_remote_entries(entries).await.unwrap().new.len(), 5);
        }
        assert_eq!(
            (engine.digest(RELEASED_PARTITION), engine.version_vector_for_peers(RELEASED_PARTITION)),
            (digest, vector.clone())
        );
        let written = run_command(&engine, RELEASED_KEY, add_to_counter(2)).await.unwrap();
        assert_eq!(written.dot.unwrap().seq, vector.get(&engine.origin()) + 1);
        let newest = engine
            .read_origin_entries(RELEASED_PARTITION, engine.origin(), vector.get(&engine.origin()), 1)
            .await
            .unwrap();
        assert_eq!(other.apply_remote_entries(newest).await.unwrap().new.len(), 1);
        assert_eq!(other.digest(RELEASED_PARTITION), engine.digest(RELEASED_PARTITION));
        // A peer cannot use a sequence number that this node never assigned.
        let mut forged = engine.recent_log_entries_for_key(key(RELEASED_KEY)).await.pop().unwrap();
        forged.seq = 99;
        assert_eq!(engine.apply_remote_entries(vec![forged]).await.unwrap().refused.len(), 1);
    }
}

#[tokio::test]
async fn write_before_catch_up_does_not_reuse_sequence_numbers() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let engine = open_with_records(&one).await;
    let other = two.open();
    other.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    engine.delete_reassigned_partitions(vec![RELEASED_PARTITION]);
    wait_for_cleanup(&engine).await;
    let written = run_command(&engine, RELEASED_KEY + 9, create_command()).await.unwrap().dot.unwrap();
    assert_eq!(written.seq, 5);
    let earlier = all_log_entries(&other)
        .await
        .into_iter()
        .filter(|entry| engine.partition_for_key(&entry.key) == RELEASED_PARTITION);
    assert_eq!(engine.apply_remote_entries(earlier.collect()).await.unwrap().new.len(), 4);
    assert_eq!(engine.version_vector_for_peers(RELEASED_PARTITION).get(&engine.origin()), 5);
}

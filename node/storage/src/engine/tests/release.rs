//! Tests releasing a partition, and being assigned it again.

use super::log::read_block;
use super::*;
use crate::store::Tree;
use crate::store::keys::{BlockKey, RecordKey};

/// A key number in the released partition. The first bit of a key selects one of the two partitions.
const LEFT: u8 = 1;
const KEPT: u8 = 0x81;
const P: Partition = Partition(0);

async fn filled(node: &Node) -> Arc<Engine> {
    let engine = node.open();
    for number in [LEFT, KEPT, LEFT + 1, KEPT + 1] {
        run(&engine, number, create()).await.unwrap();
        run(&engine, number, set("a", &"b".repeat(400))).await.unwrap();
    }
    engine
}

async fn cleared(engine: &Engine) {
    while !engine.shared.uncleared().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Returns how many records and log entries of the released partition are on disk.
fn on_disk(engine: &Engine) -> (usize, usize) {
    let shared = &engine.shared;
    let range = RecordKey::range(P, None);
    let records = shared.store.scan(Tree::Records, &range.from, &range.to, 1_000).unwrap().len();
    let blocks = BlockKey::range(0, u64::MAX);
    let blocks = shared.store.scan(Tree::Log, &blocks.from, &blocks.to, 1_000).unwrap();
    let entries = blocks.iter().flat_map(|(place, _)| {
        let number = u64::from_be_bytes(place[..].try_into().unwrap());
        read_block(&*shared.store, number)
            .unwrap()
            .unwrap()
            .entries()
            .map(|entry| entry.to_entry())
            .collect::<Vec<_>>()
    });
    (records, entries.filter(|entry| engine.partition(&entry.key) == P).count())
}

#[tokio::test]
async fn nothing_of_a_released_partition_is_left_in_memory_or_on_disk() {
    let node = Node::new(1);
    let engine = filled(&node).await;
    let kept = engine.digest(Partition(1));
    engine.persist().await.unwrap();
    assert_eq!(on_disk(&engine), (2, 4));
    assert!(engine.is_kept(P) && engine.record_bytes(P) > Some(800));
    engine.release(vec![P]);
    assert_eq!((engine.digest(P), engine.vector(P)), (PartitionDigest::default(), VersionVector::new()));
    assert!(engine.read(key(LEFT)).await.unwrap().is_none() && !engine.is_kept(P));
    cleared(&engine).await;
    assert_eq!(on_disk(&engine), (0, 0));
    let whole = |engine: &Arc<Engine>| {
        let engine = engine.clone();
        async move { (engine.digest(Partition(1)), all_entries(&engine).await.len()) }
    };
    assert_eq!(whole(&engine).await, (kept, 4), "the other partition is as it was");
    // Without a sync, a crash could restore the whole partition.
    engine.shared.store.sync().unwrap();
    let engine = node.crash(engine);
    assert_eq!((engine.digest(P), engine.vector(P)), (PartitionDigest::default(), VersionVector::new()));
    assert_eq!(whole(&engine).await, (kept, 4));
}

#[tokio::test]
async fn a_crash_at_any_moment_leaves_all_or_nothing() {
    let (mut whole, mut empty) = (0, 0);
    for steps in 0..80 {
        let node = Node::new(1);
        let engine = filled(&node).await;
        engine.persist().await.unwrap();
        let before = (engine.digest(P), engine.vector(P));
        engine.release(vec![P]);
        for _ in 0..steps {
            tokio::time::sleep(Duration::from_micros(500)).await;
        }
        let engine = node.crash(engine);
        let after = (engine.digest(P), engine.vector(P));
        assert_eq!(recomputed(&engine, P).await, after.0);
        if after == before {
            whole += 1;
        } else {
            assert_eq!(after, (PartitionDigest::default(), VersionVector::new()), "after {steps} steps");
            cleared(&engine).await;
            assert_eq!(on_disk(&engine), (0, 0), "after {steps} steps");
            empty += 1;
        }
        assert_eq!(engine.digest(Partition(1)).records, 2);
    }
    assert!(whole > 0 && empty > 0, "{whole} {empty}");
}

#[tokio::test]
async fn a_partition_that_comes_back_has_its_own_writes_again_and_no_number_twice() {
    for is_transferred in [false, true] {
        let (one, two) = (Node::new(1), Node::new(2));
        let (engine, other) = (filled(&one).await, two.open());
        run(&engine, LEFT, count(5)).await.unwrap();
        other.apply(all_entries(&engine).await).await.unwrap();
        let (digest, vector) = (engine.digest(P), engine.vector(P));
        engine.release(vec![P]);

        let early = other.read(key(LEFT)).await.unwrap().unwrap();
        let entries: Vec<LogEntry> = all_entries(&other).await;
        let entries: Vec<_> = entries.into_iter().filter(|entry| engine.partition(&entry.key) == P).collect();
        let refused = engine.merge_states(P, vec![(key(LEFT), early.state)], unknown()).await;
        assert!(matches!(refused, Err(EngineError::NotReady { .. })), "not before it is cleared");
        assert_eq!(engine.apply(entries.clone()).await.unwrap().dropped, entries.len());
        assert!(run(&engine, LEFT, set("c", "d")).await.is_err());
        cleared(&engine).await;

        if is_transferred {
            let states = other.scan(P, None, 99).await.unwrap();
            engine.merge_states(P, states, all_of(other.vector(P))).await.unwrap();
        } else {
            assert_eq!(engine.apply(entries).await.unwrap().new.len(), 5);
        }
        assert_eq!((engine.digest(P), engine.vector(P)), (digest, vector.clone()));
        let written = run(&engine, LEFT, count(2)).await.unwrap();
        assert_eq!(written.dot.unwrap().seq, vector.get(&engine.origin()) + 1);
        let newest = engine.entries_after(P, engine.origin(), vector.get(&engine.origin()), 1).await.unwrap();
        assert_eq!(other.apply(newest).await.unwrap().new.len(), 1);
        assert_eq!(other.digest(P), engine.digest(P));
        // A peer cannot use a sequence number that this node never assigned.
        let mut invented = engine.journal(key(LEFT)).await.pop().unwrap();
        invented.seq = 99;
        assert_eq!(engine.apply(vec![invented]).await.unwrap().refused.len(), 1);
    }
}

#[tokio::test]
async fn a_write_made_before_the_earlier_ones_are_back_takes_none_of_their_numbers() {
    let (one, two) = (Node::new(1), Node::new(2));
    let (engine, other) = (filled(&one).await, two.open());
    other.apply(all_entries(&engine).await).await.unwrap();
    engine.release(vec![P]);
    cleared(&engine).await;
    let written = run(&engine, LEFT + 9, create()).await.unwrap().dot.unwrap();
    assert_eq!(written.seq, 5);
    let earlier = all_entries(&other).await.into_iter().filter(|entry| engine.partition(&entry.key) == P);
    assert_eq!(engine.apply(earlier.collect()).await.unwrap().new.len(), 4);
    assert_eq!(engine.vector(P).get(&engine.origin()), 5);
}

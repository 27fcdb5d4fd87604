//! Tests deltas, which store the changed fields of a large record next to its last full copy on disk.

use proptest::prelude::*;
use sojourn_model::session::AuthBlock;

use super::*;
use crate::store::Tree;
use crate::store::keys::{RecordKey, StoreKey};

fn place(number: u8) -> Vec<u8> {
    RecordKey { partition: key(number).partition(2), key: key(number) }.encode()
}

/// Returns the sizes of a record's full copy and of its delta on disk, in bytes.
fn on_disk(engine: &Engine, number: u8) -> [Option<usize>; 2] {
    let get = |tree| engine.shared.store.get(tree, &place(number)).unwrap().map(|value| value.len());
    [get(Tree::Records), get(Tree::Deltas)]
}

/// Returns a node with the default delta threshold, and a cache so small that every clean record is evicted.
fn node(replica: u16) -> Node {
    let mut node = Node::new(replica);
    (node.config.base_bytes_min, node.config.cache_bytes_max) = (4_096, 1);
    node
}

async fn checkpoint(engine: &Engine) {
    engine.persist().await.unwrap();
    engine.shared.evict();
}

/// Creates and checkpoints a session with the given number of 5,000-byte attributes.
async fn large(engine: &Engine, number: u8, attributes: usize) {
    run(engine, number, create()).await.unwrap();
    for attribute in 0..attributes {
        run(engine, number, set(&format!("large-{attribute}"), &"x".repeat(5_000))).await.unwrap();
    }
    checkpoint(engine).await;
}

#[tokio::test]
async fn a_small_change_of_a_large_session_is_a_small_write() {
    let node = node(1);
    let mut engine = node.open();
    large(&engine, 1, 8).await;
    let [base, none] = on_disk(&engine, 1);
    assert!(base > Some(40_000) && none.is_none());
    for round in 0..5 {
        run(&engine, 1, set(&format!("step-{round}"), "x")).await.unwrap();
        run(&engine, 1, count(1)).await.unwrap();
        checkpoint(&engine).await;
        let [whole, delta] = on_disk(&engine, 1);
        assert!(whole == base && delta < Some(400), "{whole:?} {delta:?}");
        engine = node.crash(engine);
        for earlier in 0..=round {
            assert_eq!(attribute(&engine, 1, &format!("step-{earlier}")).await.unwrap(), "x");
        }
        assert_eq!(attribute(&engine, 1, "large-7").await.unwrap().len(), 5_000);
    }
    for attribute in 0..4 {
        run(&engine, 1, set(&format!("large-{attribute}"), &"y".repeat(5_000))).await.unwrap();
    }
    checkpoint(&engine).await;
    let [whole, delta] = on_disk(&engine, 1);
    assert!(whole > base && delta.is_none(), "once half of it has changed it is written whole");
}

#[tokio::test]
async fn no_delta_outlives_its_record() {
    let node = node(1);
    let engine = node.open();
    let with_delta = async |number| {
        large(&engine, number, 2).await;
        run(&engine, number, set("a", "b")).await.unwrap();
        checkpoint(&engine).await;
        assert!(on_disk(&engine, number)[1].is_some());
    };
    with_delta(1).await;
    run(&engine, 1, revoke()).await.unwrap();
    checkpoint(&engine).await;
    assert!(on_disk(&engine, 1)[0] < Some(200) && on_disk(&engine, 1)[1].is_none());

    with_delta(2).await;
    pass(&node, 3_600_000 + 120_000);
    agree(&engine);
    engine.shared.sweep(Partition(0), engine.shared.env.clock.wall_ms()).await.unwrap();
    checkpoint(&engine).await;
    assert_eq!(on_disk(&engine, 2), [None, None]);

    with_delta(3).await;
    engine.release(vec![Partition(0)]);
    while !engine.shared.uncleared().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(on_disk(&engine, 3), [None, None]);
}

#[tokio::test]
async fn a_record_with_a_corrupt_delta_is_fetched_whole() {
    let (one, two) = (node(1), node(2));
    let engine = one.open();
    large(&engine, 1, 2).await;
    run(&engine, 1, set("a", "b")).await.unwrap();
    checkpoint(&engine).await;
    let peer = two.open();
    peer.apply(all_entries(&engine).await).await.unwrap();
    engine.shutdown().await;
    drop(engine);
    assert!(one.disk.flip_bit(Tree::Deltas, &place(1), 5));
    let engine = one.open();
    assert_eq!(engine.scan(Partition(0), None, 9).await.unwrap(), []);
    assert!(matches!(engine.read(key(1)).await, Err(EngineError::Refused(StepError::Partial))));
    let full = peer.read(key(1)).await.unwrap().unwrap();
    let states = vec![(key(1), full.state.clone())];
    engine.merge_states(Partition(0), states, exactly(full.vector)).await.unwrap();
    checkpoint(&engine).await;
    assert!(on_disk(&engine, 1)[1].is_none(), "the corrupt one would be merged into it");
    assert_eq!(one.crash(engine).read(key(1)).await.unwrap().unwrap().state, full.state);
}

fn change() -> impl Strategy<Value = Command> {
    let login = AuthBlock { principal: "ada".into(), ..AuthBlock::default() };
    let login = Changes { set_auth: Some(login), ..Changes::default() };
    prop_oneof![
        8 => "[a-h]".prop_map(|name| set(&name, "value")),
        1 => ("[a-h]", 1usize..400).prop_map(|(name, bytes)| set(&name, &"v".repeat(bytes))),
        2 => "[a-h]".prop_map(|name| {
            let changes = Changes { remove_attributes: vec![name.into()], ..Changes::default() };
            Command::Update(Update { changes, ..Update::default() })
        }),
        2 => (-3i64..4).prop_map(count),
        2 => Just(Command::Touch),
        1 => Just(Command::Update(Update { changes: login, ..Update::default() })),
        1 => Just(create()),
    ]
}

#[tokio::test]
async fn the_digest_has_large_sessions_as_they_are_whenever_it_is_asked_for() {
    let node = node(1);
    let mut engine = node.open();
    large(&engine, 1, 2).await;
    large(&engine, 2, 1).await;
    for round in 0..64 {
        for (turn, number) in [(1, 1), (2, 2), (4, 1)] {
            if round & turn != 0 {
                run(&engine, number, set("round", &round.to_string())).await.unwrap();
            }
        }
        if round & 8 != 0 {
            assert_eq!(engine.digest(Partition(0)), recomputed(&engine, Partition(0)).await, "{round}");
        }
        if round & 16 != 0 {
            checkpoint(&engine).await;
        }
        if round % 24 == 23 {
            engine.execute(key(1), set("round", "synced"), &synced()).await.unwrap();
            engine = node.crash(engine);
        }
    }
    run(&engine, 1, set("large-0", "no longer")).await.unwrap();
    run(&engine, 1, set("large-1", "nor this")).await.unwrap();
    run(&engine, 2, revoke()).await.unwrap();
    assert_eq!(engine.digest(Partition(0)), recomputed(&engine, Partition(0)).await);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn whatever_changes_a_start_reads_the_same_records(
        rounds in prop::collection::vec(prop::collection::vec((1u8..4, change()), 0..6), 1..12),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let mut node = Node::new(1);
            (node.config.base_bytes_min, node.config.cache_bytes_max) = (300, 1);
            node.config.delta_percent_max = 100;
            let mut engine = node.open();
            for (at, round) in rounds.into_iter().enumerate() {
                for (number, command) in round {
                    pass(&node, 10);
                    let _ = run(&engine, number, command).await;
                }
                let records = engine.scan(Partition(0), None, 9).await.unwrap();
                checkpoint(&engine).await;
                if at % 3 == 2 {
                    engine = node.crash(engine);
                }
                assert!(engine.scan(Partition(0), None, 9).await.unwrap() == records);
                assert_eq!(recomputed(&engine, Partition(0)).await, engine.digest(Partition(0)));
            }
        });
    }
}

//! Tests deltas, which store the changed fields of a large record next to its last full copy on disk.

use proptest::prelude::*;
use sojourn_model::session::AuthState;

use super::*;
use crate::store::Tree;
use crate::store::keys::{RecordKey, StoreKey};

fn record_store_key(number: u8) -> Vec<u8> {
    RecordKey { partition: key(number).partition(2), key: key(number) }.encode()
}

/// Returns the sizes of a record's full copy and of its delta on disk, in bytes.
fn stored_sizes(engine: &Engine, number: u8) -> [Option<usize>; 2] {
    let get =
        |tree| engine.shared.store.get(tree, &record_store_key(number)).unwrap().map(|value| value.len());
    [get(Tree::Records), get(Tree::Deltas)]
}

/// Returns a node with the default delta threshold, and a cache so small that every clean record is evicted.
fn node_with_tiny_cache(replica: u16) -> TestNode {
    let mut node = TestNode::new(replica);
    (node.config.base_bytes_min, node.config.cache_bytes_max) = (4_096, 1);
    node
}

async fn checkpoint_and_evict(engine: &Engine) {
    engine.persist().await.unwrap();
    engine.shared.evict_until_within_limit();
}

/// Creates and checkpoints a session with the given number of 5,000-byte attributes.
async fn create_large_session(engine: &Engine, number: u8, attributes: usize) {
    run_command(engine, number, create_command()).await.unwrap();
    for attribute in 0..attributes {
        run_command(engine, number, set_attribute(&format!("large-{attribute}"), &"x".repeat(5_000)))
            .await
            .unwrap();
    }
    checkpoint_and_evict(engine).await;
}

#[tokio::test]
async fn small_change_to_large_session_writes_small_delta() {
    let node = node_with_tiny_cache(1);
    let mut engine = node.open();
    create_large_session(&engine, 1, 8).await;
    let [base, none] = stored_sizes(&engine, 1);
    assert!(base > Some(40_000) && none.is_none());
    for round in 0..5 {
        run_command(&engine, 1, set_attribute(&format!("step-{round}"), "x")).await.unwrap();
        run_command(&engine, 1, add_to_counter(1)).await.unwrap();
        checkpoint_and_evict(&engine).await;
        let [whole, delta] = stored_sizes(&engine, 1);
        assert!(whole == base && delta < Some(400), "{whole:?} {delta:?}");
        engine = node.crash_and_reopen(engine);
        for earlier in 0..=round {
            assert_eq!(read_attribute(&engine, 1, &format!("step-{earlier}")).await.unwrap(), "x");
        }
        assert_eq!(read_attribute(&engine, 1, "large-7").await.unwrap().len(), 5_000);
    }
    for attribute in 0..4 {
        run_command(&engine, 1, set_attribute(&format!("large-{attribute}"), &"y".repeat(5_000)))
            .await
            .unwrap();
    }
    checkpoint_and_evict(&engine).await;
    let [whole, delta] = stored_sizes(&engine, 1);
    assert!(whole > base && delta.is_none(), "a record must be rewritten in full once half has changed");
}

#[tokio::test]
async fn delta_is_deleted_with_its_record() {
    let node = node_with_tiny_cache(1);
    let engine = node.open();
    let with_delta = async |number| {
        create_large_session(&engine, number, 2).await;
        run_command(&engine, number, set_attribute("a", "b")).await.unwrap();
        checkpoint_and_evict(&engine).await;
        assert!(stored_sizes(&engine, number)[1].is_some());
    };
    with_delta(1).await;
    run_command(&engine, 1, revoke_command()).await.unwrap();
    checkpoint_and_evict(&engine).await;
    assert!(stored_sizes(&engine, 1)[0] < Some(200) && stored_sizes(&engine, 1)[1].is_none());

    with_delta(2).await;
    advance_clock(&node, 3_600_000 + 120_000);
    trust_clock(&engine);
    engine.shared.sweep_expired_records(Partition(0), engine.shared.env.clock.wall_ms()).await.unwrap();
    checkpoint_and_evict(&engine).await;
    assert_eq!(stored_sizes(&engine, 2), [None, None]);

    with_delta(3).await;
    engine.delete_reassigned_partitions(vec![Partition(0)]);
    while !engine.shared.partitions_pending_cleanup().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(stored_sizes(&engine, 3), [None, None]);
}

#[tokio::test]
async fn record_with_corrupt_delta_is_restored_from_peer() {
    let one = node_with_tiny_cache(1);
    let two = node_with_tiny_cache(2);
    let engine = one.open();
    create_large_session(&engine, 1, 2).await;
    run_command(&engine, 1, set_attribute("a", "b")).await.unwrap();
    checkpoint_and_evict(&engine).await;
    let peer = two.open();
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    engine.shutdown().await;
    drop(engine);
    assert!(one.disk.flip_bit(Tree::Deltas, &record_store_key(1), 5));
    let engine = one.open();
    assert_eq!(engine.scan(Partition(0), None, 9).await.unwrap(), []);
    assert!(matches!(engine.read(key(1)).await, Err(EngineError::Refused(SessionCommandError::Partial))));
    let full = peer.read(key(1)).await.unwrap().unwrap();
    let states = vec![(key(1), full.state.clone())];
    engine.merge_peer_records(Partition(0), states, record_coverage(full.vector)).await.unwrap();
    checkpoint_and_evict(&engine).await;
    assert!(stored_sizes(&engine, 1)[1].is_none(), "the corrupt delta must be deleted");
    assert_eq!(one.crash_and_reopen(engine).read(key(1)).await.unwrap().unwrap().state, full.state);
}

fn any_command() -> impl Strategy<Value = Command> {
    let login = AuthState { principal: "ada".into(), ..AuthState::default() };
    let login = Changes { set_auth: Some(login), ..Changes::default() };
    prop_oneof![
        8 => "[a-h]".prop_map(|name| set_attribute(&name, "value")),
        1 => ("[a-h]", 1usize..400).prop_map(|(name, bytes)| set_attribute(&name, &"v".repeat(bytes))),
        2 => "[a-h]".prop_map(|name| {
            let changes = Changes { remove_attributes: vec![name.into()], ..Changes::default() };
            Command::Update(Update { changes, ..Update::default() })
        }),
        2 => (-3i64..4).prop_map(add_to_counter),
        2 => Just(Command::Touch),
        1 => Just(Command::Update(Update { changes: login, ..Update::default() })),
        1 => Just(create_command()),
    ]
}

#[tokio::test]
async fn digest_always_reflects_current_state_of_large_sessions() {
    let node = node_with_tiny_cache(1);
    let mut engine = node.open();
    create_large_session(&engine, 1, 2).await;
    create_large_session(&engine, 2, 1).await;
    for round in 0..64 {
        for (turn, number) in [(1, 1), (2, 2), (4, 1)] {
            if round & turn != 0 {
                run_command(&engine, number, set_attribute("round", &round.to_string())).await.unwrap();
            }
        }
        if round & 8 != 0 {
            assert_eq!(engine.digest(Partition(0)), recompute_digest(&engine, Partition(0)).await, "{round}");
        }
        if round & 16 != 0 {
            checkpoint_and_evict(&engine).await;
        }
        if round % 24 == 23 {
            engine.execute(key(1), set_attribute("round", "synced"), &synced_options()).await.unwrap();
            engine = node.crash_and_reopen(engine);
        }
    }
    run_command(&engine, 1, set_attribute("large-0", "no longer")).await.unwrap();
    run_command(&engine, 1, set_attribute("large-1", "nor this")).await.unwrap();
    run_command(&engine, 2, revoke_command()).await.unwrap();
    assert_eq!(engine.digest(Partition(0)), recompute_digest(&engine, Partition(0)).await);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn records_survive_checkpoint_and_restart_after_any_changes(
        rounds in prop::collection::vec(prop::collection::vec((1u8..4, any_command()), 0..6), 1..12),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let mut node = TestNode::new(1);
            (node.config.base_bytes_min, node.config.cache_bytes_max) = (300, 1);
            node.config.delta_percent_max = 100;
            let mut engine = node.open();
            for (at, round) in rounds.into_iter().enumerate() {
                for (number, command) in round {
                    advance_clock(&node, 10);
                    let _ = run_command(&engine, number, command).await;
                }
                let records = engine.scan(Partition(0), None, 9).await.unwrap();
                checkpoint_and_evict(&engine).await;
                if at % 3 == 2 {
                    engine = node.crash_and_reopen(engine);
                }
                assert!(engine.scan(Partition(0), None, 9).await.unwrap() == records);
                assert_eq!(recompute_digest(&engine, Partition(0)).await, engine.digest(Partition(0)));
            }
        });
    }
}

#[tokio::test]
async fn ttl_refresh_of_a_small_key_stores_only_the_deadline() {
    let node = node_with_tiny_cache(1);
    let region = redis_keys::Region { engine: node.open(), node };
    region.engine.set_cache_limit_bytes(usize::MAX);
    region.set(redis_keys::field("value", &"x".repeat(2_048)), 600_000).await;
    for after_ms in [1_000, 2_000] {
        region.engine.persist().await.unwrap();
        region.at(after_ms).set(Changes::default(), 600_000).await;
    }
    let refreshed = region.engine.read(key(1)).await.unwrap().unwrap().state;
    region.engine.persist().await.unwrap();
    assert!(matches!(stored_sizes(&region.engine, 1), [Some(2_048..), Some(..150)]));
    let engine = region.node.crash_and_reopen(region.engine);
    assert_eq!(engine.read(key(1)).await.unwrap().unwrap().state, refreshed);
}

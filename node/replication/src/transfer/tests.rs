//! Tests of transfers and record reads between real engines.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition};
use sojourn_storage::engine::testing::*;
use sojourn_storage::engine::*;

use super::{IncomingTransfer, OutgoingTransfer};
use crate::Replica;

const PARTITION: Partition = Partition(0);
const RECORD_COUNT: u16 = 600;

fn numbered_key(number: u16) -> Key {
    let mut key = [1; 16];
    key[14..].copy_from_slice(&number.to_be_bytes());
    Key(key)
}

/// Transfers the test partition between two engines, and returns how many records were sent.
async fn transfer(from: &Arc<Engine>, to: &Engine) -> usize {
    let mut incoming = IncomingTransfer::new(to, PARTITION);
    let mut outgoing = OutgoingTransfer::new(from.clone(), PARTITION, 4 << 10);
    let mut request = incoming.build_sketch(7).await.unwrap();
    let mut sent = 0;
    while let Some(chunk) = {
        request.take().into_iter().for_each(|request| outgoing.handle_reconcile_request(&request).unwrap());
        outgoing.next_chunk().await.unwrap()
    } {
        sent += chunk.keys_and_states.len() / 2;
        request = incoming.build_requested_sketch_symbols(&chunk);
        assert_eq!(request.is_some(), outgoing.is_awaiting_sketch_symbols());
        incoming.merge_chunk(chunk).await.unwrap();
    }
    assert_eq!(
        (to.digest(PARTITION), to.version_vector_for_peers(PARTITION)),
        (from.digest(PARTITION), from.version_vector_for_peers(PARTITION))
    );
    sent
}

#[tokio::test(start_paused = true)]
async fn a_transfer_sends_only_the_records_that_differ() {
    let from = TestNode::new(1).open();
    let to = TestNode::new(2).open();
    let options = ExecuteOptions::default();
    for number in 0..RECORD_COUNT {
        from.execute(numbered_key(number), create_command(), &options).await.unwrap();
    }
    assert_eq!(transfer(&from, &to).await, usize::from(RECORD_COUNT));
    for (changed, expected) in [(0, 0), (1, 1), (100, 100), (RECORD_COUNT - 1, RECORD_COUNT)] {
        for number in 0..changed {
            from.execute(numbered_key(number), add_to_counter(1), &options).await.unwrap();
        }
        assert_eq!(transfer(&from, &to).await, usize::from(expected), "{changed} changed");
    }
    from.execute(numbered_key(3), revoke_command(), &options).await.unwrap();
    from.execute(numbered_key(RECORD_COUNT), create_command(), &options).await.unwrap();
    assert_eq!(transfer(&from, &to).await, 2);
}

#[tokio::test]
async fn token_covers_writes_from_unfinished_transfer() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    for number in 1..4 {
        run_command(&from, number, create_command()).await.unwrap();
    }
    let incoming = IncomingTransfer::new(&*to, Partition(0));
    let mut outgoing = OutgoingTransfer::new(from.clone(), Partition(0), 1);
    let first = outgoing.next_chunk().await.unwrap().unwrap();
    assert_eq!((first.keys_and_states.len(), first.last), (2, false));
    assert_eq!(incoming.merge_chunk(first).await.unwrap(), None);
    let seen = |engine: &Engine| engine.writes_visible_in_partition(Partition(0)).get(&from.origin());
    assert_eq!((to.read(key(1)).await.unwrap().unwrap().vector.get(&from.origin()), seen(&to)), (3, 3));
    assert!(to.version_vector_for_peers(Partition(0)).is_empty());
    to.persist().await.unwrap();
    let to = two.crash_and_reopen(to);
    assert_eq!(to.read(key(1)).await.unwrap().unwrap().vector.get(&from.origin()), 3);
    let incoming = IncomingTransfer::new(&*to, Partition(0));
    run_command(&from, 3, set_attribute("a", "b")).await.unwrap();
    while let Some(chunk) = outgoing.next_chunk().await.unwrap() {
        incoming.merge_chunk(chunk).await.unwrap();
    }
    assert_eq!((to.version_vector_for_peers(Partition(0)).get(&from.origin()), seen(&to)), (3, 4));
    assert_eq!(
        to.read(key(3)).await.unwrap().unwrap().vector.get(&from.origin()),
        4,
        "the token must cover a write received in the transfer"
    );
}

#[tokio::test]
async fn transfer_chunks_stay_small_with_large_sessions() {
    const CHUNK_BYTES_MAX: usize = 10_000;
    const SESSION_BYTES: usize = 4_000;
    let one = TestNode::new(1);
    let from = one.open();
    for number in 1..20 {
        run_command(&from, number, create_command()).await.unwrap();
        run_command(&from, number, set_attribute("a", &"x".repeat(SESSION_BYTES))).await.unwrap();
    }
    let mut outgoing = OutgoingTransfer::new(from, Partition(0), CHUNK_BYTES_MAX);
    let mut chunks = 0;
    let mut records = 0;
    while let Some(chunk) = outgoing.next_chunk().await.unwrap() {
        let bytes: usize = chunk.keys_and_states.iter().map(Bytes::len).sum();
        assert!(bytes < CHUNK_BYTES_MAX + SESSION_BYTES + 500, "{bytes}");
        chunks += 1;
        records += chunk.keys_and_states.len() / 2;
    }
    assert_eq!((chunks, records), (7, 19));
}

#[tokio::test]
async fn replica_with_rejected_or_skipped_entries_reports_absent_record_as_partial() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    run_command(&from, 1, create_command()).await.unwrap();
    run_command(&from, 2, create_command()).await.unwrap();
    let entries = all_log_entries(&from).await;
    let reports_partial = async |engine: &Engine| Replica::read(engine, key(3)).await.unwrap().held_in_part;
    assert!(!reports_partial(&to).await);
    let poison = LogEntry { fragment: entries[0].fragment.slice(1..), ..entries[0].clone() };
    assert_eq!(to.apply_remote_entries(vec![poison]).await.unwrap().refused.len(), 1);
    assert!(reports_partial(&to).await, "a replica that rejected an entry must report partial");
    to.persist().await.unwrap();
    let to = two.crash_and_reopen(to);
    assert!(reports_partial(&to).await, "the replica must still report partial after a restart");
    to.apply_remote_entries(vec![entries[0].clone()]).await.unwrap();
    assert!(!reports_partial(&to).await);

    let other = TestNode::new(3).open();
    other.apply_remote_entries(vec![entries[1].clone()]).await.unwrap();
    assert!(!reports_partial(&other).await, "a gap visible in the vector must not report partial");
    other.log_gaps().into_iter().for_each(|gap| other.skip_lost_log_entries(gap));
    assert!(reports_partial(&other).await, "a replica that skipped an entry must report partial");
}

#[tokio::test]
async fn transfer_marks_records_lost_by_sender_as_partial() {
    use sojourn_storage::store::Tree;
    use sojourn_storage::store::keys::{RecordKey, StoreKey};
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let engine = one.open_encrypted();
    for number in 1..4 {
        engine.execute(key(number), create_command(), &synced_options()).await.unwrap();
    }
    engine.shutdown().await;
    drop(engine);
    let store_key = RecordKey { partition: Partition(0), key: key(2) }.encode();
    assert!(one.disk.flip_bit(Tree::Records, &store_key, 200));
    let from = one.open_encrypted();
    let to = two.open();
    let incoming = IncomingTransfer::new(&*to, Partition(0));
    let mut outgoing = OutgoingTransfer::new(from, Partition(0), 1 << 20);
    while let Some(chunk) = outgoing.next_chunk().await.unwrap() {
        incoming.merge_chunk(chunk).await.unwrap();
    }
    assert_eq!(to.list_incomplete_record_keys(Partition(0), 9), [key(2)]);
    assert!(matches!(to.read(key(2)).await, Err(EngineError::Refused(SessionCommandError::Partial))));
    assert!(to.read(key(1)).await.unwrap().is_some());
}

//! Tests of transfers and record reads between real engines.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition};
use sojourn_storage::engine::testing::*;
use sojourn_storage::engine::*;

use super::{TransferIn, TransferOut};
use crate::Replica;

const P: Partition = Partition(0);
const RECORDS: u16 = 600;

fn numbered(number: u16) -> Key {
    let mut key = [1; 16];
    key[14..].copy_from_slice(&number.to_be_bytes());
    Key(key)
}

/// Transfers the test partition between two engines, and returns how many records were sent.
async fn transfer(from: &Arc<Engine>, to: &Engine) -> usize {
    let mut incoming = TransferIn::new(to, P);
    let mut outgoing = TransferOut::new(from.clone(), P, 4 << 10);
    let mut request = incoming.sketch(7).await.unwrap();
    let mut sent = 0;
    while let Some(chunk) = {
        request.take().into_iter().for_each(|request| outgoing.take(&request).unwrap());
        outgoing.next().await.unwrap()
    } {
        sent += chunk.keys_and_states.len() / 2;
        request = incoming.respond_to(&chunk);
        assert_eq!(request.is_some(), outgoing.awaits_symbols());
        incoming.take(chunk).await.unwrap();
    }
    assert_eq!((to.digest(P), to.vector(P)), (from.digest(P), from.vector(P)));
    sent
}

#[tokio::test(start_paused = true)]
async fn a_transfer_sends_only_the_records_that_differ() {
    let from = Node::new(1).open();
    let to = Node::new(2).open();
    let options = ExecuteOptions::default();
    for number in 0..RECORDS {
        from.execute(numbered(number), create(), &options).await.unwrap();
    }
    assert_eq!(transfer(&from, &to).await, usize::from(RECORDS));
    for (changed, expected) in [(0, 0), (1, 1), (100, 100), (RECORDS - 1, RECORDS)] {
        for number in 0..changed {
            from.execute(numbered(number), count(1), &options).await.unwrap();
        }
        assert_eq!(transfer(&from, &to).await, usize::from(expected), "{changed} changed");
    }
    from.execute(numbered(3), revoke(), &options).await.unwrap();
    from.execute(numbered(RECORDS), create(), &options).await.unwrap();
    assert_eq!(transfer(&from, &to).await, 2);
}

#[tokio::test]
async fn a_token_names_what_has_come_in_a_transfer_that_has_not_ended() {
    let (one, two) = (Node::new(1), Node::new(2));
    let (from, to) = (one.open(), two.open());
    for number in 1..4 {
        run(&from, number, create()).await.unwrap();
    }
    let incoming = TransferIn::new(&*to, Partition(0));
    let mut outgoing = TransferOut::new(from.clone(), Partition(0), 1);
    let first = outgoing.next().await.unwrap().unwrap();
    assert_eq!((first.keys_and_states.len(), first.last), (2, false));
    assert_eq!(incoming.take(first).await.unwrap(), None);
    let seen = |engine: &Engine| engine.seen_in_records(Partition(0)).get(&from.origin());
    assert_eq!((to.read(key(1)).await.unwrap().unwrap().vector.get(&from.origin()), seen(&to)), (3, 3));
    assert!(to.vector(Partition(0)).is_empty());
    to.persist().await.unwrap();
    let to = two.crash(to);
    assert_eq!(to.read(key(1)).await.unwrap().unwrap().vector.get(&from.origin()), 3);
    let incoming = TransferIn::new(&*to, Partition(0));
    run(&from, 3, set("a", "b")).await.unwrap();
    while let Some(chunk) = outgoing.next().await.unwrap() {
        incoming.take(chunk).await.unwrap();
    }
    assert_eq!((to.vector(Partition(0)).get(&from.origin()), seen(&to)), (3, 4));
    assert_eq!(to.read(key(3)).await.unwrap().unwrap().vector.get(&from.origin()), 4, "it came with that");
}

#[tokio::test]
async fn the_chunks_of_a_transfer_stay_small_where_sessions_are_large() {
    const CHUNK_BYTES_MAX: usize = 10_000;
    const SESSION_BYTES: usize = 4_000;
    let one = Node::new(1);
    let from = one.open();
    for number in 1..20 {
        run(&from, number, create()).await.unwrap();
        run(&from, number, set("a", &"x".repeat(SESSION_BYTES))).await.unwrap();
    }
    let mut outgoing = TransferOut::new(from, Partition(0), CHUNK_BYTES_MAX);
    let (mut chunks, mut records) = (0, 0);
    while let Some(chunk) = outgoing.next().await.unwrap() {
        let bytes: usize = chunk.keys_and_states.iter().map(Bytes::len).sum();
        assert!(bytes < CHUNK_BYTES_MAX + SESSION_BYTES + 500, "{bytes}");
        chunks += 1;
        records += chunk.keys_and_states.len() / 2;
    }
    assert_eq!((chunks, records), (7, 19));
}

#[tokio::test]
async fn a_peer_that_may_never_have_had_a_record_does_not_say_that_it_holds_nothing() {
    let (one, two) = (Node::new(1), Node::new(2));
    let (from, to) = (one.open(), two.open());
    run(&from, 1, create()).await.unwrap();
    run(&from, 2, create()).await.unwrap();
    let entries = all_entries(&from).await;
    let holds_part = async |engine: &Engine| Replica::read(engine, key(3)).await.unwrap().held_in_part;
    assert!(!holds_part(&to).await);
    let poison = LogEntry { fragment: entries[0].fragment.slice(1..), ..entries[0].clone() };
    assert_eq!(to.apply(vec![poison]).await.unwrap().refused.len(), 1);
    assert!(holds_part(&to).await, "it refused an entry");
    to.persist().await.unwrap();
    let to = two.crash(to);
    assert!(holds_part(&to).await, "after a restart too");
    to.apply(vec![entries[0].clone()]).await.unwrap();
    assert!(!holds_part(&to).await);

    let other = Node::new(3).open();
    other.apply(vec![entries[1].clone()]).await.unwrap();
    assert!(!holds_part(&other).await, "its vector tells of the gap");
    other.gaps().into_iter().for_each(|gap| other.pass_over(gap));
    assert!(holds_part(&other).await, "it went on without an entry");
}

#[tokio::test]
async fn a_transfer_names_what_its_sender_has_lost() {
    use sojourn_storage::store::Tree;
    use sojourn_storage::store::keys::{RecordKey, StoreKey};
    let (one, two) = (Node::new(1), Node::new(2));
    let engine = one.open_sealed();
    for number in 1..4 {
        engine.execute(key(number), create(), &synced()).await.unwrap();
    }
    engine.shutdown().await;
    drop(engine);
    let place = RecordKey { partition: Partition(0), key: key(2) }.encode();
    assert!(one.disk.flip_bit(Tree::Records, &place, 200));
    let (from, to) = (one.open_sealed(), two.open());
    let incoming = TransferIn::new(&*to, Partition(0));
    let mut outgoing = TransferOut::new(from, Partition(0), 1 << 20);
    while let Some(chunk) = outgoing.next().await.unwrap() {
        incoming.take(chunk).await.unwrap();
    }
    assert_eq!(to.partials(Partition(0), 9), [key(2)]);
    assert!(matches!(to.read(key(2)).await, Err(EngineError::Refused(StepError::Partial))));
    assert!(to.read(key(1)).await.unwrap().is_some());
}

//! Tests records whose states arrive before the log entries that produced them.

use super::*;

/// Returns a source engine with three writes, and a destination that has only the first log entry. The
/// destination has also merged the source's latest state of session 1.
async fn one_ahead(one: &Node, two: &Node) -> (Arc<Engine>, Arc<Engine>) {
    let (from, to) = (one.open(), two.open());
    run(&from, 1, create()).await.unwrap();
    to.apply(all_entries(&from).await).await.unwrap();
    run(&from, 1, set("a", "b")).await.unwrap();
    run(&from, 2, create()).await.unwrap();
    let full = from.read(key(1)).await.unwrap().unwrap();
    let states = vec![(key(1), full.state)];
    to.merge_states(Partition(0), states, exactly(full.vector.clone())).await.unwrap();
    (from, to)
}

#[tokio::test]
async fn a_token_names_what_is_in_a_record_ahead_of_its_partition() {
    let (one, two) = (Node::new(1), Node::new(2));
    let (from, to) = one_ahead(&one, &two).await;
    let read = to.read(key(1)).await.unwrap().unwrap();
    assert_eq!((read.vector.get(&from.origin()), to.vector(Partition(0)).get(&from.origin())), (3, 1));
    assert_eq!(to.wait_for(&key(1), &read.vector, Duration::ZERO).await, Ok(()), "it is here");
    assert_eq!(to.wait_for(&key(2), &read.vector, Duration::ZERO).await, Err(NotYet), "that one is not");
    let written = run(&to, 1, set("c", "d")).await.unwrap().vector;
    assert_eq!((written.get(&from.origin()), written.get(&to.origin())), (3, 1));
    assert_eq!(run(&to, 4, create()).await.unwrap().vector.get(&from.origin()), 1, "of another record");
}

#[tokio::test]
async fn a_token_names_it_after_a_restart_too() {
    let (one, two) = (Node::new(1), Node::new(2));
    let (from, to) = one_ahead(&one, &two).await;
    to.persist().await.unwrap();
    let to = two.crash(to);
    let read = to.read(key(1)).await.unwrap().unwrap();
    assert_eq!((read.vector.get(&from.origin()), to.vector(Partition(0)).get(&from.origin())), (3, 1));
    assert_eq!(to.wait_for(&key(1), &read.vector, Duration::ZERO).await, Ok(()), "it is here");
    pass(&two, 600_000);
    assert_eq!(to.read(key(1)).await.unwrap().unwrap().vector.get(&from.origin()), 1, "it never came");
}

#[tokio::test]
async fn a_record_that_the_disk_loses_is_not_taken_for_whole() {
    use crate::store::Tree;
    use crate::store::keys::{RecordKey, StoreKey};
    let (one, two) = (Node::new(1), Node::new(2));
    let (from, to) = one_ahead(&one, &two).await;
    let before = to.read(key(1)).await.unwrap().unwrap().vector;
    to.shutdown().await;
    drop(to);
    let place = RecordKey { partition: Partition(0), key: key(1) }.encode();
    assert!(two.disk.flip_bit(Tree::Records, &place, 5));
    let to = two.open();
    assert!(matches!(to.read(key(1)).await, Err(EngineError::Refused(StepError::Partial))));
    assert_eq!(to.wait_for(&key(1), &before, Duration::ZERO).await, Err(NotYet));
    let full = from.read(key(1)).await.unwrap().unwrap();
    to.merge_states(Partition(0), vec![(key(1), full.state)], exactly(full.vector)).await.unwrap();
    assert_eq!(to.wait_for(&key(1), &before, Duration::ZERO).await, Ok(()));
}

#[tokio::test]
async fn a_record_that_was_lost_with_what_it_held_ahead_is_taken_from_nobody_who_has_not_had_that() {
    use crate::store::Tree;
    use crate::store::keys::{RecordKey, StoreKey};
    let (one, two, three) = (Node::new(1), Node::new(2), Node::new(3));
    let (from, to, behind) = (one.open(), two.open(), three.open());
    run(&from, 1, create()).await.unwrap();
    let entries = all_entries(&from).await;
    to.apply(entries.clone()).await.unwrap();
    behind.apply(entries).await.unwrap();
    run(&from, 1, revoke()).await.unwrap();
    let revoked = from.read(key(1)).await.unwrap().unwrap();
    let state = vec![(key(1), revoked.state)];
    to.merge_states(Partition(0), state.clone(), exactly(revoked.vector.clone())).await.unwrap();
    to.shutdown().await;
    drop(to);
    let place = RecordKey { partition: Partition(0), key: key(1) }.encode();
    assert!(two.disk.flip_bit(Tree::Records, &place, 5));
    let to = two.open();
    assert!(to.read(key(1)).await.is_err());
    let live = behind.read(key(1)).await.unwrap().unwrap();
    let live_states = vec![(key(1), live.state)];
    to.merge_states(Partition(0), live_states.clone(), exactly(live.vector.clone())).await.unwrap();
    assert!(!to.forgo(key(1), &live.vector).await.unwrap());
    assert_eq!(to.partials(Partition(0), 9), [key(1)], "that peer may not have had the end");
    pass(&two, 600_000);
    assert!(to.forgo(key(1), &live.vector).await.unwrap(), "it is not waited for for ever");
}

//! Tests records whose states arrive before the log entries that produced them.

use super::*;

/// Returns a source engine with three writes, and a destination that has only the first log entry. The
/// destination has also merged the source's latest state of session 1.
async fn engines_with_record_ahead_of_log(one: &TestNode, two: &TestNode) -> (Arc<Engine>, Arc<Engine>) {
    let from = one.open();
    let to = two.open();
    run_command(&from, 1, create_command()).await.unwrap();
    to.apply_remote_entries(all_log_entries(&from).await).await.unwrap();
    run_command(&from, 1, set_attribute("a", "b")).await.unwrap();
    run_command(&from, 2, create_command()).await.unwrap();
    let full = from.read(key(1)).await.unwrap().unwrap();
    let states = vec![(key(1), full.state)];
    to.merge_peer_records(Partition(0), states, record_coverage(full.vector.clone())).await.unwrap();
    (from, to)
}

#[tokio::test]
async fn token_covers_writes_merged_ahead_of_log() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let (from, to) = engines_with_record_ahead_of_log(&one, &two).await;
    let read = to.read(key(1)).await.unwrap().unwrap();
    assert_eq!(
        (read.vector.get(&from.origin()), to.version_vector_for_peers(Partition(0)).get(&from.origin())),
        (3, 1)
    );
    assert_eq!(
        to.wait_for_writes(&key(1), &read.vector, Duration::ZERO).await,
        Ok(()),
        "the merged record must satisfy the token"
    );
    assert_eq!(
        to.wait_for_writes(&key(2), &read.vector, Duration::ZERO).await,
        Err(ReplicaBehindCausalToken),
        "another record must not satisfy the token"
    );
    let written = run_command(&to, 1, set_attribute("c", "d")).await.unwrap().vector;
    assert_eq!((written.get(&from.origin()), written.get(&to.origin())), (3, 1));
    assert_eq!(
        run_command(&to, 4, create_command()).await.unwrap().vector.get(&from.origin()),
        1,
        "another record's token must not cover the merged writes"
    );
}

#[tokio::test]
async fn repair_adds_lost_writes_only_to_the_tokens_of_changed_records() {
    for changed_count in [1, 64, 99] {
        let (one, two) = (TestNode::new(1), TestNode::new(2));
        let (from, to) = (one.open(), two.open());
        let mut states = Vec::new();
        for number in 0..changed_count {
            run_command(&from, number, create_command()).await.unwrap();
            states.push((key(number), from.read(key(number)).await.unwrap().unwrap().state));
        }
        // The log entries never arrive.
        let seen = from.version_vector_for_peers(Partition(0));
        let covered = WritesInPeerRecords::Partition { whole: VersionVector::new(), seen: seen.clone() };
        to.merge_peer_records(Partition(0), states, covered).await.unwrap();
        for number in 0..changed_count {
            assert_eq!(to.read(key(number)).await.unwrap().unwrap().vector, seen);
        }
        let token = run_command(&to, 100, create_command()).await.unwrap().vector;
        assert_eq!(to.wait_for_writes(&key(100), &token, Duration::ZERO).await, Ok(()));
    }
}

#[tokio::test]
async fn token_covers_writes_ahead_of_log_after_restart() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let (from, to) = engines_with_record_ahead_of_log(&one, &two).await;
    to.persist().await.unwrap();
    let to = two.crash_and_reopen(to);
    let read = to.read(key(1)).await.unwrap().unwrap();
    assert_eq!(
        (read.vector.get(&from.origin()), to.version_vector_for_peers(Partition(0)).get(&from.origin())),
        (3, 1)
    );
    assert_eq!(
        to.wait_for_writes(&key(1), &read.vector, Duration::ZERO).await,
        Ok(()),
        "the merged record must satisfy the token after a restart"
    );
    advance_clock(&two, 600_000);
    assert_eq!(
        to.read(key(1)).await.unwrap().unwrap().vector.get(&from.origin()),
        1,
        "entries that never arrive must be dropped from the token"
    );
}

#[tokio::test]
async fn corrupt_record_does_not_satisfy_token_until_restored() {
    use crate::store::Tree;
    use crate::store::keys::{RecordKey, StoreKey};
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let (from, to) = engines_with_record_ahead_of_log(&one, &two).await;
    let before = to.read(key(1)).await.unwrap().unwrap().vector;
    to.shutdown().await;
    drop(to);
    let store_key = RecordKey { partition: Partition(0), key: key(1) }.encode();
    assert!(two.disk.flip_bit(Tree::Records, &store_key, 5));
    let to = two.open();
    assert!(matches!(to.read(key(1)).await, Err(EngineError::Refused(SessionCommandError::Partial))));
    assert_eq!(to.wait_for_writes(&key(1), &before, Duration::ZERO).await, Err(ReplicaBehindCausalToken));
    let full = from.read(key(1)).await.unwrap().unwrap();
    to.merge_peer_records(Partition(0), vec![(key(1), full.state)], record_coverage(full.vector))
        .await
        .unwrap();
    assert_eq!(to.wait_for_writes(&key(1), &before, Duration::ZERO).await, Ok(()));
}

#[tokio::test]
async fn lost_record_is_not_restored_from_peer_missing_its_latest_writes() {
    use crate::store::Tree;
    use crate::store::keys::{RecordKey, StoreKey};
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let three = TestNode::new(3);
    let from = one.open();
    let to = two.open();
    let behind = three.open();
    run_command(&from, 1, create_command()).await.unwrap();
    let entries = all_log_entries(&from).await;
    to.apply_remote_entries(entries.clone()).await.unwrap();
    behind.apply_remote_entries(entries).await.unwrap();
    run_command(&from, 1, revoke_command()).await.unwrap();
    let revoked = from.read(key(1)).await.unwrap().unwrap();
    let state = vec![(key(1), revoked.state)];
    to.merge_peer_records(Partition(0), state.clone(), record_coverage(revoked.vector.clone()))
        .await
        .unwrap();
    to.shutdown().await;
    drop(to);
    let store_key = RecordKey { partition: Partition(0), key: key(1) }.encode();
    assert!(two.disk.flip_bit(Tree::Records, &store_key, 5));
    let to = two.open();
    assert!(to.read(key(1)).await.is_err());
    let live = behind.read(key(1)).await.unwrap().unwrap();
    let live_states = vec![(key(1), live.state)];
    to.merge_peer_records(Partition(0), live_states.clone(), record_coverage(live.vector.clone()))
        .await
        .unwrap();
    assert!(!to.abandon_repair_if_deleted_by_peer(key(1), &live.vector).await.unwrap());
    assert_eq!(
        to.list_incomplete_record_keys(Partition(0), 9),
        [key(1)],
        "a peer that may lack the revocation must not end the repair"
    );
    advance_clock(&two, 600_000);
    assert!(
        to.abandon_repair_if_deleted_by_peer(key(1), &live.vector).await.unwrap(),
        "the wait for the missing writes must time out"
    );
}

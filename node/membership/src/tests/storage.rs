use std::sync::Arc;

use futures::FutureExt;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::testing::{StoreBuilder, Suite};
use openraft::{CommittedLeaderId, EntryPayload, RaftLogReader};
use sojourn_storage::store::keys::RaftKey;
use sojourn_storage::store::{Batch, SimDisk, Store, StoreError, Tree};

use super::cluster::start_cluster;
use super::harness::test_environment;
use crate::MembershipChange;
use crate::disk::{self, MembershipStore};
use crate::log_store::RaftLogStore;
use crate::raft_types::{Entry, LogId, StorageError, TypeConfig};
use crate::state_machine::StateMachine;

struct TestStoreBuilder;

impl StoreBuilder<TypeConfig, RaftLogStore, StateMachine> for TestStoreBuilder {
    async fn build(&self) -> Result<((), RaftLogStore, StateMachine), StorageError> {
        let disk = MembershipStore::new(Arc::new(SimDisk::new().open()), test_environment(1).spawn);
        let (machine, _) = StateMachine::open(disk.clone()).await.unwrap();
        Ok(((), RaftLogStore::new(disk), machine))
    }
}

#[tokio::test]
async fn returns_no_entries_if_range_start_was_purged() {
    let disk = MembershipStore::new(Arc::new(SimDisk::new().open()), test_environment(1).spawn);
    let entry = |index| {
        let log_id = LogId::new(CommittedLeaderId::new(3, 1), index);
        Entry { log_id, payload: EntryPayload::Blank }
    };
    let mut batch = Batch::default();
    for index in 48..50 {
        disk::put_raft_value(&mut batch, RaftKey::Log(index), &entry(index)).unwrap();
    }
    disk.write_and_sync(batch).await.unwrap();
    let mut log = RaftLogStore::new(disk);
    assert!(log.limited_get_log_entries(0, 50).await.unwrap().is_empty());
    assert_eq!(log.limited_get_log_entries(48, 50).await.unwrap().len(), 2);
}

#[tokio::test]
async fn reports_disk_failure_from_any_store_operation() {
    type StoreOperation = fn(&dyn Store) -> Result<(), StoreError>;
    let works: [StoreOperation; 5] = [
        |store| store.get(Tree::Raft, b"key").map(drop),
        |store| store.last_before(Tree::Raft, b"key").map(drop),
        |store| store.scan(Tree::Raft, b"a", b"b", 1).map(drop),
        |store| store.apply(Batch::default()),
        |store| store.sync(),
    ];
    for work in works {
        let sim = SimDisk::new();
        let disk = MembershipStore::new(Arc::new(sim.open()), test_environment(1).spawn);
        let read_corrupt_value =
            |_: &dyn Store| Err::<(), _>(disk::decode_json::<Entry>(b"no entry").unwrap_err());
        disk.run_on_store(work).await.unwrap();
        disk.run_on_store(read_corrupt_value).await.unwrap_err();
        assert!(
            disk.wait_for_failure().now_or_never().is_none(),
            "one corrupt value must not mark the disk as failed"
        );
        sim.set_failing(true);
        disk.clone().run_on_store(work).await.unwrap_err();
        sim.set_failing(false);
        disk.run_on_store(work).await.unwrap();
        assert!(
            disk.wait_for_failure().now_or_never().is_some(),
            "a disk that failed once must stay marked as failed"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn log_end_is_known_without_the_disk() {
    let machines = start_cluster(1, 1).await;
    let members = machines[0].membership();
    let set_weight = |weight| {
        let address = members.current_membership().nodes[&members.replica_id()].address.clone();
        MembershipChange::SetAddress { replica: members.replica_id(), address, weight }
    };
    members.propose(&set_weight(7)).await.unwrap();
    machines[0].disk.set_failing(true);
    let reported = members.last_log_term_and_index().await.unwrap();
    assert!(members.wait_for_disk_error().now_or_never().is_none());
    members.propose(&set_weight(8)).await.unwrap_err();
    assert!(members.wait_for_disk_error().now_or_never().is_some());
    machines[0].disk.set_failing(false);
    let disk = MembershipStore::new(Arc::new(machines[0].disk.open()), test_environment(1).spawn);
    let stored = RaftLogStore::new(disk).get_log_state().await.unwrap().last_log_id.unwrap();
    assert_eq!(reported, (stored.leader_id.term, stored.index));
}

#[tokio::test]
async fn log_end_follows_truncation_and_snapshots() {
    let disk = MembershipStore::new(Arc::new(SimDisk::new().open()), test_environment(1).spawn);
    let log_id = |term, index| LogId::new(CommittedLeaderId::new(term, 1), index);
    let mut log = RaftLogStore::new(disk);
    let entries = [log_id(1, 0), log_id(2, 1)].map(|log_id| Entry { log_id, payload: EntryPayload::Blank });
    log.blocking_append(entries).await.unwrap();
    assert_eq!(log.last_term_and_index(), (2, 1));
    log.truncate(log_id(2, 1)).await.unwrap();
    assert_eq!(log.last_term_and_index(), (1, 0));
    log.purge(log_id(3, 9)).await.unwrap();
    assert_eq!(log.last_term_and_index(), (3, 9));
}

#[test]
fn passes_openraft_storage_test_suite() {
    Suite::test_all(TestStoreBuilder).unwrap();
}

//! Contract tests that every [`Store`] implementation must pass.

mod kill;
mod model;

use std::sync::Arc;

use sojourn_base::env::SharedRng;

use super::keys::{KeyRange, LogBlockKey, StoreKey};
use super::{Batch, Crash, EncryptedStore, SimDisk, SledStore, Store, StoreConfig, Tree};

/// A test disk that can be opened repeatedly. Drop the previous store before opening the disk again.
trait TestDisk {
    fn open(&self) -> Arc<dyn Store>;
}

struct SledDisk(tempfile::TempDir);

impl SledDisk {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }
}

impl TestDisk for SledDisk {
    fn open(&self) -> Arc<dyn Store> {
        SledStore::open(self.0.path(), StoreConfig::default()).unwrap()
    }
}

impl TestDisk for SimDisk {
    fn open(&self) -> Arc<dyn Store> {
        Arc::new(SimDisk::open(self))
    }
}

struct EncryptedDisk<D>(D, SharedRng);

impl<D: TestDisk> EncryptedDisk<D> {
    fn new(disk: D) -> Self {
        Self(disk, SharedRng::from_seed(1))
    }
}

impl<D: TestDisk> TestDisk for EncryptedDisk<D> {
    fn open(&self) -> Arc<dyn Store> {
        Arc::new(EncryptedStore::open(self.0.open(), &[7; 32], &self.1).unwrap())
    }
}

fn put(store: &dyn Store, tree: Tree, key: &[u8], value: &[u8]) {
    let mut batch = Batch::default();
    batch.put(tree, key, value);
    store.apply(batch).unwrap();
}

/// Returns a value that is large enough for a store to split it into pieces.
fn large_value(byte: u8) -> Vec<u8> {
    (0..100_000_u32).map(|i| byte ^ (i % 251) as u8).collect()
}

fn get_returns_written_values(disk: &dyn TestDisk) {
    let store = disk.open();
    assert_eq!(store.get(Tree::Records, b"a").unwrap(), None);
    put(&*store, Tree::Records, b"a", b"1");
    put(&*store, Tree::Partitions, b"a", b"");
    put(&*store, Tree::Records, b"", &large_value(1));
    assert_eq!(store.get(Tree::Records, b"a").unwrap().unwrap(), b"1");
    assert_eq!(store.get(Tree::Partitions, b"a").unwrap().unwrap(), b"");
    assert_eq!(store.get(Tree::Records, b"").unwrap().unwrap(), large_value(1));
    assert_eq!(store.get(Tree::Raft, b"a").unwrap(), None);
}

fn overwrites_and_removes_values(disk: &dyn TestDisk) {
    let store = disk.open();
    for value in
        [b"1".to_vec(), large_value(2), large_value(3)[..40_000].to_vec(), b"4".to_vec(), large_value(5)]
    {
        put(&*store, Tree::Records, b"k", &value);
        assert_eq!(store.get(Tree::Records, b"k").unwrap().unwrap(), value);
    }
    let mut batch = Batch::default();
    batch.remove(Tree::Records, b"k");
    batch.remove(Tree::Records, b"never there");
    store.apply(batch).unwrap();
    assert_eq!(store.get(Tree::Records, b"k").unwrap(), None);
    assert_eq!(store.scan(Tree::Records, b"", b"\xff", 9).unwrap(), vec![]);
}

fn the_last_change_of_a_batch_wins(disk: &dyn TestDisk) {
    let store = disk.open();
    let mut batch = Batch::default();
    batch.put(Tree::Partitions, b"a", large_value(1));
    batch.put(Tree::Partitions, b"a", b"2".as_slice());
    batch.put(Tree::Partitions, b"b", b"1".as_slice());
    batch.remove(Tree::Partitions, b"b");
    batch.remove(Tree::Partitions, b"c");
    batch.put(Tree::Partitions, b"c", b"3".as_slice());
    store.apply(batch).unwrap();
    let expected = vec![(b"a".to_vec(), b"2".to_vec()), (b"c".to_vec(), b"3".to_vec())];
    assert_eq!(store.scan(Tree::Partitions, b"", b"z", 9).unwrap(), expected);
}

fn scans_keep_order_and_bounds(disk: &dyn TestDisk) {
    let store = disk.open();
    for number in [300_u16, 1, 255, 256, 2] {
        put(&*store, Tree::Partitions, &number.to_be_bytes(), &number.to_be_bytes());
    }
    put(&*store, Tree::Meta, b"m", b"");
    put(&*store, Tree::Records, b"", b"first of its tree");
    let scan = |from: u16, to: u16, items_max| {
        let found = store.scan(Tree::Partitions, &from.to_be_bytes(), &to.to_be_bytes(), items_max).unwrap();
        found.into_iter().map(|(key, _)| u16::from_be_bytes(key.try_into().unwrap())).collect::<Vec<_>>()
    };
    assert_eq!(scan(0, u16::MAX, 9), [1, 2, 255, 256, 300]);
    assert_eq!(scan(2, 300, 9), [2, 255, 256]);
    assert_eq!(scan(2, 300, 2), [2, 255]);
    assert!(scan(2, 300, 0).is_empty());
    assert!(scan(300, 2, 9).is_empty());
    assert!(scan(2, 2, 9).is_empty());
}

fn last_before_stays_in_its_tree(disk: &dyn TestDisk) {
    let store = disk.open();
    put(&*store, Tree::Meta, b"m", b"");
    put(&*store, Tree::Records, b"b", &large_value(2));
    put(&*store, Tree::Records, b"d", b"4");
    let last = |to: &[u8]| store.last_before(Tree::Records, to).unwrap();
    assert_eq!(last(b"z"), Some((b"d".to_vec(), b"4".to_vec())));
    assert_eq!(last(b"d"), Some((b"b".to_vec(), large_value(2))));
    assert_eq!(last(b"b"), None);
    assert_eq!(last(b""), None);
    assert_eq!(store.last_before(Tree::Raft, b"z").unwrap(), None);
}

fn synced_data_survives_reopening(disk: &dyn TestDisk) {
    let store = disk.open();
    put(&*store, Tree::Records, b"a", b"1");
    put(&*store, Tree::Raft, b"b", &large_value(2));
    put(&*store, Tree::Meta, b"c", b"3");
    store.sync().unwrap();
    drop(store);
    let store = disk.open();
    assert_eq!(store.get(Tree::Records, b"a").unwrap().unwrap(), b"1");
    assert_eq!(store.get(Tree::Raft, b"b").unwrap().unwrap(), large_value(2));
    assert_eq!(store.get(Tree::Meta, b"c").unwrap().unwrap(), b"3");
    assert!(store.disk_bytes().unwrap() > 100_000);
}

/// Checks that the log is keyed by block number, and that a batch cannot mix the log with other trees.
fn stores_log_blocks_by_number(disk: &dyn TestDisk) {
    let store = disk.open();
    let key = |number: u64| LogBlockKey(number).encode();
    let mut batch = Batch::default();
    for number in [1, 2, 255, 256, 300] {
        batch.put(Tree::Log, key(number), large_value(number as u8));
    }
    batch.put(Tree::Log, key(2), b"again".as_slice());
    store.apply(batch.clone()).unwrap();
    put(&*store, Tree::Records, b"a", b"1");
    let numbers = |store: &dyn Store, range: KeyRange, items_max| {
        let found = store.scan(Tree::Log, &range.from, &range.to, items_max).unwrap();
        found.into_iter().map(|(key, _)| LogBlockKey::decode(&key).unwrap().0).collect::<Vec<_>>()
    };
    assert_eq!(numbers(&*store, LogBlockKey::range(2, 300), 9), [2, 255, 256]);
    assert_eq!(numbers(&*store, LogBlockKey::range(2, 300), 2), [2, 255]);
    batch.put(Tree::Records, b"a".as_slice(), b"2".as_slice());
    assert!(store.apply(batch).is_err(), "a batch that mixes log blocks and records must be rejected");
    let mut batch = Batch::default();
    [1, 300, 301].into_iter().for_each(|number| batch.remove(Tree::Log, key(number)));
    store.apply(batch).unwrap();
    store.sync_log().unwrap();
    drop(store);
    let store = disk.open();
    assert_eq!(numbers(&*store, LogBlockKey::range(0, u64::MAX), 9), [2, 255, 256]);
    assert_eq!(store.get(Tree::Log, &key(2)).unwrap().unwrap(), b"again");
    assert_eq!(store.get(Tree::Log, &key(1)).unwrap(), None);
    let last = |to: &[u8]| {
        store.last_before(Tree::Log, to).unwrap().map(|(key, _)| LogBlockKey::decode(&key).unwrap().0)
    };
    assert_eq!(
        (last(&LogBlockKey::upper_bound()), last(&key(256)), last(&key(2))),
        (Some(256), Some(255), None)
    );
    assert_eq!(store.get(Tree::Log, &key(255)).unwrap().unwrap(), large_value(255));
}

/// Checks that a concurrent reader sees one complete version of a large value, and never a mix of two.
fn reads_of_large_values_are_atomic(disk: &dyn TestDisk) {
    let store = disk.open();
    put(&*store, Tree::Records, b"k", &large_value(0));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for byte in 1..60 {
                let value = large_value(byte);
                put(&*store, Tree::Records, b"k", &value[..value.len() - usize::from(byte) * 1_000]);
            }
        });
        while !writer.is_finished() {
            let value = store.get(Tree::Records, b"k").unwrap().unwrap();
            assert!(large_value(value[0]).starts_with(&value));
        }
    });
}

macro_rules! contract {
    ($($name:ident => $disk:expr;)*) => {$(
        mod $name {
            use super::*;

            #[test]
            fn get_returns_written_values() {
                super::get_returns_written_values(&$disk);
            }

            #[test]
            fn overwrites_and_removes_values() {
                super::overwrites_and_removes_values(&$disk);
            }

            #[test]
            fn the_last_change_of_a_batch_wins() {
                super::the_last_change_of_a_batch_wins(&$disk);
            }

            #[test]
            fn scans_keep_order_and_bounds() {
                super::scans_keep_order_and_bounds(&$disk);
            }

            #[test]
            fn last_before_stays_in_its_tree() {
                super::last_before_stays_in_its_tree(&$disk);
            }

            #[test]
            fn synced_data_survives_reopening() {
                super::synced_data_survives_reopening(&$disk);
            }

            #[test]
            fn stores_log_blocks_by_number() {
                super::stores_log_blocks_by_number(&$disk);
            }

            #[test]
            fn reads_of_large_values_are_atomic() {
                super::reads_of_large_values_are_atomic(&$disk);
            }

            #[test]
            fn matches_btree_map() {
                super::model::matches_btree_map(|| $disk);
            }
        }
    )*};
}

contract! {
    sled_store => SledDisk::new();
    sealed_sled_store => EncryptedDisk::new(SledDisk::new());
    sim_store => SimDisk::new();
    sealed_sim_store => EncryptedDisk::new(SimDisk::new());
}

#[test]
fn simulated_crash_never_keeps_part_of_a_batch() {
    for seed in 0..20 {
        let disk = SimDisk::new();
        let store = TestDisk::open(&disk);
        put(&*store, Tree::Partitions, b"synced", b"");
        store.sync().unwrap();
        for number in 0..9_u8 {
            let mut batch = Batch::default();
            batch.put(Tree::Partitions, [number], b"".as_slice());
            batch.put(Tree::Records, [number], b"".as_slice());
            store.apply(batch).unwrap();
        }
        disk.crash(if seed == 0 { Crash::Clean } else { Crash::Torn { seed } });
        assert!(
            store.get(Tree::Partitions, b"synced").is_err(),
            "the crashed store must lose access to its disk"
        );
        let store = TestDisk::open(&disk);
        assert!(store.get(Tree::Partitions, b"synced").unwrap().is_some());
        let surviving = store.scan(Tree::Records, b"", b"\xff", 99).unwrap();
        assert_eq!(store.scan(Tree::Partitions, b"", b"a", 99).unwrap(), surviving);
        let expected: Vec<_> = (0..surviving.len() as u8).map(|number| (vec![number], vec![])).collect();
        assert_eq!(surviving, expected, "the surviving batches must be the oldest ones");
        assert!(seed > 0 || surviving.is_empty());
    }
}

#[test]
fn injected_faults_take_effect() {
    let disk = SimDisk::new();
    let store = TestDisk::open(&disk);
    put(&*store, Tree::Partitions, b"a", b"1");
    disk.fail_next_sync();
    assert!(store.sync().is_err());
    assert!(store.sync().is_err(), "a sync after a failed sync must also fail");
    assert!(store.apply(Batch::default()).is_err());
    disk.crash(Crash::Clean);
    let store = TestDisk::open(&disk);
    assert_eq!(store.get(Tree::Partitions, b"a").unwrap(), None);

    disk.set_failing(true);
    assert!(store.get(Tree::Partitions, b"a").is_err() && store.apply(Batch::default()).is_err());
    disk.set_failing(false);

    disk.set_capacity_bytes(Some(10));
    put(&*store, Tree::Partitions, b"a", b"123456789");
    let mut batch = Batch::default();
    batch.put(Tree::Partitions, b"b", b"".as_slice());
    assert!(store.apply(batch.clone()).is_err());
    disk.set_capacity_bytes(None);
    store.apply(batch).unwrap();

    assert!(disk.flip_bit(Tree::Partitions, b"a", 0) && !disk.flip_bit(Tree::Partitions, b"none", 0));
    assert_eq!(store.get(Tree::Partitions, b"a").unwrap().unwrap(), b"023456789");
}

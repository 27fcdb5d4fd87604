use std::collections::BTreeSet;

use super::*;
use crate::store::keys::{DataKeySalts, StoreMetadataValue};
use crate::store::{Crash, SimDisk};

const SECRET: &[u8] = b"nobody may read this";

fn open(disk: &SimDisk, key: u8, seed: u64) -> EncryptedStore {
    EncryptedStore::open(Arc::new(disk.open()), &[key; 32], &SharedRng::from_seed(seed)).unwrap()
}

fn put(store: &dyn Store, tree: Tree, key: &[u8], value: &[u8]) {
    let mut batch = Batch::default();
    batch.put(tree, key, value);
    store.apply(batch).unwrap();
}

/// Returns a record's value as it is stored on disk, without decrypting it.
fn read_ciphertext(disk: &SimDisk, key: &[u8]) -> Vec<u8> {
    disk.open().get(Tree::Records, key).unwrap().unwrap()
}

#[test]
fn encrypts_all_trees_except_meta() {
    let disk = SimDisk::new();
    let store = open(&disk, 1, 1);
    for tree in [Tree::Meta, Tree::Log, Tree::Records, Tree::Partitions, Tree::Raft] {
        put(&store, tree, b"k", SECRET);
    }
    let plain = disk.open();
    for tree in [Tree::Log, Tree::Records, Tree::Partitions, Tree::Raft] {
        let sealed = plain.get(tree, b"k").unwrap().unwrap();
        assert!(!sealed.windows(SECRET.len()).any(|window| window == SECRET), "{tree:?}");
        assert_eq!(sealed.len(), SECRET.len() + CIPHERTEXT_HEADER_BYTES + 16);
    }
    assert_eq!(plain.get(Tree::Meta, b"k").unwrap().unwrap(), SECRET);
}

#[test]
fn detects_every_bit_flip() {
    let disk = SimDisk::new();
    put(&open(&disk, 1, 1), Tree::Records, b"k", SECRET);
    for bit in 0..read_ciphertext(&disk, b"k").len() * 8 {
        disk.flip_bit(Tree::Records, b"k", bit);
        let error = open(&disk, 1, 1).get(Tree::Records, b"k").unwrap_err();
        assert!(matches!(error, StoreError::Corrupt { .. }), "bit {bit}: {error}");
        disk.flip_bit(Tree::Records, b"k", bit);
    }
    assert_eq!(open(&disk, 1, 1).get(Tree::Records, b"k").unwrap().unwrap(), SECRET);
}

#[test]
fn rejects_moved_or_truncated_value_and_wrong_key() {
    let disk = SimDisk::new();
    put(&open(&disk, 1, 1), Tree::Records, b"k", SECRET);
    let sealed = read_ciphertext(&disk, b"k");
    let plain = disk.open();
    put(&plain, Tree::Records, b"other", &sealed);
    put(&plain, Tree::Log, b"k", &sealed);
    put(&plain, Tree::Records, b"cut", &sealed[..sealed.len() - 1]);
    put(&plain, Tree::Records, b"empty", b"");
    let store = open(&disk, 1, 1);
    let is_rejected = |tree, key: &[u8]| matches!(store.get(tree, key), Err(StoreError::Corrupt { .. }));
    assert!(is_rejected(Tree::Records, b"other") && is_rejected(Tree::Log, b"k"));
    assert!(is_rejected(Tree::Records, b"cut") && is_rejected(Tree::Records, b"empty"));
    assert!(store.scan(Tree::Records, b"", b"z", 9).is_err() && store.last_before(Tree::Log, b"z").is_err());
    assert_eq!(store.get(Tree::Records, b"k").unwrap().unwrap(), SECRET);
    assert!(open(&disk, 2, 1).get(Tree::Records, b"k").is_err(), "decryption with another key must fail");
}

#[test]
fn nonces_are_unique_across_crashes() {
    let disk = SimDisk::new();
    let mut nonces = BTreeSet::new();
    for _ in 0..5 {
        let store = open(&disk, 1, 1);
        for number in 0..10_u8 {
            put(&store, Tree::Records, &[number], SECRET);
            let sealed = store.inner.get(Tree::Records, &[number]).unwrap().unwrap();
            assert!(
                nonces.insert(sealed[..CIPHERTEXT_HEADER_BYTES].to_vec()),
                "nonce reused with key index {:?}",
                store.data_keys.read().len() - 1
            );
        }
        disk.crash(Crash::Clean);
    }
}

#[test]
fn cloned_disk_uses_a_different_data_key() {
    let disk = SimDisk::new();
    let clone = SimDisk::new();
    put(&open(&disk, 1, 1), Tree::Records, b"k", SECRET);
    put(&open(&clone, 1, 2), Tree::Records, b"k", SECRET);
    let sealed = read_ciphertext(&disk, b"k");
    let other = read_ciphertext(&clone, b"k");
    assert_eq!(
        sealed[..CIPHERTEXT_HEADER_BYTES],
        other[..CIPHERTEXT_HEADER_BYTES],
        "the test requires identical nonces"
    );
    assert_ne!(sealed, other);
}

#[test]
fn keys_at_rest_differ_by_cluster_and_disk() {
    let keys = [(1, 1), (1, 2), (2, 1)]
        .map(|(cluster, disk)| EncryptedStore::derive_store_key(&[cluster; 32], &[disk; 16]));
    assert_eq!(BTreeSet::from(keys).len(), 3);
}

fn open_with_disk_key(
    disk: &SimDisk,
    cluster: u8,
    current: u8,
    previous: Option<u8>,
) -> Result<EncryptedStore, StoreError> {
    let disk_keys = DiskKeys { current: [current; 32], previous: previous.map(|key| [key; 32]) };
    let rng = SharedRng::from_seed(u64::from(current));
    let inner = Arc::new(disk.open());
    EncryptedStore::open_with_disk_keys(inner, &[cluster; 32], Some(&disk_keys), &rng)
}

#[test]
fn disk_key_rotation_keeps_all_values_readable() {
    let disk = SimDisk::new();
    put(&open(&disk, 1, 1), Tree::Records, b"1", SECRET);
    put(&open_with_disk_key(&disk, 1, 10, None).unwrap(), Tree::Records, b"2", SECRET);
    put(&open_with_disk_key(&disk, 1, 11, Some(10)).unwrap(), Tree::Records, b"3", SECRET);
    // The new disk key is sufficient, without the old disk key or the original cluster key.
    let store = open_with_disk_key(&disk, 99, 11, None).unwrap();
    for key in [b"1", b"2", b"3"] {
        assert_eq!(store.get(Tree::Records, key).unwrap().unwrap(), SECRET, "{key:?}");
    }
    let error_message =
        |opened: Result<EncryptedStore, StoreError>| opened.err().expect("refused").to_string();
    assert!(error_message(open_with_disk_key(&disk, 1, 10, None)).contains("previous_disk_key_file"));
    assert!(error_message(open_with_disk_key(&disk, 1, 12, Some(10))).contains("previous_disk_key_file"));
    let without = EncryptedStore::open(Arc::new(disk.open()), &[1; 32], &SharedRng::from_seed(5));
    assert!(error_message(without).contains("disk_key_file"));
    assert!(open_with_disk_key(&disk, 1, 11, None).is_ok(), "a rejected open must change nothing");
}

/// Opens a copy of the disk like someone who has only the first cluster key, and ignores the wrapped data keys.
fn can_read_with_first_cluster_key(disk: &SimDisk, key: &[u8]) -> bool {
    let original = disk.open();
    let copy = SimDisk::new();
    let mut batch = Batch::default();
    DataKeySalts::get(&original).unwrap().unwrap().put(&mut batch);
    batch.put(Tree::Records, key, read_ciphertext(disk, key));
    let store = copy.open();
    store.apply(batch).unwrap();
    store.sync().unwrap();
    open(&copy, 1, 9).get(Tree::Records, key).is_ok()
}

fn rotated_keys(active: u8, revision: u64) -> StoreKeys {
    StoreKeys {
        first_cluster_key: [1; 32],
        wrapping_key: [active; 32],
        unwrapping_keys: (1..active).map(|key| [key; 32]).collect(),
        is_disk_key: false,
        revision,
    }
}

#[test]
fn cluster_key_rotation_protects_old_and_new_values_while_the_store_is_open() {
    let disk = SimDisk::new();
    let rng = SharedRng::from_seed(3);
    put(&open(&disk, 1, 1), Tree::Records, b"old", SECRET);
    assert!(can_read_with_first_cluster_key(&disk, b"old"));
    let assert_readable = |store: &EncryptedStore| {
        for key in [b"old", b"new"] {
            assert_eq!(store.get(Tree::Records, key).unwrap().unwrap(), SECRET);
        }
    };
    let store = open(&disk, 1, 2);
    store.rotate_keys(&rotated_keys(2, 2), &rng).unwrap();
    put(&store, Tree::Records, b"new", SECRET);
    store.rotate_keys(&rotated_keys(3, 5), &rng).unwrap();
    assert_readable(&store);
    assert_readable(
        &EncryptedStore::open_with_keys(Arc::new(disk.open()), &rotated_keys(3, 6), &rng).unwrap(),
    );
    assert!(
        !can_read_with_first_cluster_key(&disk, b"old") && !can_read_with_first_cluster_key(&disk, b"new")
    );
    let error =
        |keys| EncryptedStore::open_with_keys(Arc::new(disk.open()), &keys, &rng).err().unwrap().to_string();
    assert!(error(rotated_keys(3, 5)).contains("revision 6"));
    assert!(error(rotated_keys(2, 6)).contains("encrypted with"));
}

#[test]
fn cluster_key_cannot_decrypt_store_with_disk_key() {
    let disk = SimDisk::new();
    put(&open(&disk, 1, 1), Tree::Records, b"before", SECRET);
    put(&open_with_disk_key(&disk, 1, 10, None).unwrap(), Tree::Records, b"after", SECRET);
    assert!(!can_read_with_first_cluster_key(&disk, b"before"));
    assert!(!can_read_with_first_cluster_key(&disk, b"after"));
}

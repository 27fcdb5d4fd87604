mod cleaning;
mod corruption;
mod migration;

use std::collections::BTreeMap;
use std::fs;

use super::*;

fn config() -> StoreConfig {
    StoreConfig { compaction_bytes_min: 0, compaction_step_bytes: 8 << 10, ..StoreConfig::default() }
}

fn test_value(number: u32, version: u8) -> Vec<u8> {
    let length = if number.is_multiple_of(50) { 40_000 } else { 300 };
    vec![number as u8 ^ version; length]
}

fn put(store: &SledStore, model: &mut BTreeMap<Vec<u8>, Vec<u8>>, number: u32, version: u8) {
    let mut batch = Batch::default();
    batch.put(Tree::Records, number.to_be_bytes(), test_value(number, version));
    store.apply(batch).unwrap();
    model.insert(number.to_be_bytes().to_vec(), test_value(number, version));
}

fn remove(store: &SledStore, model: &mut BTreeMap<Vec<u8>, Vec<u8>>, number: u32) {
    let mut batch = Batch::default();
    batch.remove(Tree::Records, number.to_be_bytes());
    store.apply(batch).unwrap();
    model.remove(&number.to_be_bytes()[..]);
}

fn assert_matches_model(store: &SledStore, model: &BTreeMap<Vec<u8>, Vec<u8>>) {
    let found = store.scan(Tree::Records, b"", &[0xff; 5], usize::MAX).unwrap();
    assert_eq!(found.len(), model.len());
    assert!(found.into_iter().eq(model.clone()), "the data differs");
}

fn open_populated_store(directory: &Path) -> (Arc<SledStore>, BTreeMap<Vec<u8>, Vec<u8>>) {
    let store = SledStore::open(directory, config()).unwrap();
    let mut model = BTreeMap::new();
    for number in 0..500 {
        put(&store, &mut model, number, 1);
    }
    (store, model)
}

#[test]
fn rejects_second_open_of_same_directory() {
    let directory = tempfile::tempdir().unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    let error = SledStore::open(directory.path(), config()).err().unwrap();
    assert!(matches!(error, StoreError::Unusable { .. }) && error.to_string().contains("another process"));
    drop(store);
    SledStore::open(directory.path(), config()).unwrap();
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(|entry| entry.unwrap()) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn copy_of(directory: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    copy_directory(directory, copy.path());
    copy
}

#[test]
fn rejects_invalid_data_directories() {
    for (name, content, message) in [
        ("letter.txt", "dear", "letter.txt"),
        ("db-00000001", "", "no CURRENT file"),
        ("CURRENT", "sojourn store format 99\n", "format 99"),
        ("CURRENT", "sojourn store format 1\ndb-00000002\n", "missing"),
        ("CURRENT", "MANIFEST-000005\n", "does not name a format"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(name), content).unwrap();
        let error = SledStore::open(directory.path(), config()).err().unwrap();
        assert!(error.to_string().contains(message), "{error}");
        assert_eq!(fs::read_to_string(directory.path().join(name)).unwrap(), content);
    }
}

#[test]
fn largest_keys_and_values_leave_no_blob_files() {
    let directory = tempfile::tempdir().unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    let mut batch = Batch::default();
    batch.put(Tree::Raft, b"snapshot", vec![1; 3_000_000]);
    (0..200).for_each(|number| batch.put(Tree::Records, [number; 4_080], vec![number; 9_000]));
    store.apply(batch).unwrap();
    store.compact().unwrap();
    assert_eq!(fs::read_dir(directory.path().join("segments/blobs")).unwrap().count(), 0);
}

#[test]
fn each_value_is_written_once() {
    let directory = tempfile::tempdir().unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    let mut batch = Batch::default();
    (0..2_000_u32).for_each(|number| {
        batch.put(Tree::Records, number.to_be_bytes(), [&b"needle"[..], &[0; 600]].concat())
    });
    store.apply(batch).unwrap();
    drop(store);
    let file = fs::read(directory.path().join("segments/db")).unwrap();
    let copies = memchr::memmem::find_iter(&file, b"needle").count();
    assert_eq!(copies, 2_000, "sled rewrites a page that it splits, so each segment must have its own");
}

#[test]
fn interrupted_batch_stays_invisible_after_later_writes_and_cleaning() {
    let directory = tempfile::tempdir().unwrap();
    let (store, mut model) = open_populated_store(directory.path());
    let part = |number: u32| {
        Ok(Batch { changes: vec![(Tree::Records, number.to_be_bytes().into(), Some(vec![9; 5_000]))] })
    };
    let failure = Err(StoreError::Unusable { detail: "interrupted".into() });
    store.apply_in_parts(&mut (400..600).map(part).chain([failure]), &mut || ()).unwrap_err();
    assert!(store.apply(Batch::default()).is_err() && store.sync().is_err());
    drop(store);
    for version in 2..5 {
        let store = SledStore::open(directory.path(), config()).unwrap();
        assert_matches_model(&store, &model);
        put(&store, &mut model, 7, version);
        if version == 3 {
            store.compact().unwrap();
        }
    }
}

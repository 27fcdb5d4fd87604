use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use sojourn_base::env::Environment;

use super::*;
use crate::store::StoreError;
use crate::store::keys::{LogBlockKey, StoreKey};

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

/// Returns the size of the live data by scanning the whole database.
fn scan_live_bytes(store: &SledStore) -> u64 {
    let current = store.database.read();
    current
        .range(vec![], vec![0xff])
        .map(|entry| entry.unwrap())
        .map(|(k, v)| (k.len() + v.len()) as u64)
        .sum()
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

#[test]
fn rejects_invalid_data_directories() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("letter.txt"), "dear").unwrap();
    let error = SledStore::open(directory.path(), config()).err().unwrap();
    assert!(error.to_string().contains("letter.txt"), "{error}");

    let directory = tempfile::tempdir().unwrap();
    drop(SledStore::open(directory.path(), config()).unwrap());
    fs::write(directory.path().join("CURRENT"), "sojourn store format 99\ndb-00000001\n").unwrap();
    let error = SledStore::open(directory.path(), config()).err().unwrap();
    assert!(error.to_string().contains("format 99"), "{error}");

    fs::remove_file(directory.path().join("CURRENT")).unwrap();
    let error = SledStore::open(directory.path(), config()).err().unwrap();
    assert!(
        matches!(error, StoreError::Unusable { .. }),
        "data without CURRENT must not be treated as an empty disk"
    );
    assert!(directory.path().join("db-00000001").exists());

    fs::write(directory.path().join("CURRENT"), "sojourn store format 1\ndb-00000002\n").unwrap();
    let error = SledStore::open(directory.path(), config()).err().unwrap();
    assert!(error.to_string().contains("missing"), "{error}");
}

#[test]
fn large_values_leave_no_blob_files_or_chunks() {
    let directory = tempfile::tempdir().unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    for number in 0..200_u32 {
        let mut batch = Batch::default();
        batch.put(Tree::Records, number.to_be_bytes(), vec![number as u8; 70_000]);
        batch.put(Tree::Raft, b"snapshot", vec![number as u8; 1_000_000]);
        store.apply(batch).unwrap();
        assert_eq!(fs::read_dir(directory.path().join("db-00000001/blobs")).unwrap().count(), 0);
    }
    let before = scan_live_bytes(&store);
    let mut batch = Batch::default();
    for number in 0..200_u32 {
        batch.remove(Tree::Records, number.to_be_bytes());
    }
    store.apply(batch).unwrap();
    assert!(before > 15_000_000 && scan_live_bytes(&store) < 1_100_000, "obsolete pieces must be deleted");
}

#[test]
fn compaction_keeps_interleaved_writes_and_reclaims_space() {
    let directory = tempfile::tempdir().unwrap();
    let (store, mut model) = open_populated_store(directory.path());
    for version in 2..12 {
        for number in 0..500 {
            put(&store, &mut model, number, version);
        }
    }
    for number in 100..500 {
        remove(&store, &mut model, number);
    }
    store.sync().unwrap();
    let before = store.usage().unwrap();
    let mut steps = 0_u32;
    loop {
        match store.run_maintenance_step().unwrap() {
            MaintenanceProgress::Working => {}
            MaintenanceProgress::Compacted => break,
            MaintenanceProgress::Idle => panic!("compaction did not start at {before:?}"),
        }
        // Write large and small values behind, at and ahead of the compaction's cursor.
        let number = steps * 37 % 600;
        put(&store, &mut model, number, 20);
        remove(&store, &mut model, (number + 13) % 600);
        steps += 1;
    }
    assert!(steps > 10, "the test requires a compaction with many steps");
    assert_matches_model(&store, &model);
    let after = store.usage().unwrap();
    assert!(after.disk_bytes < before.disk_bytes / 2, "{before:?} {after:?}");
    assert_eq!((after.compactions, after.compacting), (1, false));
    assert_eq!(after.live_bytes.unwrap(), scan_live_bytes(&store));
    drop(store);
    let store = SledStore::open(directory.path(), config()).unwrap();
    assert_matches_model(&store, &model);
}

#[test]
fn compaction_succeeds_with_concurrent_writers() {
    let directory = tempfile::tempdir().unwrap();
    let (store, model) = open_populated_store(directory.path());
    let mut models: Vec<_> = (0..2).map(|_| BTreeMap::new()).collect();
    std::thread::scope(|scope| {
        let writers: Vec<_> = models
            .iter_mut()
            .zip([10_000_u32, 20_000])
            .map(|(model, base)| {
                let store = &store;
                scope.spawn(move || {
                    for i in 0..600 {
                        put(store, model, base + i * 7 % 300, i as u8);
                        if i % 3 == 0 {
                            remove(store, model, base + i * 5 % 300);
                        }
                        if i % 50 == 0 {
                            store.sync().unwrap();
                        }
                    }
                })
            })
            .collect();
        while writers.iter().any(|writer| !writer.is_finished()) {
            store.compact().unwrap();
        }
    });
    let mut expected = model;
    models.into_iter().for_each(|model| expected.extend(model));
    assert_matches_model(&store, &expected);
    drop(store);
    assert_matches_model(&SledStore::open(directory.path(), config()).unwrap(), &expected);
}

#[test]
fn store_recovers_from_crash_at_any_compaction_step() {
    let directory = tempfile::tempdir().unwrap();
    let (store, model) = open_populated_store(directory.path());
    store.sync().unwrap();
    let check = |name: &str, alter: &dyn Fn(&Path)| {
        let crashed = tempfile::tempdir().unwrap();
        copy_directory(directory.path(), crashed.path());
        alter(crashed.path());
        let store = SledStore::open(crashed.path(), config()).unwrap();
        assert_matches_model(&store, &model);
        let databases = fs::read_dir(crashed.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let databases = databases.filter(|name| name.to_string_lossy().starts_with("db-")).count();
        assert_eq!(databases, 1, "only one database must remain after {name}");
    };
    let mut before_the_swap = tempfile::tempdir().unwrap();
    store.begin_compaction(&mut store.writer_state.lock()).unwrap();
    let mut step = 0;
    while store.run_maintenance_step().unwrap() == MaintenanceProgress::Working {
        if step % 10 == 0 {
            check("a step", &|_| ());
        }
        step += 1;
        before_the_swap = tempfile::tempdir().unwrap();
        copy_directory(directory.path(), before_the_swap.path());
        check("writing the next CURRENT", &|crashed| {
            fs::write(crashed.join("CURRENT.next"), "sojourn store").unwrap();
        });
    }
    check("removing the old database", &|_| ());
    check("the rename", &|crashed| {
        copy_directory(&before_the_swap.path().join("db-00000001"), &crashed.join("db-00000001"));
    });
}

#[test]
fn live_byte_count_is_exact_despite_interleaved_writes() {
    let directory = tempfile::tempdir().unwrap();
    let (store, mut model) = open_populated_store(directory.path());
    drop(store);
    let store = SledStore::open(directory.path(), config()).unwrap();
    assert_eq!(store.usage().unwrap().live_bytes, None);
    let mut number = 0;
    while store.usage().unwrap().live_bytes.is_none() {
        assert_eq!(store.run_maintenance_step().unwrap(), MaintenanceProgress::Working);
        put(&store, &mut model, number * 17 % 700, 9);
        remove(&store, &mut model, number * 23 % 700);
        number += 1;
    }
    assert_eq!(store.usage().unwrap().live_bytes.unwrap(), scan_live_bytes(&store));
}

#[test]
fn should_compact_applies_all_thresholds() {
    let config =
        StoreConfig { compaction_bytes_min: 1_000, compaction_ratio_max: 2.0, ..StoreConfig::default() };
    assert!(should_compact(2_001, 1_000, 0, &config));
    assert!(!should_compact(2_000, 1_000, 0, &config), "must not compact unless the ratio is exceeded");
    assert!(!should_compact(999, 1, 0, &config), "must not compact below the minimum size");
    assert!(
        !should_compact(3_000, 1_000, 2_500, &config),
        "must not compact after little growth since the last compaction"
    );
    assert!(should_compact(4_000, 1_000, 2_500, &config));
    assert!(should_compact(1_000, 0, 0, &config));
}

#[test]
fn reclaims_space_once_deletions_stop() {
    for is_during in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let (store, mut model) = open_populated_store(directory.path());
        let large = || (500..20_000).step_by(50);
        large().for_each(|number| put(&store, &mut model, number, 1));
        let check = || {
            std::iter::repeat_with(|| store.run_maintenance_step().unwrap())
                .find(|it| *it != MaintenanceProgress::Working)
        };
        check();
        store.begin_compaction(&mut store.writer_state.lock()).unwrap();
        if is_during {
            (0..800).for_each(|_| {
                assert_eq!(store.run_maintenance_step().unwrap(), MaintenanceProgress::Working)
            });
        } else {
            assert_eq!(check(), Some(MaintenanceProgress::Compacted));
        }
        large().for_each(|number| remove(&store, &mut model, number));
        if is_during {
            assert_eq!(check(), Some(MaintenanceProgress::Compacted));
        }
        let before = store.disk_bytes().unwrap();
        assert_eq!(check(), Some(MaintenanceProgress::Idle), "compaction must wait until deletions stop");
        assert_eq!(check(), Some(MaintenanceProgress::Compacted));
        assert!(store.disk_bytes().unwrap() < before / 3);
        assert_eq!(check(), Some(MaintenanceProgress::Idle), "unchanged data must not be compacted again");
        assert_matches_model(&store, &model);
    }
}

#[tokio::test]
async fn background_maintenance_compacts_and_stops_on_drop() {
    let directory = tempfile::tempdir().unwrap();
    let config = StoreConfig { compaction_check_interval_ms: 100, ..config() };
    let store = SledStore::open(directory.path(), config).unwrap();
    let mut model = BTreeMap::new();
    for version in 0..40 {
        for number in 0..200 {
            put(&store, &mut model, number, version);
        }
    }
    store.start_maintenance(&Environment::real());
    let compacted = async {
        while store.usage().unwrap().compactions == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(20), compacted).await.unwrap();
    assert_matches_model(&store, &model);
    let weak = Arc::downgrade(&store);
    drop(store);
    let closed = async {
        while weak.strong_count() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(20), closed).await.unwrap();
}

#[test]
fn bit_flip_on_disk_never_returns_wrong_data() {
    let directory = tempfile::tempdir().unwrap();
    let (store, model) = open_populated_store(directory.path());
    drop(store);
    let bytes = fs::read(directory.path().join("db-00000001/db")).unwrap();
    let mut errors = 0;
    for round in 0..40 {
        let damaged = tempfile::tempdir().unwrap();
        copy_directory(directory.path(), damaged.path());
        let mut flipped = bytes.clone();
        let bit = round * 7_000_021 % (bytes.len() * 8);
        flipped[bit / 8] ^= 1 << (bit % 8);
        fs::write(damaged.path().join("db-00000001/db"), flipped).unwrap();
        match SledStore::open(damaged.path(), config()) {
            Ok(store) => match store.scan(Tree::Records, b"", &[0xff; 5], usize::MAX) {
                Ok(found) => assert!(
                    found.into_iter().eq(model.clone()),
                    "flipping bit {bit} silently changed the data"
                ),
                Err(_) => errors += 1,
            },
            Err(_) => errors += 1,
        }
    }
    assert!(errors > 0, "at least one bit flip must cause an error");
}

/// Creates a store in the format of earlier releases, with the log in the database.
fn create_legacy_store(directory: &Path) {
    let store = SledStore::open(directory, config()).unwrap();
    let mut batch = Batch::default();
    for number in 1..=150_u64 {
        batch.put(Tree::Log, LogBlockKey(number).encode(), vec![number as u8; 20_000]);
    }
    store.apply_to_database(batch, &|_| ()).unwrap();
    drop(store);
    fs::remove_dir_all(directory.join("log")).unwrap();
    fs::write(directory.join("CURRENT"), "sojourn store format 1\ndb-00000001\n").unwrap();
}

#[test]
fn log_migration_completes_after_interruption() {
    let directory = tempfile::tempdir().unwrap();
    create_legacy_store(directory.path());
    let blocks = |store: &SledStore| {
        let blocks = store.scan(Tree::Log, &[], &LogBlockKey::upper_bound(), usize::MAX).unwrap();
        assert!((1..=150_u64).map(|n| (LogBlockKey(n).encode(), vec![n as u8; 20_000])).eq(blocks));
        let left = layout::scan_keys(&store.database.read(), Tree::Log, &[], &LogBlockKey::upper_bound(), 9)
            .unwrap();
        assert!(left.is_empty(), "migrated log blocks must be removed from the database");
    };
    let interrupted = tempfile::tempdir().unwrap();
    copy_directory(directory.path(), interrupted.path());
    fs::create_dir(interrupted.path().join("log")).unwrap();
    fs::write(interrupted.path().join("log/00000000000000000001"), "half").unwrap();
    blocks(&SledStore::open(interrupted.path(), config()).unwrap());

    blocks(&SledStore::open(directory.path(), config()).unwrap());
    let current = fs::read_to_string(directory.path().join("CURRENT")).unwrap();
    assert!(
        current.starts_with("sojourn store format 3\n"),
        "the format must be bumped to lock out earlier releases: {current}"
    );
    let again = SledStore::open(directory.path(), config()).unwrap();
    blocks(&again);
    let mut batch = Batch::default();
    batch.remove(Tree::Log, LogBlockKey(1).encode());
    again.apply(batch).unwrap();
    drop(again);
    let store = SledStore::open(directory.path(), config()).unwrap();
    assert_eq!(store.get(Tree::Log, &LogBlockKey(1).encode()).unwrap(), None);
}

#[test]
fn interrupted_large_batch_is_completed_on_open() {
    let directory = tempfile::tempdir().unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    let version = |version: u8| {
        let mut batch = Batch::default();
        for number in 0..4_000_u32 {
            batch.put(Tree::Records, number.to_be_bytes(), vec![version; 1_000]);
        }
        batch
    };
    let versions = |store: &SledStore| {
        let found = store.scan(Tree::Records, b"", &[0xff; 5], usize::MAX).unwrap();
        found.into_iter().map(|(_, value)| value[0]).collect::<std::collections::BTreeSet<_>>()
    };
    let progress = std::cell::RefCell::new(Vec::new());
    store.apply_with_progress(version(1), &|count| progress.borrow_mut().push(count)).unwrap();
    assert_eq!(progress.take(), Vec::from_iter((66..4_000).step_by(66).chain([4_000])));
    assert!(!directory.path().join(large_batch::CURRENT_JOURNAL_FORMAT.file_name).exists());
    let forms = [(large_batch::LEGACY_JOURNAL_FORMAT, 4), (large_batch::CURRENT_JOURNAL_FORMAT, 61)];
    for ((form, pieces), applied) in
        forms.into_iter().flat_map(|it| [0, 1, 2, 3, it.1].map(|applied| (it, applied)))
    {
        let after = store.last_batch_number.load(Ordering::Acquire);
        large_batch::save_journal(&directory.path().join(form.file_name), after, &version(2)).unwrap();
        for piece in large_batch::split_into_chunks(version(2), form).take(applied) {
            store.apply_as_one_batch(&mut store.writer_state.lock(), piece).unwrap();
        }
        store.sync().unwrap();
        let crashed = tempfile::tempdir().unwrap();
        copy_directory(directory.path(), crashed.path());
        let opened = SledStore::open(crashed.path(), config()).unwrap();
        assert_eq!(versions(&opened), [2].into(), "{applied} pieces were applied");
        assert!(!crashed.path().join(form.file_name).exists());
        let number = opened.last_batch_number.load(Ordering::Acquire);
        assert_eq!(number, after + pieces as u64, "recovery must advance the batch number past every piece");
        store.apply(version(1)).unwrap();
    }
    // A power loss dropped the preceding batch, so the journaled batch must be discarded.
    let lost = tempfile::tempdir().unwrap();
    store.sync().unwrap();
    copy_directory(directory.path(), lost.path());
    let after = store.last_batch_number.load(Ordering::Acquire) + 1;
    large_batch::save_journal(
        &lost.path().join(large_batch::CURRENT_JOURNAL_FORMAT.file_name),
        after,
        &version(2),
    )
    .unwrap();
    assert_eq!(versions(&SledStore::open(lost.path(), config()).unwrap()), [1].into());
    // A power loss undid the removal of an old journal file. That journal must not overwrite later writes.
    large_batch::save_journal(&directory.path().join("BATCH"), 1, &version(2)).unwrap();
    drop(store);
    assert_eq!(versions(&SledStore::open(directory.path(), config()).unwrap()), [1].into());
}

#[test]
fn rejects_writes_after_partly_applied_large_batch() {
    let directory = tempfile::tempdir().unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    let mut batch = Batch::default();
    for number in 0..4_000_u32 {
        batch.put(Tree::Records, number.to_be_bytes(), vec![2; 1_000]);
    }
    // Corrupt an entry that the batch replaces, so that the batch fails partway through.
    let unreadable = [&[Tree::Records as u8][..], &2_500_u32.to_be_bytes()].concat();
    let damage = |store: &SledStore, value: Option<&[u8]>| {
        store.database.read().apply([(unreadable.as_slice(), value)]).unwrap();
    };
    damage(&store, Some(&[9]));
    let error = store.apply(batch.clone()).unwrap_err();
    assert!(matches!(error, StoreError::Io { .. }), "expected a fatal I/O error, got: {error}");
    let written = store.get(Tree::Records, &0_u32.to_be_bytes()).unwrap();
    assert!(written.is_some(), "the test requires a failure after the first piece");
    let mut later = Batch::default();
    later.put(Tree::Records, 0_u32.to_be_bytes(), b"later");
    assert!(store.apply(later).is_err() && store.sync().is_err());

    damage(&store, None);
    drop(store);
    let store = SledStore::open(directory.path(), config()).unwrap();
    let found = store.scan(Tree::Records, b"", &[0xff; 5], usize::MAX).unwrap();
    assert!(found.len() == 4_000 && found.iter().all(|(_, value)| value == &[2; 1_000]));
}

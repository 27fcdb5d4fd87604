use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use sojourn_base::env::Environment;

use super::*;
use crate::store::StoreError;
use crate::store::keys::{BlockKey, StoreKey};

fn config() -> StoreConfig {
    StoreConfig { compaction_bytes_min: 0, compaction_step_bytes: 8 << 10, ..StoreConfig::default() }
}

fn value(number: u32, version: u8) -> Vec<u8> {
    let length = if number.is_multiple_of(50) { 40_000 } else { 300 };
    vec![number as u8 ^ version; length]
}

fn put(store: &SledStore, model: &mut BTreeMap<Vec<u8>, Vec<u8>>, number: u32, version: u8) {
    let mut batch = Batch::default();
    batch.put(Tree::Records, number.to_be_bytes(), value(number, version));
    store.apply(batch).unwrap();
    model.insert(number.to_be_bytes().to_vec(), value(number, version));
}

fn remove(store: &SledStore, model: &mut BTreeMap<Vec<u8>, Vec<u8>>, number: u32) {
    let mut batch = Batch::default();
    batch.remove(Tree::Records, number.to_be_bytes());
    store.apply(batch).unwrap();
    model.remove(&number.to_be_bytes()[..]);
}

fn assert_same(store: &SledStore, model: &BTreeMap<Vec<u8>, Vec<u8>>) {
    let found = store.scan(Tree::Records, b"", &[0xff; 5], usize::MAX).unwrap();
    assert_eq!(found.len(), model.len());
    assert!(found.into_iter().eq(model.clone()), "the data differs");
}

/// Returns the size of the live data by scanning the whole database.
fn count_live(store: &SledStore) -> u64 {
    let current = store.current.read();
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

fn filled(directory: &Path) -> (Arc<SledStore>, BTreeMap<Vec<u8>, Vec<u8>>) {
    let store = SledStore::open(directory, config()).unwrap();
    let mut model = BTreeMap::new();
    for number in 0..500 {
        put(&store, &mut model, number, 1);
    }
    (store, model)
}

#[test]
fn one_directory_has_one_user() {
    let directory = tempfile::tempdir().unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    let error = SledStore::open(directory.path(), config()).err().unwrap();
    assert!(matches!(error, StoreError::Unusable { .. }) && error.to_string().contains("another process"));
    drop(store);
    SledStore::open(directory.path(), config()).unwrap();
}

#[test]
fn what_is_no_store_is_left_alone() {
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
    assert!(matches!(error, StoreError::Unusable { .. }), "data without CURRENT was taken for an empty disk");
    assert!(directory.path().join("db-00000001").exists());

    fs::write(directory.path().join("CURRENT"), "sojourn store format 1\ndb-00000002\n").unwrap();
    let error = SledStore::open(directory.path(), config()).err().unwrap();
    assert!(error.to_string().contains("missing"), "{error}");
}

#[test]
fn large_values_leave_no_files_behind() {
    let directory = tempfile::tempdir().unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    for number in 0..200_u32 {
        let mut batch = Batch::default();
        batch.put(Tree::Records, number.to_be_bytes(), vec![number as u8; 70_000]);
        batch.put(Tree::Raft, b"snapshot", vec![number as u8; 1_000_000]);
        store.apply(batch).unwrap();
        assert_eq!(fs::read_dir(directory.path().join("db-00000001/blobs")).unwrap().count(), 0);
    }
    let before = count_live(&store);
    let mut batch = Batch::default();
    for number in 0..200_u32 {
        batch.remove(Tree::Records, number.to_be_bytes());
    }
    store.apply(batch).unwrap();
    assert!(before > 15_000_000 && count_live(&store) < 1_100_000, "pieces were left behind");
}

#[test]
fn compaction_keeps_what_is_written_meanwhile_and_shrinks_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let (store, mut model) = filled(directory.path());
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
        match store.upkeep().unwrap() {
            Progress::Working => {}
            Progress::Compacted => break,
            Progress::Idle => panic!("no compaction although {before:?}"),
        }
        // Write large and small values behind, at and ahead of the compaction's cursor.
        let number = steps * 37 % 600;
        put(&store, &mut model, number, 20);
        remove(&store, &mut model, (number + 13) % 600);
        steps += 1;
    }
    assert!(steps > 10, "one step for all tests nothing");
    assert_same(&store, &model);
    let after = store.usage().unwrap();
    assert!(after.disk_bytes < before.disk_bytes / 2, "{before:?} {after:?}");
    assert_eq!((after.compactions, after.compacting), (1, false));
    assert_eq!(after.live_bytes.unwrap(), count_live(&store));
    drop(store);
    let store = SledStore::open(directory.path(), config()).unwrap();
    assert_same(&store, &model);
}

#[test]
fn compaction_goes_on_under_concurrent_writers() {
    let directory = tempfile::tempdir().unwrap();
    let (store, model) = filled(directory.path());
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
    assert_same(&store, &expected);
    drop(store);
    assert_same(&SledStore::open(directory.path(), config()).unwrap(), &expected);
}

#[test]
fn a_crash_at_any_step_of_a_compaction_leaves_a_good_store() {
    let directory = tempfile::tempdir().unwrap();
    let (store, model) = filled(directory.path());
    store.sync().unwrap();
    let check = |name: &str, alter: &dyn Fn(&Path)| {
        let crashed = tempfile::tempdir().unwrap();
        copy_directory(directory.path(), crashed.path());
        alter(crashed.path());
        let store = SledStore::open(crashed.path(), config()).unwrap();
        assert_same(&store, &model);
        let databases = fs::read_dir(crashed.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let databases = databases.filter(|name| name.to_string_lossy().starts_with("db-")).count();
        assert_eq!(databases, 1, "left behind after {name}");
    };
    let mut before_the_swap = tempfile::tempdir().unwrap();
    store.begin_copy(&mut store.writer.lock()).unwrap();
    let mut step = 0;
    while store.upkeep().unwrap() == Progress::Working {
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
fn live_bytes_are_counted_exactly_while_writing_goes_on() {
    let directory = tempfile::tempdir().unwrap();
    let (store, mut model) = filled(directory.path());
    drop(store);
    let store = SledStore::open(directory.path(), config()).unwrap();
    assert_eq!(store.usage().unwrap().live_bytes, None);
    let mut number = 0;
    while store.usage().unwrap().live_bytes.is_none() {
        assert_eq!(store.upkeep().unwrap(), Progress::Working);
        put(&store, &mut model, number * 17 % 700, 9);
        remove(&store, &mut model, number * 23 % 700);
        number += 1;
    }
    assert_eq!(store.usage().unwrap().live_bytes.unwrap(), count_live(&store));
}

#[test]
fn compaction_is_due_when_the_disk_holds_too_much() {
    let config =
        StoreConfig { compaction_bytes_min: 1_000, compaction_ratio_max: 2.0, ..StoreConfig::default() };
    assert!(should_compact(2_001, 1_000, 0, &config));
    assert!(!should_compact(2_000, 1_000, 0, &config), "the ratio is not passed");
    assert!(!should_compact(999, 1, 0, &config), "the disk is too small to bother");
    assert!(!should_compact(3_000, 1_000, 2_500, &config), "little has changed since the last");
    assert!(should_compact(4_000, 1_000, 2_500, &config));
    assert!(should_compact(1_000, 0, 0, &config));
}

#[test]
fn space_of_data_removed_during_or_after_a_compaction_comes_back_once_removals_end() {
    for is_during in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let (store, mut model) = filled(directory.path());
        let large = || (500..20_000).step_by(50);
        large().for_each(|number| put(&store, &mut model, number, 1));
        let check = || std::iter::repeat_with(|| store.upkeep().unwrap()).find(|it| *it != Progress::Working);
        check();
        store.begin_copy(&mut store.writer.lock()).unwrap();
        if is_during {
            (0..800).for_each(|_| assert_eq!(store.upkeep().unwrap(), Progress::Working));
        } else {
            assert_eq!(check(), Some(Progress::Compacted));
        }
        large().for_each(|number| remove(&store, &mut model, number));
        if is_during {
            assert_eq!(check(), Some(Progress::Compacted));
        }
        let before = store.disk_bytes().unwrap();
        assert_eq!(check(), Some(Progress::Idle), "more may be about to go");
        assert_eq!(check(), Some(Progress::Compacted));
        assert!(store.disk_bytes().unwrap() < before / 3);
        assert_eq!(check(), Some(Progress::Idle), "the same data is not copied again");
        assert_same(&store, &model);
    }
}

#[tokio::test]
async fn upkeep_runs_in_the_background_and_ends_with_the_store() {
    let directory = tempfile::tempdir().unwrap();
    let config = StoreConfig { compaction_check_interval_ms: 100, ..config() };
    let store = SledStore::open(directory.path(), config).unwrap();
    let mut model = BTreeMap::new();
    for version in 0..40 {
        for number in 0..200 {
            put(&store, &mut model, number, version);
        }
    }
    store.start_upkeep(&Environment::real());
    let compacted = async {
        while store.usage().unwrap().compactions == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(20), compacted).await.unwrap();
    assert_same(&store, &model);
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
fn a_flipped_bit_on_the_disk_never_goes_unnoticed() {
    let directory = tempfile::tempdir().unwrap();
    let (store, model) = filled(directory.path());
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
                Ok(found) => assert!(found.into_iter().eq(model.clone()), "bit {bit} changed what is read"),
                Err(_) => errors += 1,
            },
            Err(_) => errors += 1,
        }
    }
    assert!(errors > 0, "no flip hit anything that matters");
}

/// Creates a store in the format of earlier releases, with the log in the database.
fn old_store(directory: &Path) {
    let store = SledStore::open(directory, config()).unwrap();
    let mut batch = Batch::default();
    for number in 1..=150_u64 {
        batch.put(Tree::Log, BlockKey(number).encode(), vec![number as u8; 20_000]);
    }
    store.apply_to_database(batch).unwrap();
    drop(store);
    fs::remove_dir_all(directory.join("log")).unwrap();
    fs::write(directory.join("CURRENT"), "sojourn store format 1\ndb-00000001\n").unwrap();
}

#[test]
fn a_log_in_the_database_is_taken_over_whole_whenever_that_is_interrupted() {
    let directory = tempfile::tempdir().unwrap();
    old_store(directory.path());
    let blocks = |store: &SledStore| {
        let blocks = store.scan(Tree::Log, &[], &BlockKey::end(), usize::MAX).unwrap();
        assert!((1..=150_u64).map(|n| (BlockKey(n).encode(), vec![n as u8; 20_000])).eq(blocks));
        let left = layout::keys(&store.current.read(), Tree::Log, &[], &BlockKey::end(), 9).unwrap();
        assert!(left.is_empty(), "the database still has them");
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
        "earlier releases would miss the log: {current}"
    );
    let again = SledStore::open(directory.path(), config()).unwrap();
    blocks(&again);
    let mut batch = Batch::default();
    batch.remove(Tree::Log, BlockKey(1).encode());
    again.apply(batch).unwrap();
    drop(again);
    let store = SledStore::open(directory.path(), config()).unwrap();
    assert_eq!(store.get(Tree::Log, &BlockKey(1).encode()).unwrap(), None);
}

#[test]
fn a_large_batch_that_was_interrupted_is_completed() {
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
    store.apply(version(1)).unwrap();
    assert!(!directory.path().join(large_batch::CURRENT.file).exists());
    let forms = [(large_batch::BEFORE_FORMAT_5, 4), (large_batch::CURRENT, 61)];
    for ((form, pieces), applied) in
        forms.into_iter().flat_map(|it| [0, 1, 2, 3, it.1].map(|applied| (it, applied)))
    {
        let after = store.applied.load(Ordering::Acquire);
        large_batch::keep(&directory.path().join(form.file), after, &version(2)).unwrap();
        for piece in large_batch::pieces(version(2), form).take(applied) {
            store.apply_whole(&mut store.writer.lock(), piece).unwrap();
        }
        store.sync().unwrap();
        let crashed = tempfile::tempdir().unwrap();
        copy_directory(directory.path(), crashed.path());
        let opened = SledStore::open(crashed.path(), config()).unwrap();
        assert_eq!(versions(&opened), [2].into(), "{applied} pieces were applied");
        assert!(!crashed.path().join(form.file).exists());
        let number = opened.applied.load(Ordering::Acquire);
        assert_eq!(
            number,
            after + pieces as u64,
            "a second crash on the way would pass for the end of the batch"
        );
        store.apply(version(1)).unwrap();
    }
    // A power loss dropped the preceding batch, so the journaled batch must be discarded.
    let lost = tempfile::tempdir().unwrap();
    store.sync().unwrap();
    copy_directory(directory.path(), lost.path());
    let after = store.applied.load(Ordering::Acquire) + 1;
    large_batch::keep(&lost.path().join(large_batch::CURRENT.file), after, &version(2)).unwrap();
    assert_eq!(versions(&SledStore::open(lost.path(), config()).unwrap()), [1].into());
    // A power loss undid the removal of an old journal file. That journal must not overwrite later writes.
    large_batch::keep(&directory.path().join("BATCH"), 1, &version(2)).unwrap();
    drop(store);
    assert_eq!(versions(&SledStore::open(directory.path(), config()).unwrap()), [1].into());
}

#[test]
fn nothing_is_written_after_a_large_batch_that_failed_half_way() {
    let directory = tempfile::tempdir().unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    let mut batch = Batch::default();
    for number in 0..4_000_u32 {
        batch.put(Tree::Records, number.to_be_bytes(), vec![2; 1_000]);
    }
    // Corrupt an entry that the batch replaces, so that the batch fails partway through.
    let unreadable = [&[Tree::Records as u8][..], &2_500_u32.to_be_bytes()].concat();
    let damage = |store: &SledStore, value: Option<&[u8]>| {
        store.current.read().apply([(unreadable.as_slice(), value)]).unwrap();
    };
    damage(&store, Some(&[9]));
    let error = store.apply(batch.clone()).unwrap_err();
    assert!(matches!(error, StoreError::Io { .. }), "a node would go on with this disk after: {error}");
    let written = store.get(Tree::Records, &0_u32.to_be_bytes()).unwrap();
    assert!(written.is_some(), "it failed before the first piece, which tests nothing");
    let mut later = Batch::default();
    later.put(Tree::Records, 0_u32.to_be_bytes(), b"later");
    assert!(store.apply(later).is_err() && store.sync().is_err());

    damage(&store, None);
    drop(store);
    let store = SledStore::open(directory.path(), config()).unwrap();
    let found = store.scan(Tree::Records, b"", &[0xff; 5], usize::MAX).unwrap();
    assert!(found.len() == 4_000 && found.iter().all(|(_, value)| value == &[2; 1_000]));
}

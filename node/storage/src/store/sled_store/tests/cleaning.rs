use sojourn_base::env::Environment;

use super::*;

fn finish_maintenance(store: &SledStore) {
    let steps = std::iter::repeat_with(|| store.run_maintenance_step().unwrap());
    assert!(steps.take(100_000).any(|step| step == MaintenanceProgress::Idle), "maintenance never ends");
}

#[test]
fn overwrites_and_removals_do_not_grow_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let (store, mut model) = open_populated_store(directory.path());
    for step in 0..100_000_u32 {
        put(&store, &mut model, step * 37 % 3_000, step as u8);
        remove(&store, &mut model, step * 13 % 6_000);
        if step % 300 == 0 {
            store.run_maintenance_step().unwrap();
        }
    }
    let usage = store.usage().unwrap();
    assert!(usage.disk_bytes < 40 << 20 && usage.compactions > 0, "over 100 MB were written: {usage:?}");
    assert_matches_model(&store, &model);
    drop(store);
    let store = SledStore::open(directory.path(), config()).unwrap();
    assert_matches_model(&store, &model);
    assert_eq!(store.usage().unwrap().live_bytes, usage.live_bytes);
}

#[test]
fn file_shrinks_after_most_records_are_removed() {
    let directory = tempfile::tempdir().unwrap();
    let (store, mut model) = open_populated_store(directory.path());
    let large = || (500..100_000).step_by(50);
    large().for_each(|number| put(&store, &mut model, number, 1));
    let before = store.disk_bytes().unwrap();
    large().for_each(|number| remove(&store, &mut model, number));
    for number in 0.. {
        put(&store, &mut model, 1 + number % 49, number as u8);
        if store.run_maintenance_step().unwrap() == MaintenanceProgress::Idle {
            break;
        }
    }
    finish_maintenance(&store);
    assert_matches_model(&store, &model);
    drop(store);
    let store = SledStore::open(directory.path(), config()).unwrap();
    assert_matches_model(&store, &model);
    let after = store.disk_bytes().unwrap();
    assert!(after < before / 3, "{before} -> {after}");
}

#[test]
fn replaced_database_never_counts_as_used_space() {
    let directory = tempfile::tempdir().unwrap();
    let (store, mut model) = open_populated_store(directory.path());
    (500..25_000).step_by(50).for_each(|number| put(&store, &mut model, number, 1));
    let end = store.purge_position().unwrap();
    let live_bytes = store.usage().unwrap().live_bytes.unwrap();
    let before = store.space().unwrap().unwrap().used_bytes;
    let purge = || while store.purge_before(end).unwrap() != PurgeProgress::Finished {};
    std::thread::scope(|scope| {
        let purger = scope.spawn(|| (0..3).for_each(|_| purge()));
        while !purger.is_finished() {
            let used_bytes = store.space().unwrap().map_or(0, |space| space.used_bytes);
            assert!(used_bytes < before + live_bytes * 3 / 4, "{before} -> {used_bytes}");
        }
    });
}

#[test]
fn reads_follow_values_that_cleaning_moves() {
    let directory = tempfile::tempdir().unwrap();
    let (store, model) = open_populated_store(directory.path());
    std::thread::scope(|scope| {
        let cleaner = scope.spawn(|| (0..30).for_each(|_| store.compact().unwrap()));
        while !cleaner.is_finished() {
            assert_matches_model(&store, &model);
        }
    });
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

//! The tests of `sojournd` migrate the data that earlier releases wrote. These cover what that data lacks.

use super::*;

#[test]
fn completes_the_large_batch_that_an_earlier_release_had_begun() {
    let mut batch = Batch::default();
    (0..2_000_u32).for_each(|number| batch.put(Tree::Records, number.to_be_bytes(), vec![2; 1_000]));
    // The database ends at batch 100. Each row has the journal's preceding batch, and the number of changes left.
    for (name, previous_batch, unapplied) in [
        ("BATCH-5", 100_u64, 2_000),
        ("BATCH-5", 98, 2_000 - 2 * 66),
        ("BATCH", 99, 2_000 - 1_045),
        ("BATCH-5", 1, 0),
        ("BATCH-5", 101, 0),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let legacy = database::SledDatabase::open(&path.join("db-00000001"), 1 << 20).unwrap();
        legacy.insert(&[0], &100_u64.to_be_bytes()).unwrap();
        drop(legacy);
        fs::write(path.join("db-00000001/snap.00000000FFFFFFFF.generating"), "").unwrap();
        fs::write(path.join("CURRENT"), "sojourn store format 3\ndb-00000001\n").unwrap();
        fs::write(path.join(name), batch_file::encode(previous_batch.to_be_bytes(), &batch)).unwrap();
        let store = SledStore::open(path, config()).unwrap();
        let expected =
            (2_000 - unapplied..2_000_u32).map(|number| (number.to_be_bytes().into(), vec![2; 1_000]));
        assert_matches_model(&store, &expected.collect());
        assert!(!path.join(name).exists() && !path.join("db-00000001").exists());
    }
}

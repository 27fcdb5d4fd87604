use sojourn_base::env::{Rng, SharedRng};

use super::*;
use crate::store::keys::REBUILD_MARKER_KEY;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Creates a store with overwrites and removals, which spans several extents before and after sled's snapshot.
fn used_store() -> (tempfile::TempDir, Model) {
    let directory = tempfile::tempdir().unwrap();
    let mut model = Model::new();
    for version in 0..2 {
        let store = SledStore::open(directory.path(), config()).unwrap();
        let first = u32::from(version) * 1_000;
        (first..first + 2_000).for_each(|number| put(&store, &mut model, number, version));
        (0..3_000).step_by(7).for_each(|number| remove(&store, &mut model, number));
        let mut batch = Batch::default();
        batch.put(Tree::Raft, b"vote", format!("ballot {version}"));
        store.apply(batch).unwrap();
    }
    (directory, model)
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Reads everything, and restarts once if the store asks for it. Returns the number of lost values, or `None` if the
/// store cannot determine that.
fn count_losses(path: &Path, model: &Model) -> Option<usize> {
    let attempt = || {
        let store = SledStore::open(path, config()).unwrap();
        store.compact()?;
        assert_eq!(store.get(Tree::Raft, b"vote").unwrap().unwrap(), b"ballot 1");
        let mut losses = 0;
        let is_exact = store.get(Tree::Meta, &REBUILD_MARKER_KEY)?.is_none();
        for key in (0..3_000_u32).map(u32::to_be_bytes).filter(|_| is_exact) {
            match store.get(Tree::Records, &key) {
                Err(StoreError::Corrupt { .. }) => losses += 1,
                value => assert!(value?.as_ref() == model.get(&key[..]), "wrong data for {key:?}"),
            }
        }
        assert!(is_exact && losses == 0 || store.corrupt_database_count()? == 1, "the original was deleted");
        Ok::<_, StoreError>(is_exact.then_some(losses))
    };
    attempt().or_else(|_| attempt()).unwrap()
}

#[test]
fn bit_flip_in_any_file_loses_at_most_one_segment_and_names_its_keys() {
    let (original, model) = used_store();
    let rng = SharedRng::from_seed(53);
    let names = crate::store::files::list_file_names(&original.path().join("segments")).unwrap();
    let snapshot = format!("segments/{}", names.iter().find(|name| name.starts_with("snap.")).unwrap());
    let small_files = ["CURRENT", "IDENTITY", "segments/SYNCED", "segments/conf", &snapshot];
    let mut total = 0;
    for name in [small_files.repeat(2), vec!["segments/db"; 12]].concat() {
        let copy = copy_of(original.path());
        edit(&copy.path().join(name), |bytes| {
            let bit = rng.with(|rng| rng.random_range(0..bytes.len() * 8));
            bytes[bit / 8] ^= 1 << (bit % 8);
        });
        let losses = count_losses(copy.path(), &model).unwrap();
        assert!(losses <= if name == "segments/db" { 50 } else { 0 }, "{name}: {losses}");
        total += losses;
    }
    assert!(total > 0, "no flip hit a live value");
}

#[test]
fn bit_flip_in_a_structure_is_repaired() {
    let (original, model) = used_store();
    let file = fs::read(original.path().join("segments/db")).unwrap();
    let key_lists = Vec::from_iter(memchr::memmem::find_iter(&file, b"SjSegmt9"));
    let extent_headers = (5..file.len()).step_by(database::EXTENT_BYTES);
    let vote = memchr::memmem::find(&file, b"ballot 1").unwrap();
    let last = key_lists[key_lists.len() - 1];
    for at in extent_headers.chain([vote, key_lists[3] + 30, key_lists[40] + 30, last + 30, last - 2]) {
        let copy = copy_of(original.path());
        edit(&copy.path().join("segments/db"), |bytes| bytes[at] ^= 4);
        assert!(count_losses(copy.path(), &model).is_some_and(|losses| losses <= 50), "offset {at}");
    }
}

#[test]
fn heavy_damage_keeps_the_identity_and_the_original_and_demands_a_rebuild() {
    let (original, model) = used_store();
    let damages: [fn(&mut Vec<u8>); 4] = [
        Vec::clear,
        |bytes| bytes.truncate(3 << 20),
        |bytes| bytes[(2 << 20) + 600_000..(4 << 20) - 1].fill(0),
        |bytes| bytes[..2 << 20].fill(0),
    ];
    for (index, damage) in damages.into_iter().enumerate() {
        let copy = copy_of(original.path());
        edit(&copy.path().join("segments/db"), damage);
        let damaged = fs::read(copy.path().join("segments/db")).unwrap();
        assert_eq!(count_losses(copy.path(), &model), None, "damage {index}");
        let kept = fs::read(copy.path().join("corrupt-1/db")).unwrap();
        assert!(kept.starts_with(&damaged), "damage {index}: sled has overwritten the original");
    }
}

#[test]
fn deleted_database_is_not_mistaken_for_a_new_one() {
    let (directory, _) = used_store();
    fs::remove_dir_all(directory.path().join("segments")).unwrap();
    let store = SledStore::open(directory.path(), config()).unwrap();
    assert!(store.get(Tree::Meta, &REBUILD_MARKER_KEY).unwrap().is_some());
    assert_eq!(store.get(Tree::Raft, b"vote").unwrap().unwrap(), b"ballot 1");
}

#[test]
fn leftovers_of_an_interrupted_start_need_no_repair() {
    let (directory, model) = used_store();
    for name in ["snap.00000000FFFFFFFF.generating", "conf", "witness"] {
        fs::write(directory.path().join("segments").join(name), "").unwrap();
    }
    assert_eq!(count_losses(directory.path(), &model), Some(0));
    assert!(directory.path().join("segments/witness").exists());
}

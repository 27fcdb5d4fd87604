//! Store scans that continue past corrupt values.
//!
//! A store fails a scan that reaches a corrupt value, and does not report that value's key. This module finds
//! the key by binary search, one byte at a time.

use crate::store::{Store, StoreError, Tree};

/// A key and its value. The value is `None` if it is corrupt.
pub(in crate::engine) type PossiblyCorruptEntry = (Vec<u8>, Option<Vec<u8>>);

/// Scans the keys in `from..to` without stopping at corrupt values. Returns up to `items_max` intact entries,
/// plus the corrupt entries that it passed on the way. All keys must be `key_bytes` long.
pub(in crate::engine) fn scan_tolerating_corruption(
    store: &dyn Store,
    tree: Tree,
    (from, to): (&[u8], &[u8]),
    key_bytes: usize,
    items_max: usize,
) -> Result<Vec<PossiblyCorruptEntry>, StoreError> {
    match store.scan(tree, from, to, items_max) {
        Err(StoreError::Corrupt { .. }) => {}
        entries => return Ok(entries?.into_iter().map(|(key, value)| (key, Some(value))).collect()),
    }
    // The range contains a corrupt value. Read one entry at a time to isolate it.
    let mut salvaged = Vec::new();
    let mut from = from.to_vec();
    let mut intact_count = 0;
    while intact_count < items_max {
        let (key, value) = match store.scan(tree, &from, to, 1) {
            Ok(first) => match first.into_iter().next() {
                Some((key, value)) => (key, Some(value)),
                None => break,
            },
            Err(StoreError::Corrupt { .. }) => (first_corrupt_key(store, tree, &from, key_bytes)?, None),
            Err(error) => return Err(error),
        };
        intact_count += usize::from(value.is_some());
        from = next_possible_key(&key);
        salvaged.push((key, value));
    }
    Ok(salvaged)
}

/// Finds the key of a corrupt entry by binary search. The first entry at or after `from` must be the corrupt
/// one. The search is needed because a store scan fails on such an entry without reporting its key.
fn first_corrupt_key(
    store: &dyn Store,
    tree: Tree,
    from: &[u8],
    key_bytes: usize,
) -> Result<Vec<u8>, StoreError> {
    // The bytes after `position` stay at 0xFF, so each probe covers every key that has the candidate prefix.
    let mut key = vec![u8::MAX; key_bytes];
    for position in 0..key_bytes {
        let mut low = 0;
        let mut high = u8::MAX;
        while low < high {
            let middle = low + (high - low) / 2;
            key[position] = middle;
            if is_first_value_in_range_corrupt(store, tree, from, &key)? {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        key[position] = low;
    }
    Ok(key)
}

/// Reads only the first entry in the key range `from..=key`, and returns whether its value is corrupt.
/// Returns `false` if the range is empty.
fn is_first_value_in_range_corrupt(
    store: &dyn Store,
    tree: Tree,
    from: &[u8],
    key: &[u8],
) -> Result<bool, StoreError> {
    let to = next_possible_key(key);
    if to.as_slice() <= from {
        return Ok(false);
    }
    match store.scan(tree, from, &to, 1) {
        Ok(_) => Ok(false),
        Err(StoreError::Corrupt { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Returns the smallest key that is greater than `key`.
fn next_possible_key(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use sojourn_base::env::SharedRng;

    use super::*;
    use crate::store::{Batch, EncryptedStore, SimDisk};

    #[test]
    fn scan_reports_corrupt_values_and_continues() {
        let disk = SimDisk::new();
        let store = EncryptedStore::open(Arc::new(disk.open()), &[1; 32], &SharedRng::from_seed(1)).unwrap();
        let keys: Vec<Vec<u8>> = (0u32..40).map(|n| (n * 0x0107_1f03).to_be_bytes().to_vec()).collect();
        let mut batch = Batch::default();
        for key in &keys {
            batch.put(Tree::Records, key.clone(), key.clone());
        }
        store.apply(batch).unwrap();
        let corrupt = [0, 1, 17, 39];
        for at in corrupt {
            assert!(disk.flip_bit(Tree::Records, &keys[at], 200));
        }
        let range: (&[u8], &[u8]) = (&[], &[u8::MAX; 5]);
        let found = scan_tolerating_corruption(&store, Tree::Records, range, 4, 100).unwrap();
        let expected: Vec<PossiblyCorruptEntry> = (keys.iter().enumerate())
            .map(|(at, key)| (key.clone(), (!corrupt.contains(&at)).then(|| key.clone())))
            .collect();
        assert!(found == expected);
        assert_eq!(scan_tolerating_corruption(&store, Tree::Records, range, 4, 5).unwrap(), expected[..7]);
    }
}

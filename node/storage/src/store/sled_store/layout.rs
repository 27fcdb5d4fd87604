//! Maps the store's trees, keys and values onto sled's single ordered map.
//!
//! | sled key | sled value |
//! |---|---|
//! | 0 | number of the last batch (u64) |
//! | tree, key | 0, value |
//! | tree, key | 1, chunk count (u32), length (u64), XXH3-128 of the value |
//! | tree + 0x80, key length (u32), key, chunk index (u32) | the chunk |
//!
//! A value of [`VALUE_CHUNK_BYTES`] or more is split into chunks. sled writes a page that is too large for
//! its log to a separate file, which it never syncs and may leave behind. Chunks keep pages below that size.
//! A leaf page has at most 16 entries before it splits, and gains up to 3 more when it merges with a
//! neighbor. Even 20 chunks are well below a quarter of a segment.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_128;

use super::super::{Batch, KeyValuePair, StoreError, Tree};
use super::database::{SLED_SEGMENT_BYTES, SledDatabase};

/// The size of the chunks in which a large value is stored, in bytes. A smaller value is stored whole, in one
/// sled entry.
pub(super) const VALUE_CHUNK_BYTES: usize = SLED_SEGMENT_BYTES / 4 / 32;
const INLINE_VALUE_TAG: u8 = 0;
const CHUNKED_VALUE_TAG: u8 = 1;
const VALUE_CHUNK_KEY_PREFIX_BIT: u8 = 0x80;
/// An upper bound that sorts after every sled key.
pub(super) const KEY_UPPER_BOUND: [u8; 1] = [0xff];

const LAST_BATCH_NUMBER_KEY: [u8; 1] = [0];

/// A store batch, translated into changes to sled entries.
#[derive(Default)]
pub(super) struct SledWritePlan {
    /// The change to each affected entry, by sled key.
    pub(super) changes_by_sled_key: BTreeMap<Vec<u8>, SledEntryChange>,
}

/// The change to one sled entry.
#[derive(Default)]
pub(super) struct SledEntryChange {
    /// The size in bytes of the entry's key and value before the change, or 0 if the entry did not exist.
    pub(super) entry_bytes_before_change: u64,
    /// The new value, or `None` to remove the entry.
    pub(super) new_value: Option<Vec<u8>>,
}

/// The header of a value that is split into chunks.
struct ChunkedValueHeader {
    chunk_count: u32,
    value_len: u64,
    checksum: u128,
}

/// Translates `batch` into the sled writes that carry it out. This reads the existing entries, so no other
/// write may run until the returned writes have been applied.
pub(super) fn plan_sled_writes(
    database: &SledDatabase,
    batch: Batch,
    batch_number: u64,
) -> Result<SledWritePlan, StoreError> {
    let mut final_values = BTreeMap::new();
    for (tree, key, value) in batch.changes {
        final_values.insert((tree, key), value);
    }
    let mut plan = SledWritePlan::default();
    plan.put_batch_number(batch_number);
    for ((tree, key), value) in final_values {
        // Remove the old value's chunks first, because the new value may have fewer chunks or none.
        plan.remove_old_value(database, tree, &key)?;
        if let Some(value) = value {
            plan.put_new_value(tree, &key, value);
        }
    }
    Ok(plan)
}

/// Returns the sequence number of the last write batch that was applied to `database`, or 0 if there is none.
/// Numbers start at 1.
pub(super) fn read_last_batch_number(database: &SledDatabase) -> Result<u64, StoreError> {
    let Some(value) = database.get(&LAST_BATCH_NUMBER_KEY)? else { return Ok(0) };
    value.as_ref().try_into().map(u64::from_be_bytes).map_err(|_| StoreError::Corrupt {
        place: "the last batch number".to_owned(),
        detail: "not a number".to_owned(),
    })
}

/// Reads the value of `key`, and returns `Some(None)` if the key does not exist. Returns `None` if a large
/// value's chunks fail their checksum. A concurrent write can cause that, so the caller should retry.
pub(super) fn read_value(
    database: &SledDatabase,
    tree: Tree,
    key: &[u8],
) -> Result<Option<Option<Vec<u8>>>, StoreError> {
    match database.get(&encode_sled_key(tree, key))? {
        Some(head) => Ok(read_inline_or_chunked_value(database, tree, key, &head)?.map(Some)),
        None => Ok(Some(None)),
    }
}

/// Returns up to `items_max` entries with `from <= key < to`. Returns `None` if a large value's chunks fail
/// their checksum. A concurrent write can cause that, so the caller should retry.
pub(super) fn scan_entries(
    database: &SledDatabase,
    tree: Tree,
    from: &[u8],
    to: &[u8],
    items_max: usize,
) -> Result<Option<Vec<KeyValuePair>>, StoreError> {
    let mut entries = Vec::new();
    if from >= to {
        return Ok(Some(entries));
    }
    for found in database.range(encode_sled_key(tree, from), encode_sled_key(tree, to)).take(items_max) {
        let (sled_key, head) = found?;
        let key = sled_key.get(1..).unwrap_or_default();
        let Some(value) = read_inline_or_chunked_value(database, tree, key, &head)? else { return Ok(None) };
        entries.push((key.to_vec(), value));
    }
    Ok(Some(entries))
}

/// Returns up to `items_max` keys of `tree` with `from <= key < to`, in ascending order.
pub(super) fn scan_keys(
    database: &SledDatabase,
    tree: Tree,
    from: &[u8],
    to: &[u8],
    items_max: usize,
) -> Result<Vec<Vec<u8>>, StoreError> {
    let found = database.range(encode_sled_key(tree, from), encode_sled_key(tree, to)).take(items_max);
    found.map(|entry| Ok(entry?.0.get(1..).unwrap_or_default().to_vec())).collect()
}

/// Finds the last entry whose key is less than `to`. Returns:
///
/// - `Some(Some(entry))` if there is such an entry.
/// - `Some(None)` if there is none.
/// - `None` if the caller should retry. A large value failed its checksum, which a concurrent write can
///   cause.
pub(super) fn last_entry_before(
    database: &SledDatabase,
    tree: Tree,
    to: &[u8],
) -> Result<Option<Option<KeyValuePair>>, StoreError> {
    let Some(found) = database.range(encode_sled_key(tree, &[]), encode_sled_key(tree, to)).next_back()
    else {
        return Ok(Some(None));
    };
    let (sled_key, head) = found?;
    let key = sled_key.get(1..).unwrap_or_default();
    Ok(read_inline_or_chunked_value(database, tree, key, &head)?.map(|value| Some((key.to_vec(), value))))
}

/// Creates the corruption error for a large value whose chunks fail their checksum even though no write is in
/// progress.
pub(super) fn inconsistent_chunks_error(tree: Tree) -> StoreError {
    corruption_error(tree, "the chunks of a value are inconsistent")
}

impl SledWritePlan {
    /// Returns each sled key with its new value, or with `None` for a removal.
    pub(super) fn sled_writes(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.changes_by_sled_key.iter().map(|(key, change)| (key.as_slice(), change.new_value.as_deref()))
    }

    fn put_batch_number(&mut self, number: u64) {
        let value = number.to_be_bytes().to_vec();
        let entry_bytes_before_change =
            if number > 1 { entry_size_bytes(&LAST_BATCH_NUMBER_KEY, value.len()) } else { 0 };
        self.changes_by_sled_key.insert(
            LAST_BATCH_NUMBER_KEY.to_vec(),
            SledEntryChange { entry_bytes_before_change, new_value: Some(value) },
        );
    }

    fn remove_old_value(
        &mut self,
        database: &SledDatabase,
        tree: Tree,
        key: &[u8],
    ) -> Result<(), StoreError> {
        let head_key = encode_sled_key(tree, key);
        let Some(head) = database.get(&head_key)? else { return Ok(()) };
        if let Some(header) = ChunkedValueHeader::decode(tree, &head)? {
            for chunk_index in 0..header.chunk_count {
                let piece_key = encode_key_for_value_chunk(tree, key, chunk_index);
                let entry_bytes_before_change = entry_size_bytes(&piece_key, header.chunk_len(chunk_index));
                self.changes_by_sled_key
                    .insert(piece_key, SledEntryChange { entry_bytes_before_change, new_value: None });
            }
        }
        let entry_bytes_before_change = entry_size_bytes(&head_key, head.len());
        self.changes_by_sled_key
            .insert(head_key, SledEntryChange { entry_bytes_before_change, new_value: None });
        Ok(())
    }

    fn put_new_value(&mut self, tree: Tree, key: &[u8], mut value: Vec<u8>) {
        let head_key = encode_sled_key(tree, key);
        if value.len() < VALUE_CHUNK_BYTES {
            value.insert(0, INLINE_VALUE_TAG);
            self.changes_by_sled_key.entry(head_key).or_default().new_value = Some(value);
            return;
        }
        let mut chunk_count = 0;
        for chunk in value.chunks(VALUE_CHUNK_BYTES) {
            let piece_key = encode_key_for_value_chunk(tree, key, chunk_count);
            self.changes_by_sled_key.entry(piece_key).or_default().new_value = Some(chunk.to_vec());
            chunk_count += 1;
        }
        let header =
            ChunkedValueHeader { chunk_count, value_len: value.len() as u64, checksum: xxh3_128(&value) };
        self.changes_by_sled_key.entry(head_key).or_default().new_value = Some(header.encode());
    }
}

impl SledEntryChange {
    /// Returns the combined size in bytes of `key` and its new value, or 0 if this change deletes the key.
    pub(super) fn entry_bytes_after_change(&self, key: &[u8]) -> u64 {
        self.new_value.as_ref().map_or(0, |value| entry_size_bytes(key, value.len()))
    }
}

/// Returns the size of a sled entry's key and value, in bytes.
pub(super) fn entry_size_bytes(key: &[u8], value_bytes: usize) -> u64 {
    (key.len() + value_bytes) as u64
}

impl ChunkedValueHeader {
    fn encode(&self) -> Vec<u8> {
        let mut head = vec![CHUNKED_VALUE_TAG];
        head.extend_from_slice(&self.chunk_count.to_be_bytes());
        head.extend_from_slice(&self.value_len.to_be_bytes());
        head.extend_from_slice(&self.checksum.to_be_bytes());
        head
    }

    /// Decodes the header of a large value that is split into chunks. `head` is the content of the value's
    /// main sled entry. Returns `None` for a small value, which is stored inline and has no header.
    fn decode(tree: Tree, head: &[u8]) -> Result<Option<Self>, StoreError> {
        let unknown = || corruption_error(tree, "unknown entry format");
        match head.split_first() {
            Some((&INLINE_VALUE_TAG, _)) => Ok(None),
            Some((&CHUNKED_VALUE_TAG, rest)) => {
                let (count, rest) = rest.split_first_chunk().ok_or_else(unknown)?;
                let (bytes, rest) = rest.split_first_chunk().ok_or_else(unknown)?;
                let hash = rest.try_into().map_err(|_| unknown())?;
                Ok(Some(Self {
                    chunk_count: u32::from_be_bytes(*count),
                    value_len: u64::from_be_bytes(*bytes),
                    checksum: u128::from_be_bytes(hash),
                }))
            }
            _ => Err(unknown()),
        }
    }

    fn chunk_len(&self, chunk_index: u32) -> usize {
        let before = u64::from(chunk_index) * VALUE_CHUNK_BYTES as u64;
        self.value_len.saturating_sub(before).min(VALUE_CHUNK_BYTES as u64) as usize
    }
}

/// Returns the complete value of `key`. `head` is the key's main sled entry, which contains either the whole
/// value or a header that describes the value's chunks. Returns `None` if the chunks do not match the
/// header's length and checksum.
fn read_inline_or_chunked_value(
    database: &SledDatabase,
    tree: Tree,
    key: &[u8],
    head: &[u8],
) -> Result<Option<Vec<u8>>, StoreError> {
    let Some(header) = ChunkedValueHeader::decode(tree, head)? else {
        return Ok(Some(head.get(1..).unwrap_or_default().to_vec()));
    };
    let mut value = Vec::new();
    for found in database.range(
        encode_key_for_value_chunk(tree, key, 0),
        encode_key_for_value_chunk(tree, key, header.chunk_count),
    ) {
        value.extend_from_slice(&found?.1);
    }
    let matches_header = value.len() as u64 == header.value_len && xxh3_128(&value) == header.checksum;
    Ok(matches_header.then_some(value))
}

fn encode_sled_key(tree: Tree, key: &[u8]) -> Vec<u8> {
    [&[tree as u8], key].concat()
}

fn encode_key_for_value_chunk(tree: Tree, key: &[u8], chunk_index: u32) -> Vec<u8> {
    let length = u32::try_from(key.len()).unwrap_or(u32::MAX);
    [&[tree as u8 | VALUE_CHUNK_KEY_PREFIX_BIT], &length.to_be_bytes()[..], key, &chunk_index.to_be_bytes()]
        .concat()
}

fn corruption_error(tree: Tree, detail: &str) -> StoreError {
    StoreError::Corrupt { place: format!("the tree {tree:?}"), detail: detail.to_owned() }
}

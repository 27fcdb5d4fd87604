//! Reads a database of data formats 1 to 8, which stored each key as its own sled entry.
//!
//! | sled key | sled value |
//! |---|---|
//! | 0 | number of the last batch (u64) |
//! | tree, key | 0, value |
//! | tree, key | 1, chunk count (u32), length (u64), XXH3-128 of the value |
//! | tree + 0x80, key length (u32), key, chunk index (u32) | the chunk |

use std::path::Path;

use xxhash_rust::xxh3::xxh3_128;

use super::super::batch_file;
use super::super::database::{SledDatabase, corruption};

use super::super::segments::StoredValue;
use crate::store::files::read_if_present;
use crate::store::{Batch, StoreError, Tree};

const LAST_BATCH_NUMBER_KEY: [u8; 1] = [0];
const INLINE_VALUE_TAG: u8 = 0;
const CHUNKED_VALUE_TAG: u8 = 1;
const CHUNK_KEY_BIT: u8 = 0x80;

/// Contains the number of a synced batch, which reveals that sled has dropped a corrupt end of its file.
pub(super) const SYNCED_FILE: &str = "SYNCED";
/// The files that kept a large batch atomic, each with the size of the numbered steps in which it was applied.
pub(super) const JOURNALS: [(&str, usize); 2] = [("BATCH", 1 << 20), ("BATCH-5", 64 << 10)];

pub(super) struct LegacyDatabase {
    database: SledDatabase,
    last_batch_number: u64,
}

impl LegacyDatabase {
    pub(super) fn open(directory: &Path, name: &str, cache_bytes: u64) -> Result<Self, StoreError> {
        let database = SledDatabase::open(&directory.join(name), cache_bytes)?;
        let number = database.get(&LAST_BATCH_NUMBER_KEY)?.unwrap_or_default();
        let last_batch_number = number.first_chunk().copied().map_or(0, u64::from_be_bytes);
        if let Some(text) = read_if_present(&directory.join(SYNCED_FILE))?
            && !String::from_utf8_lossy(&text)
                .trim()
                .parse()
                .is_ok_and(|synced: u64| synced <= last_batch_number)
        {
            return Err(corruption(format!(
                "it ends at batch {last_batch_number}, before the one in {SYNCED_FILE}"
            )));
        }
        Ok(Self { database, last_batch_number })
    }

    /// Passes the entries of `tree` to `visit` in key order, beginning with the key `from`.
    pub(super) fn for_each_entry(
        &self,
        tree: Tree,
        from: &[u8],
        mut visit: impl FnMut(&[u8], StoredValue) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        for entry in self.database.entries_from(&[&[tree as u8], from].concat()) {
            let (sled_key, head) = entry?;
            let Some(key) = sled_key.strip_prefix(&[tree as u8]) else { break };
            let value = match &*head {
                [INLINE_VALUE_TAG, value @ ..] => StoredValue::Intact(value.to_vec()),
                [CHUNKED_VALUE_TAG, header @ ..] => self.read_chunks(tree, key, header)?,
                _ => StoredValue::Lost,
            };
            visit(key, value)?;
        }
        Ok(())
    }

    fn read_chunks(&self, tree: Tree, key: &[u8], header: &[u8]) -> Result<StoredValue, StoreError> {
        let prefix = [&[tree as u8 | CHUNK_KEY_BIT], &(key.len() as u32).to_be_bytes()[..], key].concat();
        let mut value = Vec::new();
        for index in 0..header.first_chunk().copied().map_or(0, u32::from_be_bytes) {
            let Some(chunk) = self.database.get(&[&prefix[..], &index.to_be_bytes()].concat())? else {
                break;
            };
            value.extend_from_slice(&chunk);
        }
        let is_intact = header.ends_with(&xxh3_128(&value).to_be_bytes());
        Ok(if is_intact { StoredValue::Intact(value) } else { StoredValue::Lost })
    }

    /// Returns the rest of a large batch that a crash has interrupted.
    pub(super) fn unapplied_changes(&self, directory: &Path) -> Result<Batch, StoreError> {
        let mut unapplied = Batch::default();
        for (name, step_bytes) in JOURNALS {
            let file = read_if_present(&directory.join(name))?.unwrap_or_default();
            let Some((previous_number, batch)) = batch_file::decode(&file) else { continue };
            // If the crash also lost the preceding batch, this one is discarded.
            let Some(applied_steps) = self.last_batch_number.checked_sub(u64::from_be_bytes(previous_number))
            else {
                continue;
            };
            let mut step = 0;
            let mut bytes = 0;
            unapplied.changes.extend(batch.changes.into_iter().skip_while(|(_, key, value)| {
                if bytes >= step_bytes {
                    step += 1;
                    bytes = 0;
                }
                bytes += key.len() + value.as_ref().map_or(0, Vec::len);
                step < applied_steps
            }));
        }
        Ok(unapplied)
    }
}

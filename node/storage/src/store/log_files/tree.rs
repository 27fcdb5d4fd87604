//! The log as one of the store's trees: by encoded keys.

use super::LogFiles;
use crate::store::keys::{BlockKey, StoreKey};
use crate::store::{Batch, Entry, StoreError};

impl LogFiles {
    /// As [`crate::store::Store::get`].
    pub(in crate::store) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.block(BlockKey::decode(key)?.0)
    }

    /// As [`crate::store::Store::scan`].
    pub(in crate::store) fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        items_max: usize,
    ) -> Result<Vec<Entry>, StoreError> {
        let mut entries = Vec::new();
        for number in self.numbers(bound(from), bound(to), items_max) {
            // One that has gone since the look is left out.
            entries.extend(self.block(number)?.map(|block| (BlockKey(number).encode(), block)));
        }
        Ok(entries)
    }

    /// As [`crate::store::Store::last_before`].
    pub(in crate::store) fn last_before(&self, to: &[u8]) -> Result<Option<Entry>, StoreError> {
        while let Some(number) = self.last_number_before(bound(to)) {
            if let Some(block) = self.block(number)? {
                return Ok(Some((BlockKey(number).encode(), block)));
            }
        }
        Ok(None)
    }

    /// As [`crate::store::Store::apply`]; a power loss may keep the first changes of the batch alone.
    pub(in crate::store) fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        let number = |(_, key, block): (_, Vec<u8>, _)| Ok((BlockKey::decode(&key)?.0, block));
        let changes: Vec<_> = batch.changes.into_iter().map(number).collect::<Result<_, StoreError>>()?;
        self.write(&changes)
    }
}

/// The first number whose key is not below these bytes, which may be no key.
fn bound(bytes: &[u8]) -> u128 {
    let (number, rest) = bytes.split_at(bytes.len().min(BlockKey::BYTES));
    let mut padded = [0; BlockKey::BYTES];
    padded[..number.len()].copy_from_slice(number);
    u128::from(u64::from_be_bytes(padded)) + u128::from(!rest.is_empty())
}

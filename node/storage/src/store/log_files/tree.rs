//! Exposes the log files as a store tree, whose keys are encoded block numbers.

use super::LogFiles;
use crate::store::keys::{LogBlockKey, StoreKey};
use crate::store::{Batch, KeyValuePair, StoreError};

impl LogFiles {
    /// Returns the log block that is stored under `key`, or `None` if there is none. See
    /// [`crate::store::Store::get`].
    pub(in crate::store) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.read_block(LogBlockKey::decode(key)?.0)
    }

    /// Returns up to `items_max` log blocks with `from <= key < to`, in ascending order. See
    /// [`crate::store::Store::scan`].
    pub(in crate::store) fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        items_max: usize,
    ) -> Result<Vec<KeyValuePair>, StoreError> {
        let mut entries = Vec::new();
        for number in self.block_numbers_in_range(
            first_block_number_at_or_after(from),
            first_block_number_at_or_after(to),
            items_max,
        ) {
            // A block that was removed since the numbers were listed is skipped.
            entries.extend(self.read_block(number)?.map(|block| (LogBlockKey(number).encode(), block)));
        }
        Ok(entries)
    }

    /// Returns the last log block with `key < to`. See [`crate::store::Store::last_before`].
    pub(in crate::store) fn read_last_block_before_key(
        &self,
        to: &[u8],
    ) -> Result<Option<KeyValuePair>, StoreError> {
        while let Some(number) = self.highest_block_number_below(first_block_number_at_or_after(to)) {
            if let Some(block) = self.read_block(number)? {
                return Ok(Some((LogBlockKey(number).encode(), block)));
            }
        }
        Ok(None)
    }

    /// Writes and removes the log blocks in `batch`. Unlike [`crate::store::Store::apply`] on other trees,
    /// this is not atomic: after a power loss, only the batch's first changes may remain.
    pub(in crate::store) fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        let number = |(_, key, block): (_, Vec<u8>, _)| Ok((LogBlockKey::decode(&key)?.0, block));
        let changes: Vec<_> = batch.changes.into_iter().map(number).collect::<Result<_, StoreError>>()?;
        self.append_block_changes(&changes)
    }
}

/// Converts an arbitrary range bound, `bytes`, into the lowest block number whose encoded key is greater than
/// or equal to it. The result is a `u128` because it can exceed `u64::MAX`.
fn first_block_number_at_or_after(bytes: &[u8]) -> u128 {
    let (number, rest) = bytes.split_at(bytes.len().min(LogBlockKey::ENCODED_BYTES));
    let mut padded = [0; LogBlockKey::ENCODED_BYTES];
    padded[..number.len()].copy_from_slice(number);
    u128::from(u64::from_be_bytes(padded)) + u128::from(!rest.is_empty())
}

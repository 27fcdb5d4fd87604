//! Scans the log on disk at startup, to find its intact blocks.

use std::collections::BTreeMap;

use crate::engine::disk::salvage;
use crate::engine::log::decode_block;
use crate::engine::log::local_record_index::LocalRecords;
use crate::store::keys::{LogBlockKey, StoreKey};
use crate::store::{Batch, Store, StoreError, Tree};

/// The number of log blocks to read from the store at a time.
const LOG_BLOCKS_PER_STORE_READ: usize = 32;

/// A summary of the log that was found on disk at startup.
pub(super) struct StoredLogSummary {
    /// The size of each readable block in bytes, by block number.
    pub(super) block_sizes: BTreeMap<u64, u64>,
    /// The number to assign to the next block of the replication log.
    pub(super) next_block_number: u64,
    /// The highest timestamp in any block header.
    pub(super) highest_timestamp: u64,
    pub(super) local_records: LocalRecords,
}

impl StoredLogSummary {
    /// Reads every log block from the store, and deletes the corrupt ones.
    ///
    /// A last block that a crash left partly written is safe to delete, because none of its writes was
    /// acknowledged as synced. Peers resend the entries of any other corrupt block.
    pub(super) fn scan_and_delete_corrupt_blocks(store: &dyn Store) -> Result<Self, StoreError> {
        let mut log = Self {
            block_sizes: BTreeMap::new(),
            next_block_number: 1,
            highest_timestamp: 0,
            local_records: LocalRecords::default(),
        };
        let mut removals = Batch::default();
        loop {
            let range = LogBlockKey::range(log.next_block_number, u64::MAX);
            let range = (&*range.from, &*range.to);
            let page = salvage::scan_tolerating_corruption(
                store,
                Tree::Log,
                range,
                LogBlockKey::ENCODED_BYTES,
                LOG_BLOCKS_PER_STORE_READ,
            )?;
            let is_last = page.len() < LOG_BLOCKS_PER_STORE_READ;
            for (store_key, bytes) in page {
                let LogBlockKey(number) = LogBlockKey::decode(&store_key)?;
                let size = bytes.as_ref().map_or(0, Vec::len) as u64;
                let unreadable = || StoreError::Corrupt {
                    place: format!("log block {number}"),
                    detail: "unreadable".into(),
                };
                match bytes.ok_or_else(unreadable).and_then(|bytes| decode_block(number, bytes)) {
                    Ok(block) => {
                        log.highest_timestamp = log.highest_timestamp.max(block.highest_timestamp);
                        log.block_sizes.insert(number, size);
                        log.local_records.replay(&block);
                    }
                    Err(error) => {
                        sojourn_base::warn!(
                            %error,
                            "dropped an unreadable log block; relying on peers for its entries"
                        );
                        removals.remove(Tree::Log, store_key);
                    }
                }
                // Advance past corrupt blocks too, so that the scan makes progress and this run does not
                // reuse their numbers.
                log.next_block_number = number + 1;
            }
            if is_last {
                break;
            }
        }
        if !removals.changes.is_empty() {
            store.apply(removals)?;
        }
        // The numbers of lost blocks must not be reused.
        let required = store.required_log_blocks();
        log.next_block_number = log.next_block_number.max(required.start).max(required.end);
        Ok(log)
    }
}

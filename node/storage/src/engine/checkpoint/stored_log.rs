//! Finds out which log blocks the disk holds after a restart.

use std::collections::BTreeMap;

use crate::engine::disk::salvage;
use crate::engine::log::decode_block;
use crate::store::keys::{BlockKey, StoreKey};
use crate::store::{Batch, Store, StoreError, Tree};

/// Blocks that are read at once.
const PAGE_BLOCKS: usize = 32;

/// The log as the disk holds it.
pub(super) struct StoredLog {
    /// Readable blocks with their size.
    pub(super) blocks: BTreeMap<u64, u64>,
    /// The number of the next block.
    pub(super) next: u64,
    /// The highest timestamp that the blocks name.
    pub(super) hlc: u64,
}

impl StoredLog {
    /// Reads every block, and drops those that are damaged. If the last one is torn, none of its
    /// writes was acknowledged as synced. The entries of any other are sent again by peers.
    pub(super) fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let mut log = Self { blocks: BTreeMap::new(), next: 1, hlc: 0 };
        let mut broken = Batch::default();
        loop {
            let range = BlockKey::range(log.next, u64::MAX);
            let range = (&*range.from, &*range.to);
            let page = salvage::scan(store, Tree::Log, range, BlockKey::BYTES, PAGE_BLOCKS)?;
            let is_last = page.len() < PAGE_BLOCKS;
            for (place, bytes) in page {
                let BlockKey(number) = BlockKey::decode(&place)?;
                let size = bytes.as_ref().map_or(0, Vec::len) as u64;
                let unreadable = || StoreError::Corrupt {
                    place: format!("log block {number}"),
                    detail: "unreadable".into(),
                };
                match bytes.ok_or_else(unreadable).and_then(|bytes| decode_block(number, bytes)) {
                    Ok(block) => {
                        log.hlc = log.hlc.max(block.hlc);
                        log.blocks.insert(number, size);
                    }
                    Err(error) => {
                        sojourn_base::warn!(
                            %error,
                            "dropped an unreadable log block; relying on peers for its entries"
                        );
                        broken.remove(Tree::Log, place);
                    }
                }
                log.next = number + 1;
            }
            if is_last {
                break;
            }
        }
        if !broken.changes.is_empty() {
            store.apply(broken)?;
        }
        Ok(log)
    }
}

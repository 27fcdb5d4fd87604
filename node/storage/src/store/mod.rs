//! Makes sessions last: atomic batches over named trees behind one trait.

mod config;
mod error;
mod files;
mod format;
pub mod keys;
mod log_files;
mod sealed;
mod sim_store;
mod sled_store;

#[cfg(test)]
mod contract;

pub use config::StoreConfig;
pub use error::StoreError;
pub use format::claim_format;
pub use sealed::{DiskKeys, SealedStore};
pub use sim_store::{Crash, SimDisk, SimStore};
pub use sled_store::{Progress, SledStore, StoreUsage, should_compact};

/// A named tree: an ordered map from bytes to bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Tree {
    /// Identity of the disk, incarnation, versions. Never sealed.
    Meta = 1,
    /// Blocks of the replication log, by [`keys::BlockKey`]. It lies apart from the other trees: a batch names the
    /// log alone or not at all.
    Log = 2,
    /// Session records, by partition and key.
    Records = 3,
    /// Version vectors, digests and checkpoint position, by partition.
    Partitions = 4,
    /// Raft's log, vote and state machine.
    Raft = 5,
    /// What has changed in large records since [`Self::Records`] took them whole, by partition and key.
    Deltas = 6,
}

impl Tree {
    pub(super) const ALL: [Self; 6] =
        [Self::Meta, Self::Log, Self::Records, Self::Partitions, Self::Raft, Self::Deltas];
}

/// One change; a `None` removes the key.
pub type Change = (Tree, Vec<u8>, Option<Vec<u8>>);

/// Changes that are applied together or not at all.
#[derive(Debug, Default, Clone)]
pub struct Batch {
    /// In order.
    pub changes: Vec<Change>,
}

impl Batch {
    /// Adds a write.
    pub fn put(&mut self, tree: Tree, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.changes.push((tree, key.into(), Some(value.into())));
    }

    /// Adds a removal.
    pub fn remove(&mut self, tree: Tree, key: impl Into<Vec<u8>>) {
        self.changes.push((tree, key.into(), None));
    }

    /// Whether it is a batch of the log.
    ///
    /// # Errors
    /// It names the log and another tree.
    fn is_of_log(&self) -> Result<bool, StoreError> {
        let of_log = self.changes.iter().filter(|(tree, ..)| *tree == Tree::Log).count();
        if of_log > 0 && of_log < self.changes.len() {
            let detail = "a batch writes to both the log and another tree".to_owned();
            return Err(StoreError::Unusable { detail });
        }
        Ok(of_log > 0)
    }
}

/// One entry of a scan.
pub type Entry = (Vec<u8>, Vec<u8>);

/// A node's disk. Calls may wait for it: not for the hot path of a request.
///
/// After `apply` returns, reads see the batch; after a later `sync` returns, no
/// crash loses it. A crash before may lose whole batches, the newest first,
/// never a part of one.
///
/// The log has a `sync_log` of its own. A crash before it may lose the newest changes of
/// the log, whatever it leaves of other trees.
///
/// Within a batch the last change of a key wins. A scan sees each batch at each
/// key whole, but may see one applied meanwhile at its later keys only.
///
/// A failed write or sync leaves the disk in an unknown state (after a failed
/// sync, a later one proves nothing), so everything but reading may fail from
/// then on until the store is opened again. The caller should stop.
pub trait Store: Send + Sync + 'static {
    /// The value at a key.
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Applies a batch atomically.
    fn apply(&self, batch: Batch) -> Result<(), StoreError>;

    /// At most `items_max` entries with `from <= key < to`, ascending.
    fn scan(&self, tree: Tree, from: &[u8], to: &[u8], items_max: usize) -> Result<Vec<Entry>, StoreError>;

    /// The last entry with `key < to`.
    fn last_before(&self, tree: Tree, to: &[u8]) -> Result<Option<Entry>, StoreError>;

    /// Makes everything applied so far survive a power loss, except for the log.
    fn sync(&self) -> Result<(), StoreError>;

    /// Makes everything applied so far to the log survive a power loss.
    fn sync_log(&self) -> Result<(), StoreError>;

    /// Bytes taken on disk.
    fn disk_bytes(&self) -> Result<u64, StoreError>;

    /// Bytes that the disk still takes; `None` if it cannot fill up.
    fn free_bytes(&self) -> Result<Option<u64>, StoreError> {
        Ok(None)
    }

    /// How often it has given disk space back since it was opened, where it does so by itself.
    fn compactions(&self) -> u64 {
        0
    }
}

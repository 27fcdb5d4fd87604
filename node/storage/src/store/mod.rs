//! Persistent storage: the `Store` trait, which applies atomic batches to named trees, and its
//! implementations.

mod config;
pub(crate) mod encryption;
mod error;
pub(crate) mod faulty_disk;
mod files;
pub(crate) mod format;
pub(crate) mod incremental;
pub mod keys;
mod log_files;
pub(crate) mod revoked_certificates;
mod sim_store;
pub(crate) mod sled_store;
pub(crate) mod space;

#[cfg(test)]
mod contract;

use sojourn_base::env::SharedRng;

pub use config::StoreConfig;
pub(crate) use encryption::ENCRYPTION_OVERHEAD_BYTES;
pub use encryption::{DiskKeys, EncryptedStore};
pub use error::StoreError;
pub use format::check_and_upgrade_format_version;
pub(crate) use incremental::{BatchParts, PurgeProgress};
pub use sim_store::{Crash, SimDisk, SimStore};
pub use sled_store::{MaintenanceProgress, SledStore, StoreUsage, should_compact};

#[doc(hidden)]
pub use crate::compat::store::*;

/// Identifies one of the store's trees. Each tree is an ordered map from byte keys to byte values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Tree {
    /// The node's identity, restart counter (incarnation), data format version and encryption metadata. This
    /// tree is never encrypted.
    Meta = 1,
    /// The replication log, as blocks of entries that are keyed by [`keys::LogBlockKey`]. The log is stored
    /// separately, so a batch cannot change both the log and another tree.
    Log = 2,
    /// Session records, keyed by partition and session key.
    Records = 3,
    /// Each partition's metadata as of the last checkpoint, such as its version vector and its digest (a hash
    /// of all its records).
    Partitions = 4,
    /// Raft's log, vote and state machine.
    Raft = 5,
    /// Incremental updates for large records. Each value contains the fields that changed since the whole
    /// record was last written to [`Self::Records`], under the same key.
    Deltas = 6,
}

impl Tree {
    pub(super) const ALL_TREES: [Self; 6] =
        [Self::Meta, Self::Log, Self::Records, Self::Partitions, Self::Raft, Self::Deltas];
}

/// One change in a batch, as `(tree, key, value)`. A value of `None` removes the key.
pub type Change = (Tree, Vec<u8>, Option<Vec<u8>>);

/// A list of changes that are applied atomically.
#[derive(Debug, Default, Clone)]
pub struct Batch {
    /// The changes, in the order in which they are applied.
    pub changes: Vec<Change>,
}

impl Batch {
    /// Adds a change that sets `key` in `tree` to `value`.
    pub fn put(&mut self, tree: Tree, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.changes.push((tree, key.into(), Some(value.into())));
    }

    /// Adds a change that removes `key` from `tree`.
    pub fn remove(&mut self, tree: Tree, key: impl Into<Vec<u8>>) {
        self.changes.push((tree, key.into(), None));
    }

    /// Returns whether this batch changes the replication log, which is stored separately from the other
    /// trees.
    ///
    /// # Errors
    /// Fails if the batch changes both the log and another tree.
    fn is_log_batch(&self) -> Result<bool, StoreError> {
        let log_changes = self.changes.iter().filter(|(tree, ..)| *tree == Tree::Log).count();
        if log_changes > 0 && log_changes < self.changes.len() {
            let detail = "a batch writes to both the log and another tree".to_owned();
            return Err(StoreError::Unusable { detail });
        }
        Ok(log_changes > 0)
    }
}

/// Sets or removes one key of [`Tree::Meta`], and syncs the store.
pub(crate) fn save_metadata(store: &dyn Store, key: &[u8], value: Option<Vec<u8>>) -> Result<(), StoreError> {
    store.apply(Batch { changes: vec![(Tree::Meta, key.to_vec(), value)] })?;
    store.sync()
}

/// A key and its value, as returned by a scan.
pub type KeyValuePair = (Vec<u8>, Vec<u8>);

/// A node's persistent key-value storage. Methods may block on disk I/O, so keep them off a request's hot
/// path.
///
/// Once `apply` returns, reads see the batch. Once a later `sync` returns, the batch survives a crash. A
/// crash before that sync may lose the newest batches, but never only part of a batch.
///
/// The replication log is synced separately, with `sync_log`. A crash before that sync may lose the newest
/// log changes, independently of the other trees.
///
/// Within a batch, the last change to a key wins. A scan is not a snapshot: each value is complete, but a
/// scan that runs concurrently with a batch may see only some of its changes.
///
/// A failed write or sync leaves the disk in an unknown state, even if a later sync succeeds. Every operation
/// except reads may then fail until the store is reopened, and the caller should stop writing.
pub trait Store: Send + Sync + 'static {
    /// Returns the value of `key` in `tree`, or `None` if the key does not exist.
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Applies a batch atomically.
    fn apply(&self, batch: Batch) -> Result<(), StoreError>;

    /// Applies a batch like [`Self::apply`]. A store that needs several steps for it calls `on_progress` after
    /// each one, with the number of changes written so far. `on_progress` must not use the store.
    fn apply_with_progress(&self, batch: Batch, _on_progress: &dyn Fn(usize)) -> Result<(), StoreError> {
        self.apply(batch)
    }

    /// Unstable. Applies a batch that is too large to be in memory as a whole. A crash keeps all parts or none. Calls
    /// `on_readable` once per part, when reads see that part. Neither argument may write to the store.
    #[doc(hidden)]
    fn apply_in_parts(&self, parts: BatchParts<'_>, on_readable: &mut dyn FnMut()) -> Result<(), StoreError> {
        let parts: Vec<Batch> = parts.collect::<Result<_, _>>()?;
        let part_count = parts.len();
        self.apply(Batch { changes: parts.into_iter().flat_map(|part| part.changes).collect() })?;
        (0..part_count).for_each(|_| on_readable());
        Ok(())
    }

    /// Returns up to `items_max` entries with `from <= key < to`, in ascending key order.
    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        to: &[u8],
        items_max: usize,
    ) -> Result<Vec<KeyValuePair>, StoreError>;

    /// Returns the last entry with `key < to`.
    fn last_before(&self, tree: Tree, to: &[u8]) -> Result<Option<KeyValuePair>, StoreError>;

    /// Makes all applied batches durable, except those that change the replication log. Use `sync_log` for
    /// those.
    fn sync(&self) -> Result<(), StoreError>;

    /// Makes all applied batches that change the replication log durable.
    fn sync_log(&self) -> Result<(), StoreError>;

    /// Returns the disk space that the store uses, in bytes.
    fn disk_bytes(&self) -> Result<u64, StoreError>;

    /// Returns the free disk space in bytes, or `None` if the store has no space limit.
    fn free_bytes(&self) -> Result<Option<u64>, StoreError> {
        Ok(None)
    }

    /// Unstable. Returns how full the disk is, or `None` if the store has no space limit or is too busy to measure it.
    #[doc(hidden)]
    fn space(&self) -> Result<Option<space::DiskSpace>, StoreError> {
        Ok(None)
    }

    /// Returns the number of compactions since the store was opened. This is 0 for stores that do not
    /// compact.
    fn compactions(&self) -> u64 {
        0
    }

    /// Unstable. Returns the error after which the store has stopped writing, also if its own maintenance caused it.
    /// Does not block.
    #[doc(hidden)]
    fn check_health(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Unstable. Returns the log blocks that were synced and not released, if the store keeps track of them.
    #[doc(hidden)]
    fn required_log_blocks(&self) -> std::ops::Range<u64> {
        0..0
    }

    /// Unstable. Records that recovery no longer needs the log before `block`.
    #[doc(hidden)]
    fn release_log_blocks_before(&self, _block: u64) -> Result<(), StoreError> {
        Ok(())
    }

    /// Unstable. Erases the removed and replaced log blocks from the disk, if the store keeps any.
    #[doc(hidden)]
    fn purge_log(&self) -> Result<(), StoreError> {
        self.sync_log()
    }

    /// Unstable. Syncs the store, and returns a position for [`Self::purge_before`]. It stays valid after a restart.
    #[doc(hidden)]
    fn purge_position(&self) -> Result<u64, StoreError> {
        self.sync().map(|()| 0)
    }

    /// Unstable. Performs one step of erasing the values that were overwritten or removed before `position`, in all trees
    /// except the log. Repeat it with the same position while it reports [`PurgeProgress::Working`].
    #[doc(hidden)]
    fn purge_before(&self, _position: u64) -> Result<PurgeProgress, StoreError> {
        Ok(PurgeProgress::Finished)
    }

    /// Unstable. Returns the number of corrupt databases that repairs have set aside, and nobody has deleted.
    #[doc(hidden)]
    fn corrupt_database_count(&self) -> Result<u64, StoreError> {
        Ok(0)
    }

    /// Unstable. Durably switches an encrypted store to `keys`. Calls must not overlap.
    #[doc(hidden)]
    fn rotate_keys(&self, _keys: &encryption::StoreKeys, _rng: &SharedRng) -> Result<(), StoreError> {
        Ok(())
    }
}

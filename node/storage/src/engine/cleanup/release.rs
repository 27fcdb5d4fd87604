//! Releases partitions that have moved to other nodes, by deleting their records, log entries and metadata
//! from memory and disk.
//!
//! Replication ([`crate::replication::core`]) releases a partition once every replica has reported that it
//! has all of this node's writes, and a record-by-record comparison has confirmed that. A later layout may
//! assign the partition to this node again at any time, even before the deletion finishes. That is safe for
//! these reasons:
//!
//! - **Version vectors.** In memory, the vector and the records are dropped together under the partition's
//!   lock. On disk, a release marker replaces the vector before the first record is deleted, and a batch
//!   survives a crash only if all earlier batches do. So the vector never includes a write that is missing. A
//!   node that gets the partition back starts like a new replica, and serves nothing until it has caught up
//!   with a majority.
//! - **Dots.** The last sequence number that this node assigned since startup stays in memory, so no number
//!   is reused. The node's own writes come back from peers like any other writes. After a restart, the node
//!   writes under a new origin.
//! - **Causal tokens.** A token from this node covers only writes that all replicas have, so any replica can
//!   serve it. If the partition comes back, a request with that token waits here until the entries arrive.
//! - **The log.** The log is replayed at startup. While the marker is on disk, replay skips the partition's
//!   entries in blocks that predate the release. The marker is deleted only after those entries are deleted
//!   from their blocks.
//! - **Incoming entries and states** are not accepted until the deletion finishes. Otherwise, an old record
//!   on disk could be mistaken for a new one that was evicted from memory. Gossip delivers them again later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Key, Partition};

use crate::engine::Engine;
use crate::engine::disk::salvage;
use crate::engine::error::EngineError;
use crate::engine::partition::idempotency::Window;
use crate::engine::partition::metadata;
use crate::engine::population::Counts;
use crate::engine::shared::{Cell, Shared};
use crate::store::keys::{PartitionKey, RecordKey, StoreKey};
use crate::store::{Batch, StoreError, Tree};

/// The maximum number of records that one batch deletes.
const PAGE_ITEMS: usize = 256;

/// The pause between two deletion batches, which leaves the disk time for other work.
const PAUSE: Duration = Duration::from_millis(5);

impl Engine {
    /// Returns whether this node stores any data for `partition`. A released partition counts as empty.
    #[must_use]
    pub fn is_kept(&self, partition: Partition) -> bool {
        self.shared.cell(partition).is_some_and(|cell| cell.state.lock().is_kept())
    }

    /// Estimates the total size of a partition's records in bytes. Returns `None` if too few records are
    /// cached for an estimate.
    #[must_use]
    pub fn record_bytes(&self, partition: Partition) -> Option<u64> {
        self.shared.cell(partition)?.state.lock().record_bytes()
    }

    /// Drops the given partitions from memory immediately, and deletes their data from disk in the
    /// background.
    pub fn release(&self, partitions: Vec<Partition>) {
        let shared = &self.shared;
        for partition in &partitions {
            let Some(cell) = shared.cell(*partition) else { continue };
            shared.with(cell, |state| {
                // The partition's entries are appended under this same lock, so they are all in blocks before
                // `before_block`.
                let before_block = shared.log.cut();
                state.release(shared.origin(), before_block, shared.idempotency_window());
            });
            shared.population.lock().counted(*partition, Counts::new());
            shared.ended_cache.forget_partition(*partition, shared.config.partition_count);
            cell.advanced.notify_waiters();
        }
        shared.jumped();
        sojourn_base::info!(
            partitions = partitions.len(),
            "released partitions that have moved to other nodes"
        );
        shared.spawn("engine released partitions", clear(Arc::clone(shared), partitions));
    }
}

/// Deletes the data of released partitions from disk and logs the result. After a failure, the deletion
/// resumes at the next startup.
pub(in crate::engine) async fn clear(shared: Arc<Shared>, partitions: Vec<Partition>) {
    match shared.clear(&partitions).await {
        Ok(()) => {
            sojourn_base::info!(
                partitions = partitions.len(),
                "deleted the data of released partitions from disk"
            )
        }
        Err(error) => {
            sojourn_base::warn!(%error, "cannot delete the data of released partitions from disk yet")
        }
    }
}

impl Shared {
    fn idempotency_window(&self) -> Window {
        Window::new(self.config.idempotency_items_max, self.config.idempotency_window_ms)
    }

    /// Returns the released partitions that still have data on disk.
    pub(in crate::engine) fn uncleared(&self) -> Vec<Partition> {
        let cells = (0..).map(Partition).zip(&self.cells);
        let is_left = |(_, cell): &(Partition, &Cell)| cell.state.lock().leftovers().is_some();
        cells.filter(is_left).map(|(partition, _)| partition).collect()
    }

    async fn clear(self: &Arc<Self>, partitions: &[Partition]) -> Result<(), EngineError> {
        let mut before_block: BTreeMap<Partition, u64> = BTreeMap::new();
        let mut blocks: BTreeSet<u64> = BTreeSet::new();
        for partition in partitions {
            let Some(cell) = self.cell(*partition) else { continue };
            let state = cell.state.lock();
            let Some(leftovers) = state.leftovers() else { continue };
            before_block.insert(*partition, leftovers.before_block);
            blocks.extend(&leftovers.blocks);
        }
        // Write the markers first. After a crash, the node must not load a version vector whose records are
        // partly deleted.
        self.write_markers(&before_block).await?;
        for partition in before_block.keys() {
            while self.remove_some_records(*partition).await? {
                tokio::time::sleep(PAUSE).await;
            }
        }
        // The blocks are rewritten in the store, so wait until the log writer has put them there.
        if let Some(last) = blocks.last() {
            self.log.written(*last).await?;
        }
        let before_block = Arc::new(before_block);
        for number in blocks {
            self.remove_entries(number, Arc::clone(&before_block)).await?;
            tokio::time::sleep(PAUSE).await;
        }
        // The markers and the log are stored separately, so sync the log first. If only the markers' deletion
        // survived a power loss, the next startup would replay the entries.
        self.on_disk(|shared| shared.store.sync_log()).await?;
        self.remove_markers(&before_block).await
    }

    /// Replaces each partition's metadata on disk with a release marker.
    async fn write_markers(
        self: &Arc<Self>,
        before_block: &BTreeMap<Partition, u64>,
    ) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        for (partition, before_block) in before_block {
            batch.put(Tree::Partitions, PartitionKey(*partition).encode(), metadata::released(*before_block));
        }
        // A checkpoint in progress would overwrite the markers. Later checkpoints skip these partitions.
        let _no_checkpoint = self.checkpoint_gate.lock().await;
        self.on_disk(move |shared| shared.store.apply(batch)).await
    }

    /// Deletes one batch of the partition's records from the store. Returns `false` if no records were left.
    async fn remove_some_records(self: &Arc<Self>, partition: Partition) -> Result<bool, EngineError> {
        let remove = move |shared: &Self| -> Result<bool, StoreError> {
            let range = RecordKey::range(partition, None);
            let range = (&*range.from, &*range.to);
            let found = salvage::scan(&*shared.store, Tree::Records, range, RecordKey::BYTES, PAGE_ITEMS)?;
            let mut batch = Batch::default();
            for (place, state) in &found {
                batch.remove(Tree::Records, place.clone());
                // Only a large record can have a delta. An unreadable record has an unknown size, so it may
                // have one too.
                if state.as_ref().is_none_or(|state| state.len() >= shared.config.base_bytes_min) {
                    batch.remove(Tree::Deltas, place.clone());
                }
            }
            if !found.is_empty() {
                shared.store.apply(batch)?;
            }
            Ok(!found.is_empty())
        };
        self.on_disk(remove).await
    }

    /// Rewrites log block `number` without the obsolete entries of the released partitions.
    async fn remove_entries(
        self: &Arc<Self>,
        number: u64,
        before_block: Arc<BTreeMap<Partition, u64>>,
    ) -> Result<(), EngineError> {
        // Checkpoints delete old blocks, which must not happen while a block is being rewritten.
        let _no_checkpoint = self.checkpoint_gate.lock().await;
        self.on_disk(move |shared| {
            let count = shared.config.partition_count;
            let is_left =
                |key: &Key| before_block.get(&key.partition(count)).is_some_and(|before| number < *before);
            match shared.log.thin_out(&*shared.store, number, |entry| !is_left(&entry.key)) {
                // The next startup discards a corrupt block entirely, so its entries cannot be replayed.
                Err(StoreError::Corrupt { .. }) => Ok(()),
                done => done,
            }
        })
        .await
    }

    async fn remove_markers(
        self: &Arc<Self>,
        before_block: &BTreeMap<Partition, u64>,
    ) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        for partition in before_block.keys() {
            batch.remove(Tree::Partitions, PartitionKey(*partition).encode());
        }
        self.on_disk(move |shared| shared.store.apply(batch).and_then(|()| shared.store.sync())).await?;
        for cell in before_block.keys().filter_map(|partition| self.cell(*partition)) {
            cell.state.lock().cleared();
            cell.advanced.notify_waiters();
        }
        Ok(())
    }
}

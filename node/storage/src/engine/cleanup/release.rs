//! Releases partitions that other nodes have taken over: removes their records, their log entries
//! and their metadata from this node's memory and disk.
//!
//! Replication decides when ([`crate::replication::core`]): once every replica has said that it
//! holds everything that this node holds, and a comparison record by record has confirmed it. A
//! later layout may give a partition back at any moment, even before the disk is cleared. Nothing
//! is lost then:
//!
//! - **Version vectors.** In memory the vector and the records are dropped together, under the
//!   partition's lock. On disk a marker replaces the vector before the first record is removed, and
//!   batches survive a crash in order: none without all those before it. So the vector never names
//!   a write that is not there. A node that gets the partition back begins like a new replica: it
//!   serves nothing until it holds what a majority holds.
//! - **Dots.** The last number that this node has given to a write since its start stays in memory,
//!   so no number is given twice. The writes themselves come back from peers, like those of any
//!   other node. After a restart this node writes under another origin.
//! - **Causal tokens.** A token that this node gave names only writes that all replicas hold, so
//!   any of them can serve it. If the partition comes back, the token waits here until its entries
//!   have arrived.
//! - **The log.** A start replays it. While the marker is on disk, a start ignores the partition's
//!   entries in blocks from before the release. The marker is removed only after these entries have
//!   been removed from their blocks.
//! - **Entries and states that arrive meanwhile** are not taken until the disk is cleared.
//!   Otherwise an old record on disk could pass for a new one that was evicted from memory. Gossip
//!   brings them again.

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

/// Records removed in one batch.
const PAGE_ITEMS: usize = 256;

/// The pause between two batches, which leaves the disk time for other work.
const PAUSE: Duration = Duration::from_millis(5);

impl Engine {
    /// Whether this node holds anything of a partition.
    #[must_use]
    pub fn is_kept(&self, partition: Partition) -> bool {
        self.shared.cell(partition).is_some_and(|cell| cell.state.lock().is_kept())
    }

    /// The approximate size of a partition's records, in bytes; none if too few are in memory to
    /// estimate it.
    #[must_use]
    pub fn record_bytes(&self, partition: Partition) -> Option<u64> {
        self.shared.cell(partition)?.state.lock().record_bytes()
    }

    /// Drops partitions from memory at once, and clears the disk of them in the background.
    pub fn release(&self, partitions: Vec<Partition>) {
        let shared = &self.shared;
        for partition in &partitions {
            let Some(cell) = shared.cell(*partition) else { continue };
            shared.with(cell, |state| {
                // Entries of the partition are logged under the same lock, so all of them are in
                // blocks before this number.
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

/// Clears the disk of released partitions. What is left after a failure is cleared after the next
/// start.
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

    /// The released partitions that are not yet cleared from the disk.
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
        self.write_markers(&before_block).await?;
        for partition in before_block.keys() {
            while self.remove_some_records(*partition).await? {
                tokio::time::sleep(PAUSE).await;
            }
        }
        if let Some(last) = blocks.last() {
            self.log.written(*last).await?;
        }
        let before_block = Arc::new(before_block);
        for number in blocks {
            self.remove_entries(number, Arc::clone(&before_block)).await?;
            tokio::time::sleep(PAUSE).await;
        }
        // The markers lie apart from the log. If a power loss kept only their removal, the next start would replay
        // the entries.
        self.on_disk(|shared| shared.store.sync_log()).await?;
        self.remove_markers(&before_block).await
    }

    /// Replaces the metadata of the partitions on disk by markers.
    async fn write_markers(
        self: &Arc<Self>,
        before_block: &BTreeMap<Partition, u64>,
    ) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        for (partition, before_block) in before_block {
            batch.put(Tree::Partitions, PartitionKey(*partition).encode(), metadata::released(*before_block));
        }
        // A checkpoint that is under way would overwrite the markers. Later ones leave these
        // partitions out.
        let _no_checkpoint = self.checkpoint_gate.lock().await;
        self.on_disk(move |shared| shared.store.apply(batch)).await
    }

    /// False once there is no record left.
    async fn remove_some_records(self: &Arc<Self>, partition: Partition) -> Result<bool, EngineError> {
        let remove = move |shared: &Self| -> Result<bool, StoreError> {
            let range = RecordKey::range(partition, None);
            let range = (&*range.from, &*range.to);
            let found = salvage::scan(&*shared.store, Tree::Records, range, RecordKey::BYTES, PAGE_ITEMS)?;
            let mut batch = Batch::default();
            for (place, state) in &found {
                batch.remove(Tree::Records, place.clone());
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

    /// Removes the partitions' entries from a log block.
    async fn remove_entries(
        self: &Arc<Self>,
        number: u64,
        before_block: Arc<BTreeMap<Partition, u64>>,
    ) -> Result<(), EngineError> {
        // Checkpoints drop old blocks, which must not happen while one is rewritten.
        let _no_checkpoint = self.checkpoint_gate.lock().await;
        self.on_disk(move |shared| {
            let count = shared.config.partition_count;
            let is_left =
                |key: &Key| before_block.get(&key.partition(count)).is_some_and(|before| number < *before);
            match shared.log.thin_out(&*shared.store, number, |entry| !is_left(&entry.key)) {
                // The next start drops a corrupt block as a whole.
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

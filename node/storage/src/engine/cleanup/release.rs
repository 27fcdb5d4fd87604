//! Releases partitions that have moved to other nodes, by deleting their records, log entries and metadata
//! from memory and disk.
//!
//! Replication (`sojourn_replication::core`) releases a partition once every replica has reported that it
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

use crate::engine::disk::salvage;
use crate::engine::error::EngineError;
use crate::engine::maintenance::Maintenance;
use crate::engine::namespace_usage::UsageByNamespace;
use crate::engine::partition::idempotency::IdempotencyCache;
use crate::engine::partition::metadata;
use crate::engine::shared::{EngineShared, SharedPartitionState};
use crate::store::keys::{PartitionKey, RecordKey, StoreKey};
use crate::store::{Batch, StoreError, Tree};

/// The maximum number of records that one batch deletes.
const RECORD_DELETES_PER_BATCH_MAX: usize = 256;

/// The pause between two deletion batches, so that other work can use the disk.
const PAUSE_BETWEEN_DELETE_BATCHES: Duration = Duration::from_millis(5);

impl Maintenance {
    /// Returns whether this node stores any data for `partition`. Data that is only waiting to be deleted,
    /// because the partition has moved to other nodes, does not count.
    #[must_use]
    pub fn has_partition_data(&self, partition: Partition) -> bool {
        self.shared.partition_cell(partition).is_some_and(|cell| cell.state.lock().has_data())
    }

    /// Estimates the total size of a partition's records in bytes, by extrapolating from the cached records.
    /// Returns `None` if the partition has records, but none of them is cached.
    #[must_use]
    pub fn estimated_partition_bytes(&self, partition: Partition) -> Option<u64> {
        self.shared.partition_cell(partition)?.state.lock().estimated_total_record_bytes()
    }

    /// Discards partitions that have moved to other nodes. Drops them from memory immediately, and deletes
    /// their data from disk in the background.
    pub fn delete_reassigned_partitions(&self, partitions: Vec<Partition>) {
        let shared = &self.shared;
        for partition in &partitions {
            let Some(cell) = shared.partition_cell(*partition) else { continue };
            shared.with_partition_lock(cell, |state| {
                // The partition's entries are appended under this same lock, so they are all in blocks before
                // `before_block`.
                let before_block = shared.log.start_new_block();
                state.reset_after_partition_moved(
                    shared.local_origin(),
                    before_block,
                    shared.new_idempotency_cache(),
                );
            });
            shared.namespace_usage_tracker.lock().set_partition_usage(*partition, UsageByNamespace::new());
            shared.ended_session_cache.remove_partition(*partition);
            cell.version_vector_advanced_notify.notify_waiters();
        }
        shared.notify_unlogged_vector_change();
        sojourn_base::info!(
            partitions = partitions.len(),
            "released partitions that have moved to other nodes"
        );
        shared.spawn_worker(
            "engine released partitions",
            delete_moved_partitions_from_disk(Arc::clone(shared), partitions),
        );
    }
}

/// Deletes `partitions` from this node's disk after they have moved to other nodes, and logs the result.
/// After a failure, the deletion resumes at the next startup.
pub(in crate::engine) async fn delete_moved_partitions_from_disk(
    shared: Arc<EngineShared>,
    partitions: Vec<Partition>,
) {
    match shared.delete_data_of_moved_partitions(&partitions).await {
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

impl EngineShared {
    fn new_idempotency_cache(&self) -> IdempotencyCache {
        IdempotencyCache::new(self.config.idempotency_items_max, self.config.idempotency_window_ms)
    }

    /// Returns the partitions that have moved to other nodes, but still have data on this node's disk.
    pub(in crate::engine) fn partitions_pending_cleanup(&self) -> Vec<Partition> {
        let cells = (0..).map(Partition).zip(&self.partition_states);
        let needs_cleanup = |(_, cell): &(Partition, &SharedPartitionState)| {
            cell.state.lock().pending_disk_cleanup().is_some()
        };
        cells.filter(needs_cleanup).map(|(partition, _)| partition).collect()
    }

    async fn delete_data_of_moved_partitions(
        self: &Arc<Self>,
        partitions: &[Partition],
    ) -> Result<(), EngineError> {
        let mut before_block: BTreeMap<Partition, u64> = BTreeMap::new();
        let mut blocks: BTreeSet<u64> = BTreeSet::new();
        for partition in partitions {
            let Some(cell) = self.partition_cell(*partition) else { continue };
            let state = cell.state.lock();
            let Some(pending_cleanup) = state.pending_disk_cleanup() else { continue };
            before_block.insert(*partition, pending_cleanup.first_log_block_after_move);
            blocks.extend(&pending_cleanup.blocks_to_rewrite);
        }
        // Write the markers first. After a crash, the node must not load a version vector whose records are
        // partly deleted.
        self.mark_partitions_as_moved_on_disk(&before_block).await?;
        for partition in before_block.keys() {
            while self.delete_record_batch(*partition).await? {
                tokio::time::sleep(PAUSE_BETWEEN_DELETE_BATCHES).await;
            }
        }
        // The blocks are rewritten in the store, so wait until the log writer has put them there.
        if let Some(last) = blocks.last() {
            self.log.wait_until_block_written(*last).await?;
        }
        let before_block = Arc::new(before_block);
        for number in blocks {
            self.delete_obsolete_entries_from_block(number, Arc::clone(&before_block)).await?;
            tokio::time::sleep(PAUSE_BETWEEN_DELETE_BATCHES).await;
        }
        // The markers and the log are stored separately, so sync the log first. If only the markers' deletion
        // survived a power loss, the next startup would replay the entries.
        self.run_store_operation(|shared| shared.store.sync_log()).await?;
        self.delete_released_partition_markers(&before_block).await
    }

    /// Replaces each partition's metadata on disk with a marker, which says that the partition has moved away
    /// and that its data is being deleted.
    async fn mark_partitions_as_moved_on_disk(
        self: &Arc<Self>,
        before_block: &BTreeMap<Partition, u64>,
    ) -> Result<(), EngineError> {
        let has_moved = |key: &Key| before_block.contains_key(&key.partition(self.config.partition_count));
        let mut batch = self.displaced_records.lock().remove_matching(has_moved);
        for (partition, before_block) in before_block {
            batch.put(
                Tree::Partitions,
                PartitionKey(*partition).encode(),
                metadata::encode_partition_moved_away_marker(*before_block),
            );
        }
        // A checkpoint in progress would overwrite the markers. Later checkpoints skip these partitions.
        let _no_checkpoint = self.checkpoint_lock.lock().await;
        self.run_store_operation(move |shared| shared.store.apply(batch)).await
    }

    /// Deletes one batch of the partition's records from the store. Returns `false` if no records were left.
    async fn delete_record_batch(self: &Arc<Self>, partition: Partition) -> Result<bool, EngineError> {
        let remove = move |shared: &Self| -> Result<bool, StoreError> {
            let range = RecordKey::range(partition, None);
            let range = (&*range.from, &*range.to);
            let records = salvage::scan_tolerating_corruption(
                &*shared.store,
                Tree::Records,
                range,
                RecordKey::ENCODED_BYTES,
                RECORD_DELETES_PER_BATCH_MAX,
            )?;
            let mut batch = Batch::default();
            for (store_key, _) in &records {
                batch.remove(Tree::Records, store_key.clone());
                batch.remove(Tree::Deltas, store_key.clone());
            }
            if !records.is_empty() {
                shared.store.apply(batch)?;
            }
            Ok(!records.is_empty())
        };
        self.run_store_operation(remove).await
    }

    /// Rewrites the log block `number` without the entries of partitions that have moved to other nodes. An
    /// entry is removed if `number` is lower than its partition's block number in `before_block`.
    async fn delete_obsolete_entries_from_block(
        self: &Arc<Self>,
        number: u64,
        before_block: Arc<BTreeMap<Partition, u64>>,
    ) -> Result<(), EngineError> {
        // Checkpoints delete old blocks, which must not happen while a block is being rewritten.
        let _no_checkpoint = self.checkpoint_lock.lock().await;
        self.run_store_operation(move |shared| {
            let count = shared.config.partition_count;
            let is_obsolete =
                |key: &Key| before_block.get(&key.partition(count)).is_some_and(|before| number < *before);
            match shared
                .log
                .retain_block_entries(&*shared.store, number, |entry| !is_obsolete(&entry.record_key))
            {
                // The next startup discards a corrupt block entirely, so its entries cannot be replayed.
                Err(StoreError::Corrupt { .. }) => Ok(()),
                result => result,
            }
        })
        .await
    }

    async fn delete_released_partition_markers(
        self: &Arc<Self>,
        before_block: &BTreeMap<Partition, u64>,
    ) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        for partition in before_block.keys() {
            batch.remove(Tree::Partitions, PartitionKey(*partition).encode());
        }
        self.run_store_operation(move |shared| {
            shared.require_database_purge()?;
            shared.store.apply(batch)?;
            shared.store.sync()
        })
        .await?;
        for cell in before_block.keys().filter_map(|partition| self.partition_cell(*partition)) {
            cell.state.lock().mark_disk_cleanup_finished();
            cell.version_vector_advanced_notify.notify_waiters();
        }
        Ok(())
    }
}

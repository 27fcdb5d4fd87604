//! Recovers from a repair of the store that could not determine which records were lost.
//!
//! Any record may then be missing or outdated. The node keeps its records, because some writes may exist nowhere else,
//! but forgets which writes it has received. It serves nothing until replication has merged in the partitions of
//! intact replicas.
//!
//! The loss of log blocks that no checkpoint includes needs the same merge, but leaves the records consistent.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use sojourn_model::internal::early_collection::RETENTION_AFTER_LAPSE_MS;
use sojourn_model::internal::is_older_than_retention;
use sojourn_model::session::Partition;

use super::withheld::delete_withheld_records;
use crate::engine::{Engine, EngineError};
use crate::store::keys::REBUILD_MARKER_KEY;
use crate::store::{Batch, Store, StoreError, Tree, save_metadata};

/// The marker's value if only the log was corrupt.
const ONLY_LOG: &[u8] = b"log";

/// The marker's value if the disk is a snapshot that is older than the records of expired sessions.
const OLD_SNAPSHOT: &[u8] = b"snapshot";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DataLoss {
    LogBlocks,
    UnknownRecords,
    OldSnapshot,
}

impl DataLoss {
    /// Returns whether peers may have collected what followed a write at `written_ms`. A new disk has the time 0.
    pub(super) fn withholds(self, written_ms: u64, now_ms: u64) -> bool {
        match self {
            Self::LogBlocks => false,
            Self::UnknownRecords => is_older_than_retention(written_ms, now_ms),
            Self::OldSnapshot => {
                written_ms > 0 && now_ms.saturating_sub(written_ms) > RETENTION_AFTER_LAPSE_MS
            }
        }
    }
}

/// Makes the next start replace the disk's records with those of the peers.
pub(super) fn request_rebuild_of_snapshot(batch: &mut Batch) {
    batch.put(Tree::Meta, REBUILD_MARKER_KEY, OLD_SNAPSHOT);
}

pub(super) fn detect_data_loss(
    store: &dyn Store,
    intact_blocks: &BTreeMap<u64, u64>,
) -> Result<Option<DataLoss>, StoreError> {
    if let Some(marker) = store.get(Tree::Meta, &REBUILD_MARKER_KEY)? {
        return Ok(Some(match &*marker {
            ONLY_LOG => DataLoss::LogBlocks,
            OLD_SNAPSHOT => DataLoss::OldSnapshot,
            _ => DataLoss::UnknownRecords,
        }));
    }
    let Some(block) = store.required_log_blocks().find(|block| !intact_blocks.contains_key(block)) else {
        return Ok(None);
    };
    sojourn_base::error!(block, "the log has lost synced writes; they will be fetched from other replicas");
    save_metadata(store, &REBUILD_MARKER_KEY, Some(ONLY_LOG.to_vec()))?;
    Ok(Some(DataLoss::LogBlocks))
}

impl Engine {
    /// Unstable. Returns whether this node has lost unknown records, and must not serve its data to anyone.
    #[doc(hidden)]
    #[must_use]
    pub fn is_rebuilding(&self) -> bool {
        self.shared.is_rebuilding.load(Ordering::Acquire)
    }

    /// Unstable. Records that every partition except `uncopied` has been copied from an intact replica.
    ///
    /// # Errors
    /// Fails if the disk fails.
    #[doc(hidden)]
    pub async fn finish_rebuild(&self, uncopied: &[Partition]) -> Result<(), EngineError> {
        for partition in uncopied {
            self.restore_withheld_records(*partition).await?;
        }
        // No metadata from before the repair may remain on disk.
        self.shared.partition_states.iter().for_each(|cell| cell.state.lock().mark_metadata_changed());
        self.persist().await?;
        self.shared
            .run_store_operation(|shared| {
                for partition in shared.config.partitions() {
                    delete_withheld_records(&*shared.store, partition)?;
                }
                shared.require_database_purge()?;
                save_metadata(&*shared.store, &REBUILD_MARKER_KEY, None)
            })
            .await?;
        self.shared.is_rebuilding.store(false, Ordering::Release);
        Ok(())
    }
}

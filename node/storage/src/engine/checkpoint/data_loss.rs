//! Determines at startup what kind of data the store has lost. `rebuild` recovers from that.

use std::collections::BTreeMap;

use sojourn_model::internal::early_collection::RETENTION_AFTER_LAPSE_MS;
use sojourn_model::internal::is_older_than_retention;

use crate::store::keys::REBUILD_MARKER_KEY;
use crate::store::{Batch, Store, StoreError, Tree, save_metadata};

/// The marker's value if only the log was corrupt.
const ONLY_LOG: &[u8] = b"log";

/// The marker's value if the disk is a snapshot that is older than the records of expired sessions.
const OLD_SNAPSHOT: &[u8] = b"snapshot";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum DataLoss {
    LogBlocks,
    UnknownRecords,
    OldSnapshot,
}

impl DataLoss {
    /// Returns whether peers may have collected what followed a write at `written_ms`. A new disk has the time 0.
    pub(in crate::engine) fn withholds(self, written_ms: u64, now_ms: u64) -> bool {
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
pub(in crate::engine) fn request_rebuild_of_snapshot(batch: &mut Batch) {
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

//! Postpones the merge of a replicated write while the disk does not return its record.
//!
//! Waiting would block the link, and thus the logouts of sessions that are in memory. The write is logged and
//! acknowledged instead. That is safe because nothing can observe the record without it: a lookup misses the cache until
//! a load has merged it, scans and checkpoints load such records first, and a restart replays the log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use sojourn_model::session::{DecodeError, Key, Session};

use super::merge::MergeOutcome;
use crate::engine::error::EngineError;
use crate::engine::partition::LoadedRecord;
use crate::engine::shared::{EngineShared, SharedPartitionState};

const CONCURRENT_LOADS_MAX: usize = 32;

impl EngineShared {
    /// Once this returns, the caller must postpone its merge.
    pub(super) async fn wait_until_merges_are_postponed(&self) {
        self.wait_for_read_stall().await;
        self.disk_read_queue.lock().delays_merges = true;
    }

    pub(in crate::engine) fn merge_postponed_writes(&self, loaded: &LoadedRecord) -> Result<(), EngineError> {
        let key = loaded.key;
        let (_, cell) = self.partition_cell_for_key(&key)?;
        self.with_partition_lock(cell, |state| {
            for write in state.take_unmerged_writes(loaded) {
                let merged = Session::decode(&write, &self.decode_limits).and_then(|fragment| {
                    self.compute_merge(state, key, fragment, Some(loaded), self.env.clock.wall_ms())
                });
                match merged {
                    Ok(MergeOutcome::Changed(change)) => self.apply_record_change(state, key, change),
                    Ok(_) => {}
                    Err(error) => self.reject_logged_write(key, &error),
                }
            }
        });
        Ok(())
    }

    /// Only its merge shows that a write makes a record exceed the limits, and a postponed one is logged by then.
    pub(in crate::engine) fn reject_logged_write(&self, key: Key, error: &DecodeError) {
        sojourn_base::warn!(%error, "cannot merge a replicated write; fetching its record from peers");
        self.event_counters.rejected_entries.fetch_add(1, Ordering::Relaxed);
        self.incomplete_record_fetch_queue.push(key);
    }

    /// Completes the merges that were postponed before this call.
    pub(in crate::engine) async fn complete_postponed_merges(
        self: &Arc<Self>,
        cell: &SharedPartitionState,
    ) -> Result<(), EngineError> {
        let keys: Vec<Key> = cell.state.lock().unmerged_keys().collect();
        for keys in keys.chunks(CONCURRENT_LOADS_MAX) {
            for read in join_all(keys.iter().map(|key| self.read_record(*key))).await {
                // A record that was lost on disk has its writes too.
                if !matches!(read, Err(EngineError::Refused(_))) {
                    read?;
                }
            }
        }
        Ok(())
    }
}

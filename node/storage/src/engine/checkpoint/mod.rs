//! Checkpoints, which write changed records to the store together with their partition's version vector and
//! digest. All changes to a record since the previous checkpoint result in a single write.
//!
//! Under load, a checkpoint is postponed for a limited time, until the log has grown by a multiple of the
//! dirty bytes.
//!
//! At startup, `open` loads the last checkpoint and replays the log after it.

mod incarnation;
mod open;
mod rebuild;
mod records;
mod replay;
pub(super) mod rollback;
mod stored_log;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_model::session::Partition;

use crate::engine::error::EngineError;
use crate::engine::partition::{PartitionState, Snapshot};
use crate::engine::shared::{Cell, Shared};

/// The maximum number of intervals between checkpoints, regardless of how little the log has grown.
const INTERVALS_MAX: u32 = 12;

/// A checkpoint runs once the log has grown by this multiple of the dirty bytes. Writing a byte to the
/// database takes several times as long as writing it to the log.
const LOGGED_TIMES: u64 = 4;

/// The approximate number of groups in which a checkpoint processes the partitions.
///
/// Each group costs one log sync. Smaller groups save memory: a record that changes between its snapshot and
/// its write is in memory twice, and fragments the heap.
const GROUPS: usize = 32;
const GROUP_BYTES_MIN: usize = 4 << 20;

/// Tracks log growth and elapsed intervals since the last checkpoint, to decide when to run the next one.
#[derive(Default)]
pub(super) struct Pace {
    checkpointed_bytes: u64,
    /// The total bytes written to the log, as of the end of the previous interval.
    looked_bytes: u64,
    intervals: u32,
}

impl Shared {
    /// Returns whether to run a checkpoint now instead of postponing it. Call this once after each interval.
    ///
    /// A checkpoint is postponed while it would be expensive compared with the log's growth. Otherwise, a
    /// 20-byte change to each of many large sessions would rewrite all of them in every interval.
    pub(super) fn is_worth_a_checkpoint(&self, pace: &mut Pace) -> bool {
        let written_bytes = self.log.written_bytes();
        let is_calm = written_bytes == std::mem::replace(&mut pace.looked_bytes, written_bytes);
        pace.intervals += 1;
        let logged_bytes = written_bytes.saturating_sub(pace.checkpointed_bytes);
        let dirty_bytes = self.dirty_bytes.load(Ordering::Relaxed) as u64;
        // This limits the log replay after a crash to this many bytes, plus the writes of one interval.
        let replayed_bytes_max = self.config.log_disk_bytes_max / 2;
        is_calm
            || pace.intervals >= INTERVALS_MAX
            || logged_bytes >= dirty_bytes.saturating_mul(LOGGED_TIMES).min(replayed_bytes_max)
            || self.log.is_too_large()
            // Only a checkpoint makes unlogged writes durable, and a node that hands over a partition relies
            // on that.
            || self.cells.iter().any(|cell| cell.state.lock().has_unlogged())
    }

    /// Returns the pacing state for a checkpoint that starts now.
    pub(super) fn begins_anew(&self) -> Pace {
        let written_bytes = self.log.written_bytes();
        Pace { checkpointed_bytes: written_bytes, looked_bytes: written_bytes, intervals: 0 }
    }

    /// Writes all changed records to the store and syncs it. Then deletes the log blocks that are no longer
    /// needed.
    pub(super) async fn checkpoint(self: &Arc<Self>) -> Result<(), EngineError> {
        let _one_at_a_time = self.checkpoint_gate.lock().await;
        sojourn_base::debug!("starting a checkpoint");
        let group_bytes = (self.dirty_bytes.load(Ordering::Relaxed) / GROUPS).max(GROUP_BYTES_MIN);
        let (mut partitions, mut written) = ((0..).map(Partition).zip(&self.cells), Vec::new());
        while let Some(begun) = self.begin_group(&mut partitions, group_bytes) {
            // Sync the log first. If records survived a crash without their log entries, this node could not
            // send those writes to peers as entries. The log and the database are separate files, so only a
            // sync orders their writes.
            if let Some(block) = self.log.newest() {
                self.log.synced(block).await?;
            }
            for (partition, cell, snapshot) in begun {
                let deltas = self.on_disk(move |shared| shared.write(partition, snapshot)).await?;
                assert!(deltas.is_right, "a record merged with its delta differs from the session");
                self.with(cell, |state| state.finish_checkpoint(deltas.written));
                self.checkpointed.notify_waiters();
                written.push(cell);
            }
        }
        if !written.is_empty() {
            // The log sync is not enough, because states merged from peers are not in the log.
            self.on_disk(|shared| shared.store.sync()).await?;
            written.iter().for_each(|cell| self.with(cell, PartitionState::checkpoint_synced));
            self.checkpointed.notify_waiters();
        }
        self.truncate_log().await
    }

    /// Snapshots the changes of the next partitions until they total at least `group_bytes`. Returns `None`
    /// if no remaining partition has changes.
    fn begin_group<'c>(
        &self,
        partitions: impl Iterator<Item = (Partition, &'c Cell)>,
        group_bytes: usize,
    ) -> Option<Vec<(Partition, &'c Cell, Snapshot)>> {
        let (now, mut begun, mut bytes) = (self.env.clock.monotonic(), Vec::new(), 0);
        for (partition, cell) in partitions {
            let snapshot = self.with(cell, |state| {
                bytes += state.bytes().1;
                state.start_checkpoint(now, self.config.base_bytes_min)
            });
            let Some(snapshot) = snapshot else { continue };
            begun.push((partition, cell, snapshot));
            if bytes >= group_bytes {
                break;
            }
        }
        (!begun.is_empty()).then_some(begun)
    }

    /// Deletes the oldest log blocks if the log exceeds its size limit. Keeps the blocks that crash recovery
    /// would need.
    pub(super) async fn trim_log(self: &Arc<Self>) -> Result<(), EngineError> {
        if !self.log.is_too_large() {
            return Ok(());
        }
        let _beside_no_checkpoint = self.checkpoint_gate.lock().await;
        self.truncate_log().await
    }

    async fn truncate_log(self: &Arc<Self>) -> Result<(), EngineError> {
        // Read this before inspecting the partitions. Entries that are appended in the meantime go into this
        // block or later ones, which are kept.
        let newest = self.log.newest().unwrap_or_default();
        let needed =
            self.cells.iter().filter_map(|cell| cell.state.lock().needed_block()).fold(newest, u64::min);
        let first = self.on_disk(move |shared| shared.log.truncate(&*shared.store, needed)).await?;
        if let Some(first) = first {
            self.cells.iter().for_each(|cell| cell.state.lock().index.forget_before(first));
        }
        Ok(())
    }
}

//! Writes changed records behind: each checkpoint puts them into the store, together with the
//! version vector and the digest of their partition. All changes of a record since the last
//! checkpoint are one write.
//!
//! A checkpoint waits until the log has grown by several times what it would write, within bounds.
//!
//! A start reads the last checkpoint and then replays the log after it (`open`).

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

/// After so many intervals a checkpoint follows, however little has changed.
const INTERVALS_MAX: u32 = 12;

/// The log grows by so many times what a checkpoint would write before there is one. The database takes several times as
/// long for a byte as the log does.
const LOGGED_TIMES: u64 = 4;

/// A checkpoint takes the partitions in about so many groups, each for one sync of the log. A record that changes between
/// being taken and being written is in memory twice, and leaves a gap there.
const GROUPS: usize = 32;
const GROUP_BYTES_MIN: usize = 4 << 20;

/// When the last checkpoint was, counted by what was written to the log since the start.
#[derive(Default)]
pub(super) struct Pace {
    checkpointed_bytes: u64,
    /// At the end of the last interval.
    looked_bytes: u64,
    intervals: u32,
}

impl Shared {
    /// Whether a checkpoint would write much less than the log has since the last one. Without this, a change of 20 bytes
    /// in each of many large sessions would have all of them written, again and again. Asked once after each interval.
    pub(super) fn is_worth_a_checkpoint(&self, pace: &mut Pace) -> bool {
        let written_bytes = self.log.written_bytes();
        let is_calm = written_bytes == std::mem::replace(&mut pace.looked_bytes, written_bytes);
        pace.intervals += 1;
        let logged_bytes = written_bytes.saturating_sub(pace.checkpointed_bytes);
        let dirty_bytes = self.dirty_bytes.load(Ordering::Relaxed) as u64;
        // After a crash a start replays no more than that, and what was written in one interval.
        let replayed_bytes_max = self.config.log_disk_bytes_max / 2;
        is_calm
            || pace.intervals >= INTERVALS_MAX
            || logged_bytes >= dirty_bytes.saturating_mul(LOGGED_TIMES).min(replayed_bytes_max)
            || self.log.is_too_large()
            // Nothing else makes these last, and a node that hands a partition over relies on it.
            || self.cells.iter().any(|cell| cell.state.lock().has_unlogged())
    }

    /// A checkpoint begins.
    pub(super) fn begins_anew(&self) -> Pace {
        let written_bytes = self.log.written_bytes();
        Pace { checkpointed_bytes: written_bytes, looked_bytes: written_bytes, intervals: 0 }
    }

    /// Writes and syncs everything that has changed, then drops log blocks that are no longer
    /// needed.
    pub(super) async fn checkpoint(self: &Arc<Self>) -> Result<(), EngineError> {
        let _one_at_a_time = self.checkpoint_gate.lock().await;
        sojourn_base::debug!("starting a checkpoint");
        let group_bytes = (self.dirty_bytes.load(Ordering::Relaxed) / GROUPS).max(GROUP_BYTES_MIN);
        let (mut partitions, mut written) = ((0..).map(Partition).zip(&self.cells), Vec::new());
        while let Some(begun) = self.begin_group(&mut partitions, group_bytes) {
            // The log first. If a crash kept records without their log entries, this node could not send these
            // writes to peers one by one. The two lie apart, so only a sync keeps them in order.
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
            // The sync of the log does not cover these writes: states merged from peers are in no
            // log block.
            self.on_disk(|shared| shared.store.sync()).await?;
            written.iter().for_each(|cell| self.with(cell, PartitionState::checkpoint_synced));
            self.checkpointed.notify_waiters();
        }
        self.truncate_log().await
    }

    /// Takes the changes of the next partitions, until they have so many bytes. None if no partition is left that has any.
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

    /// Drops the oldest log blocks if the log is too large, but none that a start would need.
    pub(super) async fn trim_log(self: &Arc<Self>) -> Result<(), EngineError> {
        if !self.log.is_too_large() {
            return Ok(());
        }
        let _beside_no_checkpoint = self.checkpoint_gate.lock().await;
        self.truncate_log().await
    }

    async fn truncate_log(self: &Arc<Self>) -> Result<(), EngineError> {
        // Taken before the partitions are looked at: entries that are logged meanwhile are in this
        // block or later ones, which then stay.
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

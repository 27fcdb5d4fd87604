//! Admits waiting writes at the rate at which a checkpoint writes records.
//!
//! A snapshot marks many megabytes of records as clean at a time. If that room were available immediately,
//! writes would fill it in a burst, and then stall until the whole snapshot is written.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::engine::shared::EngineShared;

#[derive(Default)]
pub(in crate::engine) struct CheckpointProgress {
    unwritten_bytes: AtomicUsize,
    is_turn_of_local_writes: AtomicBool,
}

impl CheckpointProgress {
    /// Returns the size of the records that are in a snapshot, but not in the store yet.
    pub(in crate::engine) fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes.load(Ordering::Relaxed)
    }
}

/// A running checkpoint. Dropping it wakes all waiting writes, also if the checkpoint failed or was canceled.
pub(super) struct RunningCheckpoint<'a>(pub(super) &'a EngineShared);

impl RunningCheckpoint<'_> {
    pub(super) fn on_snapshot_taken(&self, bytes: usize) {
        self.0.checkpoint_progress.unwritten_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl Drop for RunningCheckpoint<'_> {
    fn drop(&mut self) {
        self.0.checkpoint_progress.unwritten_bytes.store(0, Ordering::Relaxed);
        self.0.wake_all_checkpoint_waiters();
    }
}

impl EngineShared {
    /// Offers the room that the checkpoint has freed to the waiting writes.
    pub(in crate::engine) fn report_checkpoint_progress(&self, unwritten_bytes: usize) {
        let progress = &self.checkpoint_progress;
        // The disk write of a canceled checkpoint continues, and must not raise the count again.
        progress.unwritten_bytes.fetch_min(unwritten_bytes, Ordering::Relaxed);
        // Local and replicated writes take turns, because whichever wakes first can use up the room.
        if progress.is_turn_of_local_writes.fetch_not(Ordering::Relaxed) {
            self.stalled_writes.wake_oldest();
        } else {
            self.checkpoint_progress_notify.notify_waiters();
        }
    }

    pub(in crate::engine) fn wake_all_checkpoint_waiters(&self) {
        self.checkpoint_progress_notify.notify_waiters();
        self.stalled_writes.wake_all();
    }
}

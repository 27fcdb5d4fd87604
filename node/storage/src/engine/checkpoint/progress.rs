//! Admits waiting writes at the rate at which a checkpoint writes records.
//!
//! A snapshot marks many megabytes of records as clean at a time. If that room were available immediately,
//! writes would fill it in a burst, and then stall until the whole snapshot is written.
//!
//! The counters are only heuristics for admission, so they need not be updated together.

use std::sync::atomic::Ordering;

use crate::engine::shared::EngineShared;

/// A running checkpoint. Dropping it wakes all waiting writes, also if the checkpoint failed or was canceled.
pub(super) struct RunningCheckpoint<'a>(pub(super) &'a EngineShared);

impl RunningCheckpoint<'_> {
    pub(super) fn on_snapshot_started(&self, bytes: usize) {
        self.0.checkpoint_progress.unwritten_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for RunningCheckpoint<'_> {
    fn drop(&mut self) {
        let progress = &self.0.checkpoint_progress;
        progress.unwritten_bytes.store(0, Ordering::Relaxed);
        progress.local_turn_limit_bytes.store(0, Ordering::Relaxed);
        progress.transitional_limit_bytes.fetch_min(self.0.unstored_bytes(), Ordering::Relaxed);
        self.0.wake_all_checkpoint_waiters();
    }
}

impl EngineShared {
    /// Returns the size of the changed records that are not in the store yet.
    pub(in crate::engine) fn unstored_bytes(&self) -> usize {
        let unwritten_bytes = self.checkpoint_progress.unwritten_bytes.load(Ordering::Relaxed);
        self.dirty_bytes.load(Ordering::Relaxed).saturating_add(unwritten_bytes)
    }

    /// Call this before lowering the dirty limit. The new limit then takes effect at half the rate of the
    /// checkpoint. If it applied immediately, all writes would stall for seconds.
    pub(in crate::engine) fn begin_dirty_limit_transition(&self) {
        let limit_bytes = self.dirty_limit_bytes().min(self.unstored_bytes());
        self.checkpoint_progress.transitional_limit_bytes.store(limit_bytes, Ordering::Relaxed);
    }

    /// Offers the room that the checkpoint has freed to the waiting writes.
    pub(in crate::engine) fn report_checkpoint_progress(&self, unwritten_bytes: usize) {
        let progress = &self.checkpoint_progress;
        let unstored_bytes_before = self.unstored_bytes();
        // The disk write of a canceled checkpoint continues, and must not raise the count again.
        let previous = progress.unwritten_bytes.fetch_min(unwritten_bytes, Ordering::Relaxed);
        let freed_bytes = previous.saturating_sub(unwritten_bytes);
        if freed_bytes == 0 {
            return;
        }
        let transitional_limit_bytes = progress.transitional_limit_bytes().saturating_sub(freed_bytes / 2);
        progress.transitional_limit_bytes.store(transitional_limit_bytes, Ordering::Relaxed);
        // Whichever writes wake first can use up the room, so the others keep sleeping during a local turn.
        if progress.is_turn_of_local_writes(freed_bytes) {
            progress.local_turn_limit_bytes.store(unstored_bytes_before, Ordering::Relaxed);
            return self.stalled_writes.wake_oldest();
        }
        progress.local_turn_limit_bytes.store(0, Ordering::Relaxed);
        self.checkpoint_progress_notify.notify_waiters();
        if self.unstored_bytes() <= self.dirty_limit_bytes() {
            self.stalled_writes.wake_oldest();
        }
    }

    pub(in crate::engine) fn wake_all_checkpoint_waiters(&self) {
        self.checkpoint_progress_notify.notify_waiters();
        self.stalled_writes.wake_all();
    }
}

//! Decides whether writes are admitted, and applies backpressure while too much data is waiting for the disk.

use std::sync::atomic::Ordering;

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::shared::EngineShared;
use crate::store::StoreError;

impl Engine {
    /// Checks whether the engine accepts writes.
    ///
    /// # Errors
    /// Returns [`EngineError::NotReady`] with the reason if it does not. After a failed disk write or sync,
    /// the error is permanent.
    pub fn check_writable(&self) -> Result<(), EngineError> {
        self.shared.check_writable()
    }

    /// Permanently stops accepting writes, because another part of the node has detected a disk failure.
    /// Otherwise, buffered writes would be acknowledged and then lost.
    pub fn mark_disk_failed(&self, failure: &StoreError) {
        self.shared.log.mark_failed(&failure.to_string());
    }

    /// Waits until the engine stops accepting writes, because of a disk failure or a shutdown.
    pub async fn wait_for_failure(&self) {
        self.shared.log.wait_for_failure().await;
    }
}

impl EngineShared {
    fn check_writable(&self) -> Result<(), EngineError> {
        self.log.check_health()?;
        if self.replica_id.load(Ordering::Acquire) == 0 {
            return Err(EngineError::not_ready("the node has no replica ID yet"));
        }
        Ok(())
    }

    /// Returns whether a write can be admitted without waiting.
    pub(super) fn has_write_capacity(&self) -> bool {
        self.replica_id.load(Ordering::Acquire) != 0
            && self.log.has_buffer_capacity()
            && self.are_dirty_bytes_within_limit()
    }

    fn are_dirty_bytes_within_limit(&self) -> bool {
        self.dirty_bytes.load(Ordering::Relaxed) <= self.config.dirty_bytes_max()
    }

    /// Waits until unwritten log entries and dirty records are within their memory limits. Fails if the
    /// engine does not accept writes.
    pub(in crate::engine) async fn wait_for_write_capacity(&self) -> Result<(), EngineError> {
        if self.has_write_capacity() {
            return Ok(());
        }
        self.check_writable()?;
        self.log.wait_for_buffer_capacity().await?;
        self.request_checkpoints_until_done(|| self.are_dirty_bytes_within_limit()).await
    }

    /// Asks the checkpoint worker for checkpoints until `is_done` returns `true`. A client request must not
    /// run a checkpoint itself, because the request may be canceled while the checkpoint is half done.
    pub(super) async fn request_checkpoints_until_done(
        &self,
        is_done: impl Fn() -> bool,
    ) -> Result<(), EngineError> {
        while !is_done() {
            let checkpointed = self.checkpoint_progress_notify.notified();
            tokio::pin!(checkpointed);
            // Register before checking again, so that a checkpoint in between is not missed.
            checkpointed.as_mut().enable();
            if is_done() {
                break;
            }
            self.check_writable()?;
            self.checkpoint_request_notify.notify_one();
            checkpointed.await;
        }
        Ok(())
    }
}

impl Engine {
    #[deprecated(note = "renamed to `mark_disk_failed`")]
    #[doc(hidden)]
    pub fn fail(&self, failure: &StoreError) {
        self.mark_disk_failed(failure)
    }

    #[deprecated(note = "renamed to `wait_for_failure`")]
    #[doc(hidden)]
    pub async fn failed(&self) {
        self.wait_for_failure().await
    }
}

impl Engine {
    #[deprecated(note = "renamed to `check_writable`")]
    #[doc(hidden)]
    pub fn health(&self) -> Result<(), EngineError> {
        self.check_writable()
    }
}

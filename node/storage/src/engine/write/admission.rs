//! Decides whether writes are admitted, and applies backpressure while too much data is waiting for the disk.

use std::sync::atomic::Ordering;

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::shared::Shared;
use crate::store::StoreError;

impl Engine {
    /// Checks whether the engine accepts writes.
    ///
    /// # Errors
    /// Returns [`EngineError::NotReady`] with the reason if it does not. After a failed disk write or sync,
    /// the error is permanent.
    pub fn health(&self) -> Result<(), EngineError> {
        self.shared.writable()
    }

    /// Permanently stops accepting writes, because another part of the node has detected a disk failure.
    /// Otherwise, buffered writes would be acknowledged and then lost.
    pub fn fail(&self, failure: &StoreError) {
        self.shared.log.fail(&failure.to_string());
    }

    /// Waits until the engine stops accepting writes, because of a disk failure or a shutdown.
    pub async fn failed(&self) {
        self.shared.log.failed().await;
    }
}

impl Shared {
    fn writable(&self) -> Result<(), EngineError> {
        self.log.health()?;
        if self.replica.load(Ordering::Acquire) == 0 {
            return Err(EngineError::not_ready("the node has no replica ID yet"));
        }
        Ok(())
    }

    /// Returns whether a write can be admitted without waiting.
    pub(super) fn has_room(&self) -> bool {
        self.replica.load(Ordering::Acquire) != 0 && self.log.has_room() && self.has_room_for_records()
    }

    fn has_room_for_records(&self) -> bool {
        self.dirty_bytes.load(Ordering::Relaxed) <= self.config.dirty_bytes_max()
    }

    /// Waits until unwritten log entries and dirty records are within their memory limits. Fails if the
    /// engine does not accept writes.
    pub(in crate::engine) async fn wait_for_room(&self) -> Result<(), EngineError> {
        if self.has_room() {
            return Ok(());
        }
        self.writable()?;
        self.log.wait_for_room().await?;
        self.checkpointed_until(|| self.has_room_for_records()).await
    }

    /// Requests checkpoints from the checkpoint worker until `is_done` returns `true`. A request must not
    /// write a checkpoint itself, because its future may be dropped partway through.
    pub(super) async fn checkpointed_until(&self, is_done: impl Fn() -> bool) -> Result<(), EngineError> {
        while !is_done() {
            let checkpointed = self.checkpointed.notified();
            tokio::pin!(checkpointed);
            // Register before checking again, so that a checkpoint in between is not missed.
            checkpointed.as_mut().enable();
            if is_done() {
                break;
            }
            self.writable()?;
            self.checkpoint_wanted.notify_one();
            checkpointed.await;
        }
        Ok(())
    }
}

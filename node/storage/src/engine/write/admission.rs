//! Whether writes are admitted, and how they wait while too much waits for the disk.

use std::sync::atomic::Ordering;

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::shared::Shared;
use crate::store::StoreError;

impl Engine {
    /// Whether writes are admitted.
    ///
    /// # Errors
    /// [`EngineError::NotReady`] says why not. After a failed write or sync that is final.
    pub fn health(&self) -> Result<(), EngineError> {
        self.shared.writable()
    }

    /// Admits no more writes, for another part of the node has found that the disk fails. Final, as after a failure
    /// that the engine meets itself: a write that is only buffered would be acknowledged and then lost.
    pub fn fail(&self, failure: &StoreError) {
        self.shared.log.fail(&failure.to_string());
    }

    /// Completes once no more writes are admitted: after a failed write or sync, or the shutdown.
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

    /// Whether a write is admitted at once.
    pub(super) fn has_room(&self) -> bool {
        self.replica.load(Ordering::Acquire) != 0 && self.log.has_room() && self.has_room_for_records()
    }

    fn has_room_for_records(&self) -> bool {
        self.dirty_bytes.load(Ordering::Relaxed) <= self.config.dirty_bytes_max()
    }

    /// Waits while log entries or changed records that are not yet on disk take too much memory.
    /// Fails if writes are not admitted.
    pub(in crate::engine) async fn wait_for_room(&self) -> Result<(), EngineError> {
        if self.has_room() {
            return Ok(());
        }
        self.writable()?;
        self.log.wait_for_room().await?;
        self.checkpointed_until(|| self.has_room_for_records()).await
    }

    /// Asks the checkpoint worker for checkpoints until `is_done`. A request must not write a
    /// checkpoint itself: its caller may drop it half-way.
    pub(super) async fn checkpointed_until(&self, is_done: impl Fn() -> bool) -> Result<(), EngineError> {
        while !is_done() {
            let checkpointed = self.checkpointed.notified();
            tokio::pin!(checkpointed);
            // Registered before the second look, so that no checkpoint in between is missed.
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

//! Runs store operations on blocking threads, and handles corrupt records.
//!
//! Every record is validated when it is read from the store. Memory therefore contains only intact records,
//! and local corruption is never attributed to a peer.
//!
//! A corrupt record is quarantined: it is removed, and its key is marked as partial. The session is neither
//! served nor created again until a peer's full state replaces it, or until it is known to have ended. A
//! session has ended if a peer reports so, or if a peer that received all the lost writes no longer has the
//! record.

mod digest_rebuild;
pub(super) mod load;
pub(super) mod read_queue;
pub(super) mod salvage;

use std::sync::Arc;

use crate::engine::error::EngineError;
use crate::engine::shared::EngineShared;
use crate::store::StoreError;
pub(super) use load::corrupt_record_error;

impl EngineShared {
    /// Runs `work` on a thread that is allowed to block on disk I/O.
    pub(in crate::engine) async fn run_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, EngineError> {
        let shared = Arc::clone(self);
        let result = self.env.spawn.run_blocking(move || work(&shared)).await;
        result.ok_or_else(|| EngineError::not_ready("the storage engine has stopped"))
    }

    /// Runs a store operation on a blocking thread, and stops all further writes if the disk fails.
    ///
    /// Even a failed read stops writes, because the disk's contents are then unknown. A corrupt value does
    /// not count as a disk failure.
    pub(in crate::engine) async fn run_store_operation<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, EngineError> {
        Ok(self.run_blocking(|shared| shared.stop_writes_on_disk_failure(work(shared))).await??)
    }

    /// Marks the log as failed if `result` is a disk failure, and returns `result` unchanged.
    ///
    /// Call this on the thread that accessed the disk. If the awaiting task called it instead, the failure
    /// would go unnoticed whenever that task is canceled.
    fn stop_writes_on_disk_failure<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error) = &result
            && error.is_disk_failure()
        {
            self.log.mark_failed(&error.to_string());
        }
        result
    }
}

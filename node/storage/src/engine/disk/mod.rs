//! Work on the store, off the async threads, and what to do about records that are damaged there.
//!
//! Every record is checked when it is read from the store. So memory holds only intact records, and
//! no peer is blamed for damage on this node's disk. A corrupt record is quarantined: it is
//! removed, and its key is noted as partial. It is neither served nor created again until a peer's
//! full state has replaced it, or until the session is known to be over: a peer says so, or a peer
//! that has received everything that was lost holds no such record any more.

pub(super) mod load;
mod recount;
pub(super) mod salvage;

use std::sync::Arc;

use crate::engine::error::EngineError;
use crate::engine::shared::Shared;
use crate::store::StoreError;
pub(super) use load::corrupt;

impl Shared {
    /// Runs work that waits for the disk, on a thread that may block.
    pub(in crate::engine) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, EngineError> {
        let shared = Arc::clone(self);
        let worked = self.env.spawn.run_blocking(move || work(&shared)).await;
        worked.ok_or_else(|| EngineError::not_ready("the storage engine has stopped"))
    }

    /// As [`Self::blocking`], for work that uses the store. After any failure, even of a read,
    /// nothing more is written to this disk: nobody knows what it has kept. Corrupt values are no
    /// such failure.
    pub(in crate::engine) async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, EngineError> {
        Ok(self.blocking(|shared| shared.used_disk(work(shared))).await??)
    }

    /// Takes note of a failure. To be called where the disk was used, not where its answer is waited for: a caller
    /// that has gone would take the news along.
    fn used_disk<T>(&self, worked: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error) = &worked
            && error.is_of_disk()
        {
            self.log.fail(&error.to_string());
        }
        worked
    }
}

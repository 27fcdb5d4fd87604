//! Keeps a paused process from committing a write after the claim on its idempotency key has expired.

use std::time::Duration;

use crate::engine::shared::EngineShared;
use crate::engine::{Engine, EngineError, ExecuteOptions};

tokio::task_local! {
    /// This is not one of the `ExecuteOptions`, because a claim is renewed while its request waits.
    static CLAIM_EXPIRES_AT: Duration;
}

impl Engine {
    /// Unstable. Runs `work`, which cannot commit a write with an idempotency key from the monotonic time `expires_at`.
    #[doc(hidden)]
    pub fn run_under_claim<T>(expires_at: Duration, work: impl FnOnce() -> T) -> T {
        CLAIM_EXPIRES_AT.sync_scope(expires_at, work)
    }
}

impl EngineShared {
    /// Call this with the partition's lock, after taking the write's timestamp. However long the process then pauses,
    /// the write neither overwrites nor outdates those that follow a retry at another node.
    pub(super) fn check_claim(&self, options: &ExecuteOptions) -> Result<(), EngineError> {
        let has_expired = |expires_at: &Duration| self.env.clock.monotonic() >= *expires_at;
        if options.idempotency_key.is_some() && CLAIM_EXPIRES_AT.try_with(has_expired) == Ok(true) {
            return Err(EngineError::not_ready("this node paused before it could apply the write"));
        }
        Ok(())
    }
}

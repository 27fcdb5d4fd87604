//! Looks up unknown Redis keys. Misses are normal there, so those beyond the rate limit share a barrier instead of failing.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Key, SessionIdSecretHash};

use super::{LookupMiss, RATE_LIMIT_BURST_SECONDS, RemoteSessionLookupService};

impl RemoteSessionLookupService {
    /// Unstable. Returns once this node has the key, or no reachable replica has it.
    ///
    /// # Errors
    /// The rate limit is exceeded, and this node lags by more than `timeout`.
    #[doc(hidden)]
    pub async fn look_up_redis_key<CheckFuture: Future<Output = bool>>(
        self: &Arc<Self>,
        key: Key,
        timeout: Duration,
        is_unknown: impl Fn() -> CheckFuture,
    ) -> Result<(), LookupMiss> {
        if self.may_look_up_redis_key() {
            self.repair_incomplete_record((key, SessionIdSecretHash::FOR_UNROTATED_ID), timeout, is_unknown)
                .await;
            return Ok(());
        }
        let partition = key.partition(self.membership.borrow().layout.partition_count);
        let is_current =
            tokio::time::timeout(timeout, self.peer_client.wait_for_barrier(partition)).await == Ok(true);
        if is_current || !is_unknown().await { Ok(()) } else { Err(LookupMiss::TooMany) }
    }

    fn may_look_up_redis_key(&self) -> bool {
        let state = self.state.lock();
        let now = self.env.clock.monotonic();
        state
            .redis_rate_limiter
            .try_acquire(now, state.lookups_per_second_max, RATE_LIMIT_BURST_SECONDS)
            .is_ok()
    }
}

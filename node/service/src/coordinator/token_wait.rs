//! Delays a request until this replica has the writes that its causal token covers.

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};

use super::{
    AttemptResult, CausalToken, Deadline, RequestCoordinator, RequestedSession, ResumableRequestState,
    WaitReason,
};

impl RequestCoordinator {
    /// Ensures that this replica has the writes that a causal token covers before the request continues.
    /// Returns `MustWait` if the request may have to wait for those writes.
    pub(super) fn require_caught_up_to_causal_token(
        &self,
        token: &Bytes,
        target: RequestedSession,
        progress: &ResumableRequestState,
    ) -> AttemptResult<()> {
        // Only a first attempt is sure to have no copies of records that predate the writes.
        let has_writes = || {
            !progress.has_passed_admission_control
                && CausalToken::decode(token).is_ok_and(|CausalToken { partition, vector }| {
                    partition == target.partition && self.engine.has_writes(&target.key, &vector)
                })
        };
        if !token.is_empty() && !has_writes() {
            progress
                .causal_token_wait_result
                .result_or_must_wait_error(|| WaitReason::CatchUpToCausalToken(target, token.clone()))?;
        }
        Ok(())
    }

    /// Waits until this replica has all the writes that a causal token covers.
    pub(super) async fn catch_up_to_causal_token(
        &self,
        token: &[u8],
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let CausalToken { partition, vector } = CausalToken::decode(token)?;
        let key = if partition == target.partition {
            target.key
        } else if partition == self.policy_and_principal_partition() {
            // The token comes from a write such as a global logout. The key only selects the global
            // partition, so any key in it will do.
            self.principals_and_policies.policy_key("")
        } else {
            // A token for another partition covers no write to this session.
            return Ok(());
        };
        let wait = deadline.remaining_wait_time(&*self.env.clock);
        if sojourn_model::injected_bug!(TokenIsIgnored) {
            return Ok(());
        }
        let was_served = self.router.serves_partition(target.partition);
        let arrived =
            self.shutdown_token.run_until_cancelled(self.engine.wait_for_writes(&key, &vector, wait)).await;
        arrived.and_then(Result::ok).ok_or_else(|| {
            let message = "this replica did not receive the writes in causal_token before the deadline";
            Failure::new(Reason::NotYet, message)
        })?;
        if was_served && !self.router.serves_partition(target.partition) {
            // This node may have handed the partition over, and may be about to delete its data or leave the
            // cluster.
            let message = "the session's partition moved to other nodes during the request";
            return Err(Failure::new(Reason::NotReady, message));
        }
        Ok(())
    }
}

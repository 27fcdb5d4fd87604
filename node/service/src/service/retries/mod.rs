//! Applies an `Update` or `Rotate` with an idempotency key only once in a region, whichever nodes receive it.
//!
//! | module | responsibility |
//! |---|---|
//! | `selection` | Selects the requests that need a claim. |
//! | `table` | Pure. One replica's claims and applied requests. |
//! | `verdict` | Pure. Decides from the replicas' reports whether an attempt may apply its write. |
//! | `detector` | Takes claims, and reports their outcomes. |
//! | `first_attempt` | Saves the claim for the first attempt of an overwrite. |
//! | `peer`, `wire` | Serve and encode the claims between nodes. |
//!
//! Claims are kept in memory, and are not part of any record. A node forwards such a request to another
//! region only once each replica in its own has refused it or was evicted.

mod detector;
mod first_attempt;
mod keyed_write;
mod peer;
mod selection;
mod table;
#[cfg(test)]
mod tests;
mod verdict;
mod wire;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_base::status::Failure;
use sojourn_proto::session::PINNED_IDEMPOTENCY_KEY_PREFIX;
use sojourn_replication::WriteClaimHandler;
use sojourn_storage::engine::Engine;

pub(super) use self::detector::RetryDetector;
use self::detector::{ClaimOutcome, unknown_outcome};
use self::keyed_write::MarkedOverwrite;
use super::request::RoutedRequest;
use super::{SessionRequestService, SessionResponse};
use crate::coordinator::{Deadline, RequestedSession, SessionOperation, UpdateSessionRequest};

impl SessionRequestService {
    /// Returns the handler for the claims of other nodes.
    #[doc(hidden)]
    #[must_use]
    pub fn write_claim_handler(&self) -> Arc<dyn WriteClaimHandler> {
        self.retry_detector.clone()
    }

    /// Unstable. Returns whether every node recognizes a retry of a marked first attempt.
    #[doc(hidden)]
    #[must_use]
    pub fn accepts_marked_attempts(&self) -> bool {
        self.coordinator.engine.is_upgrade_finalized()
    }

    /// Unstable. Returns how many writes have asked other replicas for an earlier attempt.
    #[doc(hidden)]
    #[must_use]
    pub fn claimed_write_count(&self) -> u64 {
        self.retry_detector.claimed_write_count.load(Ordering::Relaxed)
    }

    /// Keeps a write with a pinned key from being applied both here and at another replica. This node may serve the
    /// partition for only one of two attempts, because it falls behind or catches up, or the partition moves.
    pub(super) fn prepare_to_forward_pinned_write(
        &self,
        route: RoutedRequest<'_>,
        operation: &SessionOperation,
    ) -> Result<(), Failure> {
        let is_pinned = |key: &&[u8]| key.starts_with(PINNED_IDEMPOTENCY_KEY_PREFIX);
        let Some(idempotency_key) = operation.key_for_retry_detection().filter(is_pinned) else {
            return Ok(());
        };
        let target = self.locate_session(route.namespace, route.session_id)?;
        // That attempt took no claim, so the new replicas could not recognize this one.
        if self.coordinator.has_applied_write(target, idempotency_key) {
            return Err(unknown_outcome());
        }
        // The receiver's claim may never reach this node.
        let request_hash = Engine::hash_request(&target.key, idempotency_key);
        self.retry_detector.table(target.partition).record_forwarded(request_hash, self.retry_detector.now());
        Ok(())
    }

    /// Runs an operation on this node, but without its changes if another replica has already applied them.
    pub(super) async fn run_operation_at_most_once(
        &self,
        route: RoutedRequest<'_>,
        target: RequestedSession,
        operation: &mut SessionOperation,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        let run = |operation| self.run_operation_locally(route, target, operation, deadline);
        let Some(write) = self.retry_detector.write_to_claim(target, operation, route.source) else {
            self.check_update_growth(target, operation)?;
            return run(operation).await;
        };
        match (Box::pin(self.retry_detector.claim(&write, deadline)).await?, operation) {
            (ClaimOutcome::Granted(claim), operation) => {
                let apply = async {
                    self.check_update_growth(target, operation)?;
                    run(operation).await
                };
                Box::pin(claim.hold_until_applied(Box::pin(apply), deadline)).await
            }
            // An empty update still checks the session ID, and waits for the requested consistency level.
            (ClaimOutcome::AlreadyApplied, SessionOperation::Update(update)) => {
                let remainder = write.marked_overwrite.as_ref().map(MarkedOverwrite::remainder);
                let mut empty =
                    UpdateSessionRequest::new(remainder.unwrap_or_default(), update.options.clone());
                empty.return_session = update.return_session;
                run(&mut SessionOperation::Update(empty)).await
            }
            // A replica that has a rotation recognizes its retry by the new ID.
            (ClaimOutcome::AlreadyApplied, operation) => run(operation).await,
        }
    }
}

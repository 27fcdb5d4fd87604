//! Runs the operations that issue a session ID, and holds the ID back until a second replica has it.
//!
//! The other replicas report an ID as unknown even if one of them is unreachable. Otherwise, no stale cookie would get
//! a definite response while a node is down. That is correct only if no issued ID depends on a single node.

use std::time::Duration;

use sojourn_base::status::{Failure, Reason};

use super::{IdOptions, SessionRequestService, SessionResponse};
use crate::coordinator::{
    CausalToken, Deadline, OperationOutcome, RequestContext, RevokeSessionRequest, SessionOperation,
    WaitReason,
};

const ABANDONED_SESSION_REASON: &str = "creation_failed";
/// A node that is shutting down is not ready either, but still gets its acknowledgments.
const UNREADY_WAIT_MAX: Duration = Duration::from_millis(100);

impl SessionRequestService {
    /// Runs a create or rotate operation, and returns `new_session_id` in the response. If the operation
    /// fails after its write was applied, the ID is returned in the error instead.
    pub(super) async fn run_operation_with_new_session_id(
        &self,
        context: RequestContext<'_>,
        new_session_id: String,
        id_options: &IdOptions,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        let response = self
            .run_on_coordinator(context, WaitReason::AdmissionControl, id_options, deadline)
            .await
            .map_err(|failure| failure.with_new_session_id(&new_session_id))?;
        self.confirm_new_id(context, &response.outcome, deadline).await?;
        Ok(SessionResponse { new_session_id, ..response })
    }

    /// Waits until a second replica has a new ID, and fails a creation if none confirms it.
    pub(super) async fn confirm_new_id(
        &self,
        context: RequestContext<'_>,
        outcome: &OperationOutcome,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let (OperationOutcome::Created(write) | OperationOutcome::Rotated(write)) = outcome else {
            return Ok(());
        };
        if self.wait_for_second_copy(&write.causal_token, deadline).await? {
            return Ok(());
        }
        match context.operation {
            SessionOperation::Create(create) if create.is_new_id => {
                Err(Box::pin(self.abandon_new_session(context, deadline)).await)
            }
            // The client may repeat its own ID at another node, and a tombstone would end that session.
            SessionOperation::Create(_) => {
                Err(Failure::new(Reason::TimedOut, "no other replica has confirmed the new session"))
            }
            // A rotation cannot be undone. The other replicas know the session, so they do not deny its new ID.
            _ => Ok(()),
        }
    }

    async fn wait_for_second_copy(&self, causal_token: &[u8], deadline: Deadline) -> Result<bool, Failure> {
        let coordinator = &self.coordinator;
        let CausalToken { partition, vector } = CausalToken::decode(causal_token)?;
        let seq = vector.get(&coordinator.engine.origin());
        let wait = deadline.remaining_wait_time(&*coordinator.env.clock);
        let stop_serving = async {
            // The wait cannot fail, because the coordinator owns the sender.
            let _ = coordinator.readiness.watch().wait_for(|is_ready| !is_ready).await;
            tokio::time::sleep(UNREADY_WAIT_MAX).await;
        };
        Ok(tokio::select! {
            biased;
            has_copy = self.replication.wait_for_second_copy(partition, seq, wait) => has_copy,
            () = stop_serving => false,
        })
    }

    /// Revokes a session whose ID nobody will learn, so that its user does not see it. Returns the error for the client.
    async fn abandon_new_session(&self, context: RequestContext<'_>, deadline: Deadline) -> Failure {
        let revoke = RevokeSessionRequest { reason: ABANDONED_SESSION_REASON.into(), ..Default::default() };
        let context = RequestContext { operation: &SessionOperation::Revoke(revoke), ..context };
        let revoked = self
            .run_on_coordinator(context, WaitReason::AdmissionControl, &IdOptions::default(), deadline)
            .await;
        // Under a session limit, the login may have evicted another session.
        let has_no_effect = revoked.is_ok()
            && self
                .coordinator
                .policies()
                .policy(context.namespace)
                .await
                .is_ok_and(|it| it.sessions_max() == 0);
        let may_retry = has_no_effect && !self.coordinator.readiness.is_ready();
        let reason = if may_retry { Reason::NotReady } else { Reason::TimedOut };
        Failure::new(reason, "no other replica has confirmed the new session, so its ID was not issued")
    }
}

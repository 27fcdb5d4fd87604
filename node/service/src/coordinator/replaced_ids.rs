//! Handles replays: requests that use a session ID after a rotation has replaced it.

use sojourn_base::status::Failure;
use sojourn_model::command::Command;
use sojourn_model::session::{Register, Rotation, SessionView};
use sojourn_storage::engine::ExecuteOptions;

use super::validity::{AccessKind, check_presented_id};
use super::{
    Deadline, DenialReason, RequestContext, RequestCoordinator, RequestedSession, RevokeSessionRequest,
    SessionOperation, WaitReason,
};

impl RequestCoordinator {
    /// Fails if the presented session ID never belonged to the session, or if a rotation has replaced it and
    /// its grace period is over. The use of a replaced ID is recorded in the session.
    pub async fn check_session_id(
        &self,
        ids: &Register<Rotation>,
        target: RequestedSession,
        now_ms: u64,
    ) -> Result<(), Failure> {
        let Err(denial) = check_presented_id(ids, AccessKind::Write(target.shown), now_ms) else {
            return Ok(());
        };
        if matches!(denial, DenialReason::ReplacedId { .. }) {
            self.record_use_of_old_session_id(target).await;
        }
        Err(denial.to_failure(now_ms))
    }

    /// Records that a client used an old session ID after a rotation replaced it. The use is always counted
    /// in the metrics. It is also written to the session's record, unless this node has recently written such
    /// a use.
    pub(super) async fn record_use_of_old_session_id(&self, target: RequestedSession) {
        self.counters.record_session_id_replay();
        if !self.router.serves_partition(target.partition)
            || !self.should_record_use_of_old_session_id(target).await
        {
            return;
        }
        let options = ExecuteOptions { shown: target.shown, ..ExecuteOptions::default() };
        match self.engine.execute(target.key, Command::MarkReplay, &options).await {
            Ok(marked) if marked.dot.is_some() => {
                sojourn_base::warn!("a client presented a session ID that was replaced by a rotation");
            }
            Ok(_) => {}
            Err(error) => sojourn_base::debug!(%error, "cannot record the use of a replaced session ID"),
        }
    }

    /// Revokes a session because a client presented one of its replaced IDs.
    ///
    /// # Errors
    /// The write failed, so the session may still be valid.
    pub async fn revoke_after_use_of_old_session_id(
        &self,
        namespace: &str,
        target_session: RequestedSession,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let Some(record) = self.engine.read(target_session.key).await? else { return Ok(()) };
        let view = SessionView::open(&record.state, &self.decode_limits)?;
        if view.has_ended() {
            return Ok(());
        }
        // The presented ID would be rejected as replaced, so the revocation uses the session's current ID.
        let target_session = RequestedSession { shown: view.rotations().current_secret(), ..target_session };
        let revoke =
            RevokeSessionRequest { reason: "replaced_id".to_owned(), ..RevokeSessionRequest::default() };
        let context =
            RequestContext { namespace, target_session, operation: &SessionOperation::Revoke(revoke) };
        self.resume_request(context, WaitReason::AdmissionControl, deadline).await.map(drop)
    }

    async fn should_record_use_of_old_session_id(&self, target: RequestedSession) -> bool {
        let Ok(now_ms) = self.engine.trusted_wall_ms() else { return false };
        let Ok(Some(record)) = self.engine.read(target.key).await else { return false };
        SessionView::open(&record.state, &self.decode_limits).is_ok_and(|view| {
            view.invalidated_id_uses().rate_limit_allows_recording(self.router.local_replica(), now_ms)
        })
    }
}

impl RequestCoordinator {
    #[deprecated(note = "renamed to `revoke_after_use_of_old_session_id`")]
    #[doc(hidden)]
    pub async fn end_by_replaced_id(
        &self,
        namespace: &str,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        self.revoke_after_use_of_old_session_id(namespace, target, deadline).await
    }
}

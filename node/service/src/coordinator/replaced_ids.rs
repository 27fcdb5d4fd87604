//! Handles replays: requests that use a session ID after a rotation has replaced it.

use sojourn_base::status::{Failure, Reason, UNREACHABLE_REGIONS_METADATA_KEY};
use sojourn_model::command::Command;
use sojourn_model::session::{Register, Rotation, SessionIdStatus, SessionValidity, SessionView};
use sojourn_storage::engine::ExecuteOptions;

use super::principals::SessionListEntryId;
use super::validity::check_presented_id;
use super::verdict::AccessKind;
use super::{
    Deadline, DenialReason, RequestContext, RequestCoordinator, RequestedSession, RevokeSessionRequest,
    SessionOperation, WaitReason,
};

const REUSED_ID_REASON: &str = "replaced_id";

impl RequestCoordinator {
    /// Fails if the presented session ID never belonged to the session, or if a rotation has replaced it and
    /// its grace period is over. The use of a replaced ID is recorded in the session.
    pub async fn check_session_id(
        &self,
        ids: &Register<Rotation>,
        target: RequestedSession,
        now_ms: u64,
    ) -> Result<(), Failure> {
        let Err(denial) =
            check_presented_id(ids, AccessKind::Write(target.shown), |id| ids.check_id(id, now_ms))
        else {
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
        let mut view = SessionView::open(&record.state, &self.decode_limits)?;
        if view.has_ended() {
            return Ok(());
        }
        self.endings().end_renamed_keys(target_session.key, &record.state).await;
        // The tombstone needs no ID, so a thief cannot outrun it by rotating the ID again.
        self.endings().write_tombstone(target_session.key, &record.state, REUSED_ID_REASON, deadline).await?;
        if let Some(auth) = view.take_auth_state()? {
            self.principals()
                .remove_from_session_list(
                    &SessionListEntryId::new(namespace, auth.principal, target_session.key),
                    deadline,
                )
                .await;
        }
        // Repeating the revocation waits for the consistency and durability of the namespace's policy.
        let revoke =
            RevokeSessionRequest { reason: REUSED_ID_REASON.to_owned(), ..RevokeSessionRequest::default() };
        let context =
            RequestContext { namespace, target_session, operation: &SessionOperation::Revoke(revoke) };
        self.resume_request(context, WaitReason::AdmissionControl, deadline).await.map(drop)
    }

    /// Ends a session if a rotation failed because its ID had been used before. Returns the error to report.
    pub(crate) async fn end_session_if_id_was_reused(
        &self,
        namespace: &str,
        target: RequestedSession,
        failure: Failure,
        deadline: Deadline,
    ) -> Failure {
        let rejection = match failure.reason() {
            Reason::SessionRotated => Some(failure.clone()),
            Reason::SessionNotFound if failure.metadata_value(UNREACHABLE_REGIONS_METADATA_KEY).is_none() => {
                self.reject_forgotten_id(target).await
            }
            _ => None,
        };
        let Some(rejection) = rejection else { return failure };
        self.revoke_after_use_of_old_session_id(namespace, target, deadline).await.err().unwrap_or(rejection)
    }

    /// Treats an ID that no region knows as a replaced one, if the session has had more IDs than it remembers. That
    /// gives a forger nothing: every rotated ID contains the first one, which always counts as replaced.
    async fn reject_forgotten_id(&self, target: RequestedSession) -> Option<Failure> {
        let now_ms = self.engine.trusted_wall_ms().ok()?;
        let record = self.engine.read(target.key).await.ok()??;
        let view = SessionView::open(&record.state, &self.decode_limits).ok()?;
        let is_forgotten = view.liveness(now_ms) == SessionValidity::Live
            && view.rotations().may_have_forgotten_ids()
            && view.check_id(&target.shown, now_ms) == SessionIdStatus::Unknown;
        is_forgotten.then(|| {
            self.counters.record_session_id_replay();
            DenialReason::for_replaced_id(view.rotations()).to_failure(now_ms)
        })
    }

    async fn should_record_use_of_old_session_id(&self, target: RequestedSession) -> bool {
        let Ok(now_ms) = self.engine.trusted_wall_ms() else { return false };
        let Ok(Some(record)) = self.engine.read(target.key).await else { return false };
        SessionView::open(&record.state, &self.decode_limits).is_ok_and(|view| {
            view.invalidated_id_uses().rate_limit_allows_recording(self.router.local_replica(), now_ms)
        })
    }
}

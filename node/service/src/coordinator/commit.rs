//! Commits one command at this replica, then waits for the fsync and the confirmations that its options require.

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::Command;
use sojourn_model::session::SessionView;
use sojourn_model::session::identity::LoginAgreement;
use sojourn_model::step::SessionCommandError;
use sojourn_replication::Consistency;
use sojourn_storage::engine::{CommittedWrite, Durability, EngineError};

use super::options::ResolvedWriteOptions;
use super::pending::{PendingCommit, PendingConfirmation};
use super::validation::check_idempotency_key;
use super::{
    AttemptError, AttemptResult, Deadline, DenialReason, RequestCoordinator, RequestedSession,
    ResumableRequestState, WaitReason,
};

impl RequestCoordinator {
    /// Commits a command without checking that the session is valid, and waits for the required durability
    /// and consistency. Used for principal records, policy records and imports.
    pub async fn write_without_validity_check(
        &self,
        target: RequestedSession,
        command: Command,
        resolved_options: ResolvedWriteOptions,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let attempt = |progress: &mut ResumableRequestState| {
            self.try_commit_command(target, &command, &resolved_options, progress)?;
            Self::check_write_synced_and_replicated(target, &resolved_options, progress).cloned()
        };
        self.run_request_to_completion(WaitReason::AdmissionControl, deadline, attempt).await
    }

    /// Commits `command` on this replica, and stores the result in `progress`. Does nothing if an earlier
    /// attempt of the same request has already committed it. [`Self::check_write_synced_and_replicated`] returns the
    /// stored result.
    pub(super) fn try_commit_command(
        &self,
        target_session: RequestedSession,
        command: &Command,
        resolved_options: &ResolvedWriteOptions,
        progress: &mut ResumableRequestState,
    ) -> AttemptResult<()> {
        if progress.commit_result.is_finished() {
            return Ok(());
        }
        check_idempotency_key(&resolved_options.client_options.idempotency_key)?;
        self.require_caught_up_to_causal_token(
            &resolved_options.client_options.causal_token,
            target_session,
            progress,
        )?;
        let options = resolved_options.to_execute_options(target_session);
        let Some((committed, block)) = self.engine.try_execute(target_session.key, command, &options) else {
            progress.require_admission()?;
            let causal_token = resolved_options.client_options.causal_token.clone();
            let commit = PendingCommit { target_session, command: command.clone(), options, causal_token };
            return Err(AttemptError::MustWait(WaitReason::CommitWaitingForStorage(Box::new(commit))));
        };
        self.counters.add_served_write();
        progress.unsynced_log_block = block.filter(|_| options.durability == Durability::Synced);
        progress.commit_result.set_result(Ok(committed));
        Ok(())
    }

    /// Returns the committed write once it meets the requested durability and consistency level. Until then,
    /// returns `MustWait`, so that the caller waits for the fsync or for confirmations from other replicas.
    /// Call this after [`Self::try_commit_command`].
    pub(super) fn check_write_synced_and_replicated<'p>(
        target_session: RequestedSession,
        resolved_options: &ResolvedWriteOptions,
        progress: &'p ResumableRequestState,
    ) -> AttemptResult<&'p CommittedWrite> {
        let committed = progress.commit_result.result_or_must_wait_error(|| WaitReason::AdmissionControl)?;
        if let Some(block) = progress.unsynced_log_block {
            progress.log_sync_result.result_or_must_wait_error(|| WaitReason::LogBlockSync(block))?;
        }
        let consistency = resolved_options.client_options.consistency.unwrap_or_default();
        if consistency != Consistency::LocalOne {
            let confirmation =
                || PendingConfirmation { target_session, committed_write: committed.clone(), consistency };
            progress
                .replica_confirmation_result
                .result_or_must_wait_error(|| WaitReason::ReplicaConfirmations(Box::new(confirmation())))?;
        }
        Ok(committed)
    }

    /// Commits a command, waiting as needed for log space, disk reads and the fsync. If this node finds the
    /// session missing or expired, or lacks some of its writes, it queries the other replicas and retries
    /// once.
    pub(super) async fn commit_waiting_for_io(
        &self,
        commit: PendingCommit,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let PendingCommit { target_session, command, options, causal_token } = commit;
        self.counters.add_served_write();
        let is_session_record = target_session.key.is_session();
        let committed = match self.engine.execute(target_session.key, command.clone(), &options).await {
            Err(EngineError::Refused(SessionCommandError::Partial)) => {
                self.fetch_rest_of_incomplete_record(target_session, deadline).await;
                self.engine.execute(target_session.key, command, &options).await
            }
            Err(EngineError::Refused(SessionCommandError::NotFound | SessionCommandError::Expired))
                if is_session_record =>
            {
                self.look_up_session_on_replicas(target_session, &causal_token, deadline).await?;
                self.engine.execute(target_session.key, command, &options).await
            }
            outcome => outcome,
        };
        match committed {
            Ok(committed) => Ok(committed),
            Err(error) => Err(self.handle_rejected_write(target_session, error).await),
        }
    }

    /// Converts the engine's rejection of a write into the error for the client. If the write used a session
    /// ID that a rotation has replaced, records that use in the session.
    pub(super) async fn handle_rejected_write(
        &self,
        target: RequestedSession,
        error: EngineError,
    ) -> Failure {
        match error {
            // The engine reports only that the session was revoked. The time and the reason are in the
            // record.
            EngineError::Refused(SessionCommandError::Revoked) => match self
                .revoked_or_rotated_error(target)
                .await
            {
                // A `Create` with the ID of an expired session finds neither a tombstone nor a rotation.
                failure if failure.reason() == Reason::SessionRotated => SessionCommandError::Revoked.into(),
                failure => failure,
            },
            EngineError::Refused(SessionCommandError::Rotated) => {
                self.record_use_of_old_session_id(target).await;
                self.revoked_or_rotated_error(target).await
            }
            error => error.into(),
        }
    }

    /// Builds the error for a revoked session or a replaced session ID, with the details from the record.
    async fn revoked_or_rotated_error(&self, target: RequestedSession) -> Failure {
        let Ok(Some(record)) = self.engine.read(target.key).await else {
            return SessionCommandError::Revoked.into();
        };
        let now_ms = self.env.clock.wall_ms();
        match SessionView::open(&record.state, &self.decode_limits) {
            Ok(view) if view.revocation().is_some() => {
                DenialReason::for_revoked_session(&view).to_failure(now_ms)
            }
            Ok(view) if view.login_agreement() == Ok(LoginAgreement::Conflict) => {
                match self.find_denial_reason(target.key, &record.state, now_ms).await {
                    Ok(denial) => denial.unwrap_or(DenialReason::Revoked(None)).to_failure(now_ms),
                    Err(failure) => failure,
                }
            }
            Ok(view) => DenialReason::for_replaced_id(view.rotations()).to_failure(now_ms),
            Err(error) => error.into(),
        }
    }
}

//! The steps that all session writes share: checking validity, listing a login, committing, and building the
//! response.

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Command};
use sojourn_model::directory::period;
use sojourn_model::directory::provider_logout::written_claims;
use sojourn_model::session::SessionView;
use sojourn_storage::engine::CommittedWrite;

use super::attempt::move_failure_to_inner_result;
use super::denial::InvalidSessionHandler;
use super::principals::{EffectivePolicy, PendingLogin, SessionListEntryId};
use super::verdict::AccessKind;
use super::write_plan::{StateBeforeWrite, WritePlan, login_principal_of_command};
use super::{
    AttemptError, AttemptResult, CausalToken, DenialReason, LiveSession, RequestContext, RequestCoordinator,
    RequestedSession, ResumableRequestState, WaitReason,
};

/// The result of a write to a session.
#[derive(Clone, Debug, Default)]
pub struct WriteResult {
    /// The session after the write, if the request asked for it.
    pub session: Option<LiveSession>,
    /// A causal token that covers the write. A later request that passes it to any node sees the write.
    pub causal_token: Bytes,
    /// When the session expires unless it is used again, in milliseconds since the Unix epoch. 0 if unknown,
    /// for example because the session no longer existed when the write was retried.
    pub expires_at_ms: u64,
    /// How long the session stays valid after its last use, in milliseconds. It equals `expires_at_ms` minus
    /// the time of the last touch.
    pub ttl_from_last_use_ms: u64,
}

/// Returns the validated, ready-to-commit write in `saved_plan`. If it is empty, first calls `plan` to fill
/// it. Later attempts of the request thereby skip the validation.
pub(super) fn get_or_create_write_plan<'p, 'a>(
    saved_plan: &'p mut Option<WritePlan<'a>>,
    plan: impl FnOnce() -> AttemptResult<WritePlan<'a>>,
) -> AttemptResult<&'p mut WritePlan<'a>> {
    match saved_plan {
        Some(plan) => Ok(plan),
        None => Ok(saved_plan.insert(plan()?)),
    }
}

impl RequestCoordinator {
    /// Checks that a session is valid for a write, and returns its current principal and absolute deadline.
    pub(super) fn check_session_writable(
        &self,
        requested_session: RequestedSession,
        causal_token: &Bytes,
        policy: &EffectivePolicy,
        progress: &ResumableRequestState,
    ) -> AttemptResult<StateBeforeWrite> {
        // The presented ID may come from a rotation that has not arrived yet.
        self.require_caught_up_to_causal_token(causal_token, requested_session, progress)?;
        let denials = InvalidSessionHandler { requested_session, causal_token, progress };
        denials.fail_if_already_denied()?;
        let now_ms = self.now_ms_if_clock_trusted(progress)?;
        let state = progress
            .loaded_records
            .try_get_encoded_state(&self.engine, requested_session.key)
            .map_err(|error| denials.handle_read_error(error))?;
        let state = state.ok_or_else(|| denials.handle_not_found())?;
        let mut view = SessionView::open(&state, &self.decode_limits)?;
        let access = AccessKind::Write(requested_session.shown);
        let valid = match self.check_session_validity(
            &mut view,
            requested_session.key,
            access,
            policy,
            now_ms,
            &progress.loaded_records,
        )? {
            Ok(valid) => valid,
            // Leave these cases to the engine, which rejects the write unless it is a retry of one that
            // was already applied.
            Err(DenialReason::Revoked(_)) => return Ok(StateBeforeWrite::default()),
            Err(DenialReason::LocalRecordIncomplete)
                if progress.incomplete_record_fetch_result.is_finished() =>
            {
                return Ok(StateBeforeWrite::default());
            }
            Err(denial) => return Err(denials.handle_denial(denial, now_ms)),
        };
        // Principal records expire, so a session without an absolute timeout must be listed again in each new
        // period.
        if let Some(principal) =
            valid.principal().filter(|_| period::must_readd_to_user_session_list(&view, now_ms))
        {
            let listing = || SessionListEntryId::new(view.namespace(), principal, requested_session.key);
            progress
                .list_entry_renewal_result
                .result_or_must_wait_error(|| WaitReason::RenewUserSessionListEntry(listing()))?;
        }
        let auth = valid.auth.as_ref().filter(|_| progress.has_passed_admission_control);
        let principal = auth.map(|auth| auth.principal.to_owned());
        Ok(StateBeforeWrite {
            principal,
            absolute_deadline_ms: view.absolute_deadline_ms(),
            revoked_record: None,
        })
    }

    /// Commits a validated write. If the write logs a principal (user) in or out, also updates that
    /// principal's list of sessions.
    pub(super) fn commit_planned_write<'p>(
        &self,
        namespace: &str,
        plan: &mut WritePlan<'_>,
        progress: &'p mut ResumableRequestState,
    ) -> AttemptResult<(&'p CommittedWrite, &'p ResumableRequestState)> {
        let target = plan.target_session;
        if needs_listing(&plan.command) {
            // Write the list entry first, so that a crash cannot leave a valid session missing from the list.
            let listed = progress.add_to_user_sessions_result.result_or_must_wait_error(|| {
                WaitReason::AddToUserSessionList(PendingLogin::new(namespace, plan))
            })?;
            if let Some(auth) =
                session_changes_mut(plan.command.to_mut()).and_then(|changes| changes.set_auth.as_mut())
            {
                auth.epoch_seen.clone_from(&listed.seen_logouts);
                // An older node would show the last user to clients.
                if self.engine.is_upgrade_finalized() {
                    auth.request_last_user();
                }
            }
        }
        let committed = self.try_commit_command(target, &plan.command, &plan.resolved_options, progress);
        let progress = &*progress;
        // Hold back a failure until the list entry of a rejected login has been removed.
        let result = move_failure_to_inner_result(committed.and_then(|()| {
            if let Some(displaced) = progress.displaced_sessions() {
                progress.loaded_records.ending.try_evict(displaced)?;
            }
            Self::check_write_synced_and_replicated(target, &plan.resolved_options, progress)
        }))?;

        let previous_principal = plan.state_before_write.principal.as_deref();
        let new_principal = login_principal_of_command(&plan.command)
            .filter(|new_principal| previous_principal != Some(new_principal));
        let principal_to_remove = match &result {
            Ok(_) if new_principal.is_some() || matches!(*plan.command, Command::Revoke { .. }) => {
                previous_principal
            }
            // Remove the entry of a rejected login. Keep it if the write may have been applied.
            Err(failure) if failure.guarantees_no_effect() => new_principal,
            _ => None,
        };
        if let Some(principal) = principal_to_remove.filter(|principal| !principal.is_empty()) {
            progress.session_list_removal_result.result_or_must_wait_error(|| {
                WaitReason::SessionListRemoval(SessionListEntryId::new(namespace, principal, target.key))
            })?;
        }
        Ok((result?, progress))
    }

    /// Builds the response to a committed write. If the write rotated the session ID, `context.target` must
    /// identify the new ID.
    pub(super) fn build_write_result(
        &self,
        context: RequestContext<'_>,
        committed: &CommittedWrite,
        return_session: bool,
        progress: &ResumableRequestState,
    ) -> AttemptResult<WriteResult> {
        let causal_token = CausalToken::encode(context.target_session.partition, &committed.vector);
        let mut written = WriteResult { causal_token, ..WriteResult::default() };
        if return_session {
            let session = move_failure_to_inner_result(self.read_session_after_write(
                context,
                &committed.state,
                progress,
            ))?;
            written.session = Some(session.map_err(convert_retryable_error_to_timeout)?);
        }
        if let Ok(view) = SessionView::open(&committed.state, &self.decode_limits) {
            written.expires_at_ms = view.expires_at_ms();
            written.ttl_from_last_use_ms = written.expires_at_ms.saturating_sub(view.last_seen_ms());
        }
        Ok(written)
    }

    fn read_session_after_write(
        &self,
        context: RequestContext<'_>,
        state: &Bytes,
        progress: &ResumableRequestState,
    ) -> AttemptResult<LiveSession> {
        let requested_session = context.target_session;
        let denials = InvalidSessionHandler { requested_session, causal_token: &Bytes::new(), progress };
        denials.fail_if_already_denied()?;
        let policy = &self
            .principals_and_policies
            .try_get_namespace_policy(context.namespace, &progress.loaded_records)?;
        let now_ms = self.now_ms_if_clock_trusted(progress)?;
        let mut view = SessionView::open(state, &self.decode_limits)?;
        let access = AccessKind::Read(requested_session.shown);
        match self.check_session_validity(
            &mut view,
            requested_session.key,
            access,
            policy,
            now_ms,
            &progress.loaded_records,
        )? {
            Ok(valid) => Ok(valid.into_record(view, now_ms).into_session()?),
            Err(denial @ DenialReason::ReplacedId { .. }) => Err(denials.handle_denial(denial, now_ms)),
            // Skip the lookup: `state` is the result of this write, and no other replica can change it.
            Err(denial) => Err(AttemptError::Failed(denial.to_failure(now_ms))),
        }
    }
}

/// Returns whether a command writes a login or an OIDC claim, by which a logout must be able to find the session.
pub(super) fn needs_listing(command: &Command) -> bool {
    command
        .changes()
        .is_some_and(|changes| changes.set_auth.is_some() || written_claims(changes).next().is_some())
}

fn session_changes_mut(command: &mut Command) -> Option<&mut Changes> {
    match command {
        Command::Create(create) => Some(&mut create.changes),
        Command::Update(update) => Some(&mut update.changes),
        Command::Rotate(rotate) => Some(&mut rotate.update.changes),
        _ => None,
    }
}

/// Converts an error from reading a session back after a write. A retryable error becomes a timeout error,
/// because the write has been applied and a retry would apply it twice.
fn convert_retryable_error_to_timeout(failure: Failure) -> Failure {
    if failure.reason().retry_after_ms() == 0 {
        return failure;
    }
    sojourn_base::debug!(reason = failure.reason().as_str(), "cannot read a session back after a write");
    let message = "the write may have been applied, but the session cannot be read back right now";
    Failure::new(Reason::TimedOut, message)
}

//! Rotates the ID of a valid session.

use std::borrow::Cow;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{AttributePrecondition, Command, Reply, RotateSessionId, Update};
use sojourn_model::session::rotation::OLD_ID_GRACE_PERIOD_MS_MAX;
use sojourn_model::session::{SessionIdStatus, SessionView};

use super::attempt::move_failure_to_inner_result;
use super::operation::RotateSessionRequest;
use super::write::get_or_create_write_plan;
use super::write_plan::WritePlan;
use super::{
    AttemptResult, RequestContext, RequestCoordinator, RequestedSession, ResumableRequestState,
    SessionChanges, WaitReason, WriteResult,
};

/// The default time for which the old session ID stays valid after a rotation, in milliseconds. Not used if
/// the rotation includes a login.
const ROTATION_GRACE_MS_DEFAULT: u64 = 30_000;

impl RequestCoordinator {
    pub(super) fn try_rotate_session_id<'a>(
        &self,
        context: RequestContext<'a>,
        request: &'a RotateSessionRequest,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut ResumableRequestState,
    ) -> AttemptResult<WriteResult> {
        progress.require_admission()?;
        let rotated = RequestContext {
            target_session: RequestedSession { shown: request.new_id, ..context.target_session },
            ..context
        };
        let plan =
            get_or_create_write_plan(plan, || self.plan_rotation(context, rotated, request, progress))?;
        let (committed, progress) = self.commit_planned_write(context.namespace, plan, progress)?;
        // For a known idempotency key, the engine returns the original write's reply. Any other reply means
        // that the key was reused.
        if committed.reply != (Reply::Rotated { secret: request.new_id }) {
            let message = "options.idempotency_key was already used for a different change to this session";
            let failure = Failure::new(Reason::IdempotencyKeyReused, message);
            return Err(failure.with_metadata("field", "options.idempotency_key").into());
        }
        self.build_write_result(rotated, committed, request.return_session, progress)
    }

    fn plan_rotation<'a>(
        &self,
        context: RequestContext<'_>,
        rotated: RequestContext<'_>,
        request: &'a RotateSessionRequest,
        progress: &ResumableRequestState,
    ) -> AttemptResult<WritePlan<'a>> {
        let RotateSessionRequest { changes: SessionChanges { changes, device }, options, .. } = request;
        let grace_ms = resolve_old_id_grace_period_ms(request.grace_ms, changes.set_auth.is_some())?;
        // The client may be retrying a rotation that another node has applied. Then the old ID is not a replay.
        self.require_caught_up_to_causal_token(&options.causal_token, context.target_session, progress)?;
        progress.replica_lookup_result.result_or_must_wait_error(|| {
            WaitReason::SessionLookupOnReplicas(context.target_session, options.causal_token.clone())
        })?;
        let context = if self.is_current_id(rotated.target_session, progress)? { rotated } else { context };
        let expected =
            progress.requires_same_login.then(AttributePrecondition::same_login).into_iter().collect();
        let update = Update { changes: changes.clone(), touch: request.touch, expected, ..Update::default() };
        let command = Command::Rotate(RotateSessionId { secret: request.new_id, grace_ms, update });
        self.plan_write(context, Cow::Owned(command), device, options, progress)
    }

    /// Returns whether the ID in `target` is already the session's current ID.
    fn is_current_id(
        &self,
        target: RequestedSession,
        progress: &ResumableRequestState,
    ) -> AttemptResult<bool> {
        let Ok(Some(state)) = move_failure_to_inner_result(
            progress.loaded_records.try_get_encoded_state(&self.engine, target.key),
        )?
        else {
            return Ok(false);
        };
        Ok(SessionView::open(&state, &self.decode_limits)?.check_id(&target.shown, 0)
            == SessionIdStatus::Current)
    }
}

/// Validates the requested grace period for the old session ID, or returns the default, in milliseconds. A
/// rotation at login allows no grace period, because the pre-login ID must not give access to the logged-in
/// session.
fn resolve_old_id_grace_period_ms(requested_ms: Option<u64>, is_login: bool) -> Result<u64, Failure> {
    match requested_ms {
        None if is_login => Ok(0),
        None => Ok(ROTATION_GRACE_MS_DEFAULT),
        Some(0) => Ok(0),
        Some(_) if is_login => {
            Err(Failure::invalid_field("grace_ms", "unset or 0 when changes.set_auth is set"))
        }
        Some(grace_ms) if grace_ms <= OLD_ID_GRACE_PERIOD_MS_MAX => Ok(grace_ms),
        Some(actual) => {
            let allowed = format!("at most {OLD_ID_GRACE_PERIOD_MS_MAX}");
            Err(Failure::invalid_field("grace_ms", &allowed).with_metadata("actual", actual))
        }
    }
}

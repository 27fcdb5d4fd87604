//! Creates a session.

use std::borrow::Cow;

use sojourn_model::command::{Command, Create};
use sojourn_model::session::SessionLimits;
use sojourn_model::session::retention::UNLIMITED_TIMEOUT_MS;

use super::operation::CreateSessionRequest;
use super::principals::check_device_name;
use super::write::get_or_create_write_plan;
use super::write_plan::{StateBeforeWrite, WritePlan};
use super::{
    AttemptResult, RequestContext, RequestCoordinator, ResolvedWriteOptions, ResumableRequestState,
    WriteResult,
};

impl CreateSessionRequest {
    /// Returns the command, with the timeouts that `limits` give the session.
    pub(super) fn to_command(&self, namespace: &str, limits: &SessionLimits) -> Create {
        let mut create = Create {
            namespace: namespace.into(),
            idle_timeout_ms: timeout_or_default(self.idle_timeout_ms, limits.idle_timeout_ms_default),
            absolute_timeout_ms: timeout_or_default(
                self.absolute_timeout_ms,
                limits.absolute_timeout_ms_default,
            ),
            changes: self.changes.changes.clone(),
        };
        if self.clamp_timeouts {
            create.idle_timeout_ms = limits.clamp_idle_timeout_ms(create.idle_timeout_ms);
            create.absolute_timeout_ms = limits.clamp_absolute_timeout_ms(create.absolute_timeout_ms);
        }
        create
    }
}

impl RequestCoordinator {
    pub(super) fn try_create_session<'a>(
        &self,
        context: RequestContext<'a>,
        request: &'a CreateSessionRequest,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut ResumableRequestState,
    ) -> AttemptResult<WriteResult> {
        progress.require_admission()?;
        let plan = get_or_create_write_plan(plan, || self.plan_session_creation(context, request, progress))?;
        let (committed, progress) = self.commit_planned_write(context.namespace, plan, progress)?;
        self.build_write_result(context, committed, true, progress)
    }

    fn plan_session_creation<'a>(
        &self,
        context: RequestContext<'_>,
        request: &'a CreateSessionRequest,
        progress: &ResumableRequestState,
    ) -> AttemptResult<WritePlan<'a>> {
        let policy = &self
            .principals_and_policies
            .try_get_namespace_policy(context.namespace, &progress.loaded_records)?
            .policy;
        let client_options = request.options.clone().with_policy_defaults(policy);
        let mut limits = policy.effective_limits(&self.session_limits);
        let mut create = request.to_command(context.namespace, &limits);
        if request.open_ended && policy.absolute_timeout_ms.is_none() && limits.allows_unlimited_lifetime() {
            create.absolute_timeout_ms = UNLIMITED_TIMEOUT_MS;
            limits.absolute_timeout_ms_max = UNLIMITED_TIMEOUT_MS;
        }
        let absolute_deadline_ms = self.engine.trusted_wall_ms()?.saturating_add(create.absolute_timeout_ms);
        check_device_name(&request.changes.device)?;
        Ok(WritePlan {
            target_session: context.target_session,
            command: Cow::Owned(Command::Create(create)),
            resolved_options: ResolvedWriteOptions {
                client_options,
                session_limits: Some(limits.into()),
                needs_revocation_receipt: false,
                is_session_id_newly_generated: request.is_new_id,
            },
            device_name: &request.changes.device,
            state_before_write: StateBeforeWrite { absolute_deadline_ms, ..StateBeforeWrite::default() },
        })
    }
}

/// Returns `requested_ms`, or `default_ms` if it is 0.
fn timeout_or_default(requested_ms: u64, default_ms: u64) -> u64 {
    if requested_ms == 0 { default_ms } else { requested_ms }
}

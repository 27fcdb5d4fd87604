//! The update and touch operations on a session.

use std::borrow::Cow;

use sojourn_model::command::{Command, Update};
use sojourn_model::session::AuthState;
use sojourn_replication::Consistency;
use sojourn_storage::engine::Durability;

use super::operation::{TouchSessionRequest, UpdateSessionRequest};
use super::principals::check_device_name;
use super::write::{get_or_create_write_plan, needs_listing};
use super::write_plan::WritePlan;
use super::{
    AttemptResult, RequestContext, RequestCoordinator, ResolvedWriteOptions, ResumableRequestState,
    WriteOptions, WriteResult,
};

impl UpdateSessionRequest {
    /// Creates a request that has no device name and does not return the session.
    #[must_use]
    pub fn new(update: Update, options: WriteOptions) -> Self {
        Self { command: Command::Update(update), device_name: String::new(), return_session: false, options }
    }

    /// Returns the requested changes and their preconditions.
    pub(crate) fn requested_update(&self) -> Cow<'_, Update> {
        match &self.command {
            Command::Update(update) => Cow::Borrowed(update),
            _ => Cow::default(),
        }
    }
}

impl RequestCoordinator {
    pub(super) fn try_update_session<'a>(
        &self,
        context: RequestContext<'a>,
        request: &'a UpdateSessionRequest,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut ResumableRequestState,
    ) -> AttemptResult<WriteResult> {
        // Listing a login and reading the session back may both need a wait, so admission must come before
        // the write.
        if request.return_session || needs_listing(&request.command) {
            progress.require_admission()?;
        }
        let command = Cow::Borrowed(&request.command);
        let plan = get_or_create_write_plan(plan, || {
            self.plan_write(context, command, &request.device_name, &request.options, progress)
        })?;
        let (committed, progress) = self.commit_planned_write(context.namespace, plan, progress)?;
        self.build_write_result(context, committed, request.return_session, progress)
    }

    pub(super) fn try_touch_session<'a>(
        &self,
        context: RequestContext<'a>,
        request: &TouchSessionRequest,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut ResumableRequestState,
    ) -> AttemptResult<WriteResult> {
        let command = Cow::Owned(Command::touch(request.idle_timeout_ms, request.exact_deadline));
        let plan = get_or_create_write_plan(plan, || {
            self.plan_write(context, command, "", &request.options, progress)
        })?;
        let (committed, progress) = self.commit_planned_write(context.namespace, plan, progress)?;
        self.build_write_result(context, committed, false, progress)
    }

    /// Checks that the session is valid, and prepares `command` for commit.
    pub(super) fn plan_write<'a>(
        &self,
        context: RequestContext<'_>,
        command: Cow<'a, Command>,
        device_name: &'a str,
        client_options: &WriteOptions,
        progress: &ResumableRequestState,
    ) -> AttemptResult<WritePlan<'a>> {
        let effective = self
            .principals_and_policies
            .try_get_namespace_policy(context.namespace, &progress.loaded_records)?;
        let client_options = client_options.clone().with_policy_defaults(&effective.policy);
        let waits_after_commit = client_options.consistency.unwrap_or_default() != Consistency::LocalOne
            || client_options.durability.unwrap_or_default() == Durability::Synced;
        // A request that is rejected as overloaded must have changed nothing, so it is admitted before the
        // commit.
        if waits_after_commit {
            progress.require_admission()?;
        }
        let state_before_write = self.check_session_writable(
            context.target_session,
            &client_options.causal_token,
            &effective,
            progress,
        )?;
        check_device_name(device_name)?;
        // An empty login is a logout, which must work even if the session exceeds a limit.
        let is_logout = command.changes().is_some_and(|changes| {
            changes.set_auth.as_ref().is_some_and(|auth| {
                *auth == AuthState { auth_time_ms: auth.auth_time_ms, ..AuthState::default() }
            }) && changes.set_attributes.is_empty()
                && changes.add_counters.is_empty()
                && changes.change_sets.iter().all(|set| set.add.is_empty())
        });
        let session_limits = if is_logout {
            effective.session_limits.without_size_limits().into()
        } else {
            effective.session_limits.clone()
        };
        let resolved_options = ResolvedWriteOptions {
            client_options,
            session_limits: Some(session_limits),
            ..ResolvedWriteOptions::default()
        };
        Ok(WritePlan {
            target_session: context.target_session,
            command,
            resolved_options,
            device_name,
            state_before_write,
        })
    }
}

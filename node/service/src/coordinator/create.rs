//! Creates a session.

use std::borrow::Cow;

use sojourn_model::command::{Command, Create};
use sojourn_model::session::retention::OPEN_ENDED_MS;

use super::principals::check_device;
use super::write::{Before, Plan, planned};
use super::{Attempt, Call, Coordinator, Progress, SessionChanges, Terms, WriteOptions, Written};

/// A request to create a session.
#[derive(Clone, Default)]
pub struct CreateSession {
    /// The idle timeout in milliseconds, or 0 for the policy's default.
    pub idle_timeout_ms: u64,
    /// The absolute timeout in milliseconds, or 0 for the policy's default.
    pub absolute_timeout_ms: u64,
    /// Whether to clamp out-of-range timeouts to the nearest allowed value instead of rejecting the request.
    pub clamp_timeouts: bool,
    /// Whether the session has no absolute timeout. Ignored if the policy sets one.
    pub open_ended: bool,
    /// The session's initial content.
    pub changes: SessionChanges,
    /// Whether the session ID was randomly generated for this request, so that no session can have it yet.
    pub is_new_id: bool,
    /// The write's consistency level, durability, idempotency key and causal token.
    pub options: WriteOptions,
}

impl Coordinator {
    pub(super) fn create<'a>(
        &self,
        call: Call<'a>,
        request: &'a CreateSession,
        plan: &mut Option<Plan<'a>>,
        progress: &mut Progress,
    ) -> Attempt<Written> {
        progress.require_admission()?;
        let plan = planned(plan, || self.plan_create(call, request, progress))?;
        let (committed, progress) = self.apply(call.namespace, plan, progress)?;
        self.written(call, committed, true, progress)
    }

    fn plan_create<'a>(
        &self,
        call: Call<'_>,
        request: &'a CreateSession,
        progress: &Progress,
    ) -> Attempt<Plan<'a>> {
        let policy = &self.records.policy(call.namespace, &progress.loaded)?.policy;
        let options = request.options.clone().with_levels_of(policy);
        let mut limits = policy.limits(&self.limits);
        let mut create = Create {
            namespace: call.namespace.into(),
            idle_timeout_ms: or_default(request.idle_timeout_ms, limits.idle_timeout_ms_default),
            absolute_timeout_ms: or_default(request.absolute_timeout_ms, limits.absolute_timeout_ms_default),
            changes: request.changes.changes.clone(),
        };
        if request.clamp_timeouts {
            create.idle_timeout_ms = limits.nearest_idle_timeout_ms(create.idle_timeout_ms);
            create.absolute_timeout_ms = limits.nearest_absolute_timeout_ms(create.absolute_timeout_ms);
        }
        if request.open_ended && policy.absolute_timeout_ms.is_none() && limits.allow_open_end() {
            (create.absolute_timeout_ms, limits.absolute_timeout_ms_max) = (OPEN_ENDED_MS, OPEN_ENDED_MS);
        }
        let deadline_ms = self.engine.trusted_wall_ms()?.saturating_add(create.absolute_timeout_ms);
        check_device(&request.changes.device)?;
        Ok(Plan {
            target: call.target,
            command: Cow::Owned(Command::Create(create)),
            terms: Terms {
                options,
                limits: Some(limits.into()),
                receipt: false,
                is_new_key: request.is_new_id,
            },
            device: &request.changes.device,
            before: Before { principal: None, deadline_ms },
        })
    }
}

/// Returns `requested_ms`, or `default_ms` if it is 0.
fn or_default(asked_ms: u64, default_ms: u64) -> u64 {
    if asked_ms == 0 { default_ms } else { asked_ms }
}

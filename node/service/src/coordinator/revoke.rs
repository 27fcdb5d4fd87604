//! Revokes one session permanently.

use std::borrow::Cow;

use bytes::Bytes;
use sojourn_base::status::Reason;
use sojourn_model::command::Command;
use sojourn_model::session::SessionView;

use super::attempt::move_failure_to_inner_result;
use super::operation::RevokeSessionRequest;
use super::validation::check_revocation_reason;
use super::write::get_or_create_write_plan;
use super::write_plan::{StateBeforeWrite, WritePlan};
use super::{
    AttemptResult, CausalToken, RequestContext, RequestCoordinator, ResolvedWriteOptions,
    ResumableRequestState, RevocationReceipt, WaitReason,
};

/// The result of revoking a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevokeResult {
    /// When the session was revoked, in milliseconds since the Unix epoch.
    pub revoked_at_ms: u64,
    /// The reason for the revocation. If the session was revoked several times, this is the first reason.
    pub reason: String,
    /// A causal token that covers the revocation. A later request that passes it to any node sees the
    /// revocation.
    pub causal_token: Bytes,
    /// The regions that have applied the revocation so far.
    pub receipt: RevocationReceipt,
}

impl RequestCoordinator {
    pub(super) fn try_revoke_session<'a>(
        &self,
        context: RequestContext<'a>,
        request: &'a RevokeSessionRequest,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut ResumableRequestState,
    ) -> AttemptResult<RevokeResult> {
        progress.require_admission()?;
        let partition = context.target_session.partition;
        let plan = get_or_create_write_plan(plan, || self.plan_revocation(context, request, progress))?;
        let (committed, progress) = self.commit_planned_write(context.namespace, plan, progress)?;
        if let Some(record) = plan.state_before_write.revoked_record.take() {
            self.endings().report_ended_key(&record);
        }
        let awaited_regions = || self.awaited_regions_without_validation(&request.wait, partition);
        let receipt = progress.revocation_replication_result.result_or_must_wait_error(|| {
            WaitReason::RevocationReplication(
                partition,
                committed.version_vector_covering_write(),
                awaited_regions(),
            )
        })?;
        let view = SessionView::open(&committed.state, &self.decode_limits)?;
        let (revoked_at_ms, reason) = view.revocation().map_or_else(Default::default, |revocation| {
            (revocation.stamp.wall_ms(), revocation.reason.to_string())
        });
        let causal_token = CausalToken::encode(partition, &committed.vector);
        Ok(RevokeResult { revoked_at_ms, reason, causal_token, receipt: receipt.clone() })
    }

    fn plan_revocation<'a>(
        &self,
        context: RequestContext<'_>,
        request: &RevokeSessionRequest,
        progress: &ResumableRequestState,
    ) -> AttemptResult<WritePlan<'a>> {
        let target_session = context.target_session;
        check_revocation_reason(&request.reason)?;
        // Reject an invalid list of regions before anything is written.
        self.resolve_awaited_regions(request.wait.clone(), target_session.partition)?;
        let mut client_options = request.options.clone();
        // An unreadable policy must not prevent a logout, unless the write needs the policy's defaults.
        let checked = match move_failure_to_inner_result(
            self.principals_and_policies
                .try_get_namespace_policy(context.namespace, &progress.loaded_records),
        )? {
            Ok(effective) => {
                client_options = client_options.with_policy_defaults(&effective.policy);
                move_failure_to_inner_result(self.check_session_writable(
                    target_session,
                    &client_options.causal_token,
                    &effective,
                    progress,
                ))?
            }
            Err(failure) if client_options.needs_policy_defaults() => return Err(failure.into()),
            Err(failure) => Err(failure),
        };
        let mut state_before_write = match checked {
            Ok(state_before_write) => state_before_write,
            Err(failure) if failure.reason() == Reason::SessionRotated => return Err(failure.into()),
            // Revoke the session anyway if it was already revoked through its principal, or if its validity
            // cannot be determined.
            Err(_) => StateBeforeWrite::default(),
        };
        if state_before_write.principal.is_some() {
            self.endings().try_end_renamed_keys(target_session.key, &progress.loaded_records)?;
            state_before_write.revoked_record =
                progress.loaded_records.try_get_encoded_state(&self.engine, target_session.key)?;
        }
        let command = Cow::Owned(Command::Revoke { reason: request.reason.as_str().into() });
        let resolved_options = ResolvedWriteOptions {
            client_options,
            needs_revocation_receipt: true,
            ..ResolvedWriteOptions::default()
        };
        Ok(WritePlan { target_session, command, resolved_options, device_name: "", state_before_write })
    }
}

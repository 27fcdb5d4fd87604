//! Revokes one session permanently.

use std::borrow::Cow;

use bytes::Bytes;
use sojourn_base::status::Reason;
use sojourn_model::command::Command;
use sojourn_model::session::SessionView;

use super::attempt::catch_failure;
use super::validation::check_revocation_reason;
use super::write::{StateBeforeWrite, WritePlan, get_or_create_plan};
use super::{
    Attempt, CausalToken, Coordinator, RequestContext, RequestProgress, ResolvedWriteOptions,
    RevocationReceipt, RevocationWaitOptions, WaitReason, WriteOptions,
};

/// A request to revoke a session permanently.
#[derive(Clone, Default)]
pub struct RevokeSession {
    /// The reason for the revocation, which is stored in the tombstone and returned to later requests.
    pub reason: String,
    /// The regions that must apply the revocation before the response is sent.
    pub wait: RevocationWaitOptions,
    /// The write's consistency level, durability, idempotency key and causal token.
    pub options: WriteOptions,
}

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

impl Coordinator {
    pub(super) fn try_revoke_session<'a>(
        &self,
        context: RequestContext<'a>,
        request: &'a RevokeSession,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut RequestProgress,
    ) -> Attempt<RevokeResult> {
        progress.require_admission()?;
        let partition = context.target.partition;
        let plan = get_or_create_plan(plan, || self.plan_revocation(context, request, progress))?;
        let (committed, progress) = self.commit_plan(context.namespace, plan, progress)?;
        let awaited_regions = || self.awaited_regions_unchecked(&request.wait, partition);
        let receipt = progress.revocation_receipt_result.get_or_wait(|| {
            WaitReason::RevocationReceipt(
                partition,
                committed.vector_required_for_confirmation(),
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
        request: &RevokeSession,
        progress: &RequestProgress,
    ) -> Attempt<WritePlan<'a>> {
        let target = context.target;
        check_revocation_reason(&request.reason)?;
        // Reject an invalid list of regions before anything is written.
        self.resolve_awaited_regions(request.wait.clone(), target.partition)?;
        let mut client_options = request.options.clone();
        // An unreadable policy must not prevent a logout, unless the write needs the policy's defaults.
        let checked = match catch_failure(
            self.global_records.try_get_policy(context.namespace, &progress.loaded_records),
        )? {
            Ok(effective) => {
                client_options = client_options.with_policy_defaults(&effective.policy);
                catch_failure(self.check_session_writable(
                    target,
                    &client_options.causal_token,
                    &effective.policy,
                    progress,
                ))?
            }
            Err(failure) if client_options.needs_policy_defaults() => return Err(failure.into()),
            Err(failure) => Err(failure),
        };
        let state_before_write = match checked {
            Ok(state_before_write) => state_before_write,
            Err(failure) if failure.reason() == Reason::SessionRotated => return Err(failure.into()),
            // Revoke the session anyway if it was already revoked through its principal, or if its validity
            // cannot be determined.
            Err(_) => StateBeforeWrite::default(),
        };
        let command = Cow::Owned(Command::Revoke { reason: request.reason.as_str().into() });
        let resolved_options = ResolvedWriteOptions {
            client_options,
            needs_revocation_receipt: true,
            ..ResolvedWriteOptions::default()
        };
        Ok(WritePlan { target, command, resolved_options, device_name: "", state_before_write })
    }
}

#[deprecated(note = "renamed to `RevokeResult`")]
#[doc(hidden)]
pub type Revoked = RevokeResult;

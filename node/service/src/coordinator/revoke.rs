//! Revokes one session permanently.

use std::borrow::Cow;

use bytes::Bytes;
use sojourn_base::status::Reason;
use sojourn_model::command::Command;
use sojourn_model::session::SessionView;

use super::attempt::catch_failure;
use super::validation::check_reason;
use super::write::{PriorState, WritePlan, get_or_create_plan};
use super::{
    Attempt, CausalToken, Coordinator, Progress, Receipt, ReceiptWait, RequestContext, ResolvedWriteOptions,
    Wait, WriteOptions,
};

/// A request to revoke a session permanently.
#[derive(Clone, Default)]
pub struct RevokeSession {
    /// The reason for the revocation, which is stored in the tombstone and returned to later requests.
    pub reason: String,
    /// The regions that must apply the revocation before the response is sent.
    pub wait: ReceiptWait,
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
    pub receipt: Receipt,
}

impl Coordinator {
    pub(super) fn revoke<'a>(
        &self,
        context: RequestContext<'a>,
        request: &'a RevokeSession,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut Progress,
    ) -> Attempt<RevokeResult> {
        progress.require_admission()?;
        let partition = context.target.partition;
        let plan = get_or_create_plan(plan, || self.plan_revoke(context, request, progress))?;
        let (committed, progress) = self.commit_plan(context.namespace, plan, progress)?;
        let awaited_regions = || self.awaited_regions_unchecked(&request.wait, partition);
        let receipt = progress
            .receipt
            .get_or_wait(|| Wait::Receipt(partition, committed.receipt_vector(), awaited_regions()))?;
        let view = SessionView::open(&committed.state, &self.decode_limits)?;
        let (revoked_at_ms, reason) = view.revocation().map_or_else(Default::default, |revocation| {
            (revocation.stamp.wall_ms(), revocation.reason.to_string())
        });
        let causal_token = CausalToken::encode(partition, &committed.vector);
        Ok(RevokeResult { revoked_at_ms, reason, causal_token, receipt: receipt.clone() })
    }

    fn plan_revoke<'a>(
        &self,
        context: RequestContext<'_>,
        request: &RevokeSession,
        progress: &Progress,
    ) -> Attempt<WritePlan<'a>> {
        let target = context.target;
        check_reason(&request.reason)?;
        // Reject an invalid list of regions before anything is written.
        self.resolve_awaited_regions(request.wait.clone(), target.partition)?;
        let mut options = request.options.clone();
        // An unreadable policy must not prevent a logout, unless the write needs the policy's defaults.
        let checked = match catch_failure(self.directory.policy(context.namespace, &progress.loaded_records))?
        {
            Ok(effective) => {
                options = options.with_policy_defaults(&effective.policy);
                catch_failure(self.check_writable(
                    target,
                    &options.causal_token,
                    &effective.policy,
                    progress,
                ))?
            }
            Err(failure) if options.needs_policy() => return Err(failure.into()),
            Err(failure) => Err(failure),
        };
        let prior_state = match checked {
            Ok(prior_state) => prior_state,
            Err(failure) if failure.reason() == Reason::SessionRotated => return Err(failure.into()),
            // Revoke the session anyway if it was already revoked through its principal, or if its validity
            // cannot be determined.
            Err(_) => PriorState::default(),
        };
        let command = Cow::Owned(Command::Revoke { reason: request.reason.as_str().into() });
        let resolved_options =
            ResolvedWriteOptions { options, needs_receipt: true, ..ResolvedWriteOptions::default() };
        Ok(WritePlan { target, command, resolved_options, device: "", prior_state })
    }
}

#[deprecated(note = "renamed to `RevokeResult`")]
#[doc(hidden)]
pub type Revoked = RevokeResult;

//! Revokes one session permanently.

use std::borrow::Cow;

use bytes::Bytes;
use sojourn_base::status::Reason;
use sojourn_model::command::Command;
use sojourn_model::session::SessionView;

use super::attempt::catch;
use super::checks::check_reason;
use super::write::{Before, Plan, planned};
use super::{
    Attempt, Call, CausalToken, Coordinator, Progress, Receipt, ReceiptWait, Terms, Wait, WriteOptions,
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
pub struct Revoked {
    /// When the session was revoked, in milliseconds since the Unix epoch.
    pub revoked_at_ms: u64,
    /// The reason for the revocation. If the session was revoked several times, this is the first reason.
    pub reason: String,
    /// A token for the revocation, which a later request can pass to any node.
    pub causal_token: Bytes,
    /// The regions that have applied the revocation so far.
    pub receipt: Receipt,
}

impl Coordinator {
    pub(super) fn revoke<'a>(
        &self,
        call: Call<'a>,
        request: &'a RevokeSession,
        plan: &mut Option<Plan<'a>>,
        progress: &mut Progress,
    ) -> Attempt<Revoked> {
        progress.require_admission()?;
        let partition = call.target.partition;
        let plan = planned(plan, || self.plan_revoke(call, request, progress))?;
        let (committed, progress) = self.apply(call.namespace, plan, progress)?;
        let awaited = || self.awaited_unchecked(&request.wait, partition);
        let receipt =
            progress.receipt.or_wait(|| Wait::Receipt(partition, committed.applied(), awaited()))?;
        let view = SessionView::open(&committed.state, &self.decode_limits)?;
        let (revoked_at_ms, reason) = view.revocation().map_or_else(Default::default, |revocation| {
            (revocation.stamp.wall_ms(), revocation.reason.to_string())
        });
        let causal_token = CausalToken::encode(partition, &committed.vector);
        Ok(Revoked { revoked_at_ms, reason, causal_token, receipt: receipt.clone() })
    }

    fn plan_revoke<'a>(
        &self,
        call: Call<'_>,
        request: &RevokeSession,
        progress: &Progress,
    ) -> Attempt<Plan<'a>> {
        let target = call.target;
        check_reason(&request.reason)?;
        // Reject an invalid list of regions before anything is written.
        self.awaited(request.wait.clone(), target.partition)?;
        let mut options = request.options.clone();
        // An unreadable policy must not prevent a logout, unless the write needs the policy's defaults.
        let checked = match catch(self.records.policy(call.namespace, &progress.loaded))? {
            Ok(in_force) => {
                options = options.with_levels_of(&in_force.policy);
                catch(self.check_writable(target, &options.causal_token, &in_force.policy, progress))?
            }
            Err(failure) if options.needs_policy() => return Err(failure.into()),
            Err(failure) => Err(failure),
        };
        let before = match checked {
            Ok(before) => before,
            Err(failure) if failure.reason() == Reason::SessionRotated => return Err(failure.into()),
            // Revoke the session anyway if it was already revoked through its principal, or if its validity
            // cannot be determined.
            Err(_) => Before::default(),
        };
        let command = Cow::Owned(Command::Revoke { reason: request.reason.as_str().into() });
        let terms = Terms { options, receipt: true, ..Terms::default() };
        Ok(Plan { target, command, terms, device: "", before })
    }
}

//! The coordinator's two entry points for an operation on one session: attempt and resume.

use sojourn_base::status::Failure;
use sojourn_model::session::DecodeError;

use super::operation::{RequestContext, SessionOperation};
use super::unverified_revoke::is_unverified;
use super::write_plan::WritePlan;
use super::{
    AttemptError, AttemptResult, Deadline, LiveSessionRecord, ReadResult, RequestCoordinator,
    ResumableRequestState, RevocationReceipt, RevokeResult, WaitReason, WriteResult,
};

/// The result of a [`SessionOperation`]. `R` is the type into which the caller encodes the session that a
/// read returns.
pub enum OperationOutcome<R = ReadResult> {
    /// The session that a read found.
    Read(R),
    /// The result of creating a session.
    Created(WriteResult),
    /// The result of updating a session.
    Updated(WriteResult),
    /// The result of touching a session.
    Touched(WriteResult),
    /// The result of rotating a session's ID.
    Rotated(WriteResult),
    /// The session was revoked. The result says when, and which regions have applied the revocation so far.
    Revoked(RevokeResult),
    /// The report of which regions have applied an earlier revocation.
    Receipt(RevocationReceipt),
}

impl RequestCoordinator {
    /// Tries to complete a request without waiting. If that is not possible, changes nothing and returns what
    /// the request must wait for.
    ///
    /// For a read, `encode_read` receives the record and the causal token, so that the caller can encode them
    /// into its response without a copy.
    ///
    /// # Errors
    /// Returns an error if the request failed or must wait. To continue a request that must wait, call
    /// [`Self::resume_request`].
    pub fn attempt_request<R>(
        &self,
        context: RequestContext<'_>,
        encode_read: impl FnOnce(LiveSessionRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> AttemptResult<OperationOutcome<R>> {
        // Shutdown marks the node as not ready and then waits for all slots. A write therefore takes its slot
        // before it checks readiness, so that no write is accepted after the final flush to disk.
        let _slot = match context.operation {
            SessionOperation::Read(options) if !options.touch_session => None,
            _ => Some(
                self.in_flight_request_permits
                    .try_acquire()
                    .map_err(|_| AttemptError::MustWait(WaitReason::AdmissionControl))?,
            ),
        };
        if !self.readiness.is_ready() {
            return Err(AttemptError::MustWait(WaitReason::AdmissionControl));
        }
        self.advance_request(context, &mut None, &mut ResumableRequestState::default(), encode_read)
    }

    /// Waits for whatever blocked a request in `attempt_request`, and then runs the request to completion. If
    /// the request has not been attempted yet, pass [`WaitReason::AdmissionControl`] as `wait`. Call this only
    /// inside [`Self::run_with_in_flight_slot`].
    ///
    /// # Errors
    /// No valid session has the ID, the request is invalid, or the requested consistency or durability cannot
    /// be reached.
    pub async fn resume_request(
        &self,
        context: RequestContext<'_>,
        wait: WaitReason,
        deadline: Deadline,
    ) -> Result<OperationOutcome, Failure> {
        self.resume_request_with(context, wait, false, deadline).await
    }

    pub(crate) async fn resume_request_with(
        &self,
        context: RequestContext<'_>,
        mut wait: WaitReason,
        requires_same_login: bool,
        deadline: Deadline,
    ) -> Result<OperationOutcome, Failure> {
        let mut revoke_request = match context.operation {
            SessionOperation::Revoke(revoke) => Some(revoke),
            _ => None,
        };
        loop {
            let mut plan = None;
            let outcome = self
                .run_request_to_completion(wait, deadline, |progress| {
                    progress.requires_same_login = requires_same_login;
                    self.advance_request(context, &mut plan, progress, ReadResult::from_record)
                })
                .await;
            let (Err(failure), Some(revoke)) = (&outcome, revoke_request.take()) else { return outcome };
            if !is_unverified(failure) {
                return outcome;
            }
            Box::pin(self.end_unverified_session(context, revoke, deadline)).await?;
            // The second run finds the tombstone, and waits for the requested replicas as any repeated logout does.
            wait = WaitReason::AdmissionControl;
        }
    }

    /// Runs a request until it completes or must wait. `plan` and `progress` contain the results of the
    /// request's earlier attempts, if there were any.
    fn advance_request<'a, R>(
        &self,
        context: RequestContext<'a>,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut ResumableRequestState,
        encode_read: impl FnOnce(LiveSessionRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> AttemptResult<OperationOutcome<R>> {
        match context.operation {
            SessionOperation::Read(options) => self
                .try_read_session(context, options, plan, progress, encode_read)
                .map(OperationOutcome::Read),
            SessionOperation::Create(create) => {
                self.try_create_session(context, create, plan, progress).map(OperationOutcome::Created)
            }
            SessionOperation::Update(update) => {
                self.try_update_session(context, update, plan, progress).map(OperationOutcome::Updated)
            }
            SessionOperation::Touch(touch) => {
                self.try_touch_session(context, touch, plan, progress).map(OperationOutcome::Touched)
            }
            SessionOperation::Rotate(rotate) => {
                self.try_rotate_session_id(context, rotate, plan, progress).map(OperationOutcome::Rotated)
            }
            SessionOperation::Revoke(revoke) => {
                self.try_revoke_session(context, revoke, plan, progress).map(OperationOutcome::Revoked)
            }
            SessionOperation::GetRevocationReceipt(query) => self
                .query_revocation_status_by_region(context.target_session, query, progress)
                .map(OperationOutcome::Receipt),
        }
    }
}

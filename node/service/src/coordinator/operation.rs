//! The operations on one session, and the coordinator's two entry points for them: attempt and resume.

use sojourn_base::status::Failure;
use sojourn_model::session::DecodeError;

use super::write::WritePlan;
use super::{
    Attempt, AttemptError, Coordinator, CreateSession, Deadline, LiveRecord, Progress, ReadOptions,
    ReadResult, Receipt, ReceiptQuery, RevokeResult, RevokeSession, RotateSession, Target, TouchSession,
    UpdateSession, Wait, WriteResult,
};

/// An operation on one session.
#[derive(Clone)]
pub enum Operation {
    /// Reads the session.
    Read(ReadOptions),
    /// Creates the session, and logs in its principal if it has one.
    Create(CreateSession),
    /// Changes the session's content.
    Update(UpdateSession),
    /// Marks the session as in use, which extends its idle deadline.
    Touch(TouchSession),
    /// Replaces the session's ID.
    Rotate(RotateSession),
    /// Revokes the session permanently.
    Revoke(RevokeSession),
    /// Reports which regions have applied the session's revocation.
    Receipt(ReceiptQuery),
}

/// The result of a [`SessionOperation`]. `R` is the type into which the caller encodes the session that a
/// read returns.
pub enum Outcome<R = ReadResult> {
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
    /// The result of revoking a session.
    Revoked(RevokeResult),
    /// The receipt for an earlier revocation.
    Receipt(Receipt),
}

/// The namespace, target session and operation of a request that this node serves locally.
#[derive(Clone, Copy)]
pub struct RequestContext<'a> {
    /// The session's namespace.
    pub namespace: &'a str,
    /// The session's key and partition, and the hash of the session ID that the client presented.
    pub target: Target,
    /// The operation to run on the session.
    pub operation: &'a Operation,
}

impl Coordinator {
    /// Tries to complete a request without waiting. If that is not possible, changes nothing and returns what
    /// the request must wait for.
    ///
    /// For a read, `encode_read` receives the record and the causal token, so that a front end can encode
    /// them without a copy.
    ///
    /// # Errors
    /// The request failed, or [`Self::resume_request`] must continue it.
    pub fn attempt<R>(
        &self,
        context: RequestContext<'_>,
        encode_read: impl FnOnce(LiveRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> Attempt<Outcome<R>> {
        // Shutdown marks the node as not ready and then waits for all slots. A write therefore takes its slot
        // before it checks readiness, so that no write is accepted after the final flush to disk.
        let _slot = match context.operation {
            Operation::Read(options) if !options.touch => None,
            _ => Some(self.in_flight_slots.try_acquire().map_err(|_| AttemptError::Wait(Wait::Admission))?),
        };
        if !self.readiness.is_ready() {
            return Err(AttemptError::Wait(Wait::Admission));
        }
        self.advance(context, &mut None, &mut Progress::default(), encode_read)
    }

    /// Continues a request after its attempt returned `wait`. Must be called inside
    /// [`Self::run_with_in_flight_slot`]. For a request that has not been attempted yet, pass
    /// [`WaitReason::Admission`].
    ///
    /// # Errors
    /// No valid session has the ID, the request is invalid, or the requested consistency or durability cannot
    /// be reached.
    pub async fn resume(
        &self,
        context: RequestContext<'_>,
        wait: Wait,
        deadline: Deadline,
    ) -> Result<Outcome, Failure> {
        let mut plan = None;
        self.drive(wait, deadline, |progress| {
            self.advance(context, &mut plan, progress, ReadResult::from_record)
        })
        .await
    }

    /// Runs a request until it completes or must wait. `plan` and `progress` contain the results of the
    /// request's earlier attempts, if there were any.
    fn advance<'a, R>(
        &self,
        context: RequestContext<'a>,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut Progress,
        encode_read: impl FnOnce(LiveRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> Attempt<Outcome<R>> {
        match context.operation {
            Operation::Read(options) => {
                self.read(context, options, plan, progress, encode_read).map(Outcome::Read)
            }
            Operation::Create(create) => self.create(context, create, plan, progress).map(Outcome::Created),
            Operation::Update(update) => self.update(context, update, plan, progress).map(Outcome::Updated),
            Operation::Touch(touch) => self.touch(context, touch, plan, progress).map(Outcome::Touched),
            Operation::Rotate(rotate) => self.rotate(context, rotate, plan, progress).map(Outcome::Rotated),
            Operation::Revoke(revoke) => self.revoke(context, revoke, plan, progress).map(Outcome::Revoked),
            Operation::Receipt(query) => {
                self.query_receipt(context.target, query, progress).map(Outcome::Receipt)
            }
        }
    }
}

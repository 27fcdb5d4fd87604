//! The operations on one session, and the coordinator's two entry points for them: attempt and resume.

use sojourn_base::status::Failure;
use sojourn_model::session::DecodeError;

use super::write::Plan;
use super::{
    Attempt, Coordinator, CreateSession, Deadline, LiveRecord, Progress, ReadAnswer, ReadOptions, Receipt,
    ReceiptQuery, RevokeSession, Revoked, RotateSession, Stop, Target, TouchSession, UpdateSession, Wait,
    Written,
};

/// What a request does with a session.
#[derive(Clone)]
pub enum Operation {
    /// Reads it.
    Read(ReadOptions),
    /// Creates it, and logs its principal in if it has one.
    Create(CreateSession),
    /// Changes its content.
    Update(UpdateSession),
    /// Records a use, which moves its idle deadline.
    Touch(TouchSession),
    /// Replaces its ID.
    Rotate(RotateSession),
    /// Ends it permanently.
    Revoke(RevokeSession),
    /// Reports which regions have applied its revocation.
    Receipt(ReceiptQuery),
}

/// The result of each [`Operation`]. `R` is the form that the caller gave to a read.
pub enum Outcome<R = ReadAnswer> {
    /// Of [`Operation::Read`].
    Read(R),
    /// Of [`Operation::Create`].
    Created(Written),
    /// Of [`Operation::Update`].
    Updated(Written),
    /// Of [`Operation::Touch`].
    Touched(Written),
    /// Of [`Operation::Rotate`].
    Rotated(Written),
    /// Of [`Operation::Revoke`].
    Revoked(Revoked),
    /// Of [`Operation::Receipt`].
    Receipt(Receipt),
}

/// An operation on a session in a partition that this node serves.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// The session's namespace.
    pub namespace: &'a str,
    /// The session, and the ID that the client presents.
    pub target: Target,
    /// What to do.
    pub operation: &'a Operation,
}

impl Coordinator {
    /// Completes a call from memory, or returns what it must wait for. A call that must wait has changed nothing.
    ///
    /// `show` receives the record and the causal token of a read, so a front end can encode them without a copy.
    ///
    /// # Errors
    /// The call has failed, or [`Self::resume`] must continue it.
    pub fn attempt<R>(
        &self,
        call: Call<'_>,
        show: impl FnOnce(LiveRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> Attempt<Outcome<R>> {
        // A node that stops becomes unready and then waits for all slots. So a write takes its slot before it checks
        // readiness, and none is accepted after the last one has been saved.
        let _slot = match call.operation {
            Operation::Read(options) if !options.touch => None,
            _ => Some(self.slots.try_acquire().map_err(|_| Stop::Wait(Wait::Admission))?),
        };
        if !self.readiness.is_ready() {
            return Err(Stop::Wait(Wait::Admission));
        }
        self.advance(call, &mut None, &mut Progress::default(), show)
    }

    /// Continues a call after the wait that its attempt returned. The caller has passed [`Self::admitted`], and starts a
    /// call that it has not attempted with [`Wait::Admission`].
    ///
    /// # Errors
    /// No valid session has the ID, the request is invalid, or it cannot be completed as it specifies.
    pub async fn resume(&self, call: Call<'_>, wait: Wait, deadline: Deadline) -> Result<Outcome, Failure> {
        let mut plan = None;
        self.drive(wait, deadline, |progress| self.advance(call, &mut plan, progress, ReadAnswer::of)).await
    }

    /// Takes a call as far as it gets without waiting. Every attempt of every call runs this.
    fn advance<'a, R>(
        &self,
        call: Call<'a>,
        plan: &mut Option<Plan<'a>>,
        progress: &mut Progress,
        show: impl FnOnce(LiveRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> Attempt<Outcome<R>> {
        match call.operation {
            Operation::Read(options) => self.read(call, options, plan, progress, show).map(Outcome::Read),
            Operation::Create(create) => self.create(call, create, plan, progress).map(Outcome::Created),
            Operation::Update(update) => self.update(call, update, plan, progress).map(Outcome::Updated),
            Operation::Touch(touch) => self.touch(call, touch, plan, progress).map(Outcome::Touched),
            Operation::Rotate(rotate) => self.rotate(call, rotate, plan, progress).map(Outcome::Rotated),
            Operation::Revoke(revoke) => self.revoke(call, revoke, plan, progress).map(Outcome::Revoked),
            Operation::Receipt(query) => self.receipt(call.target, query, progress).map(Outcome::Receipt),
        }
    }
}

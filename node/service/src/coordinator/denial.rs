//! The steps that precede a denial of a session: querying other replicas and writing side effects.

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};

use super::{Attempt, AttemptError, Denial, Progress, Target, Wait};

/// Turns a denial into the request's next wait or its final error.
#[derive(Clone, Copy)]
pub(super) struct DenialHandler<'a> {
    pub(super) target: Target,
    pub(super) causal_token: &'a Bytes,
    pub(super) progress: &'a Progress,
}

impl DenialHandler<'_> {
    /// Fails with the denial of an earlier attempt, if that denial's side effect has already been written.
    pub(super) fn check_earlier_denial(self) -> Attempt<()> {
        self.progress.denial.clone().map_or(Ok(()), |denial| Err(denial.into()))
    }

    /// Returns the wait that must complete before `denial` is final, or the error if no wait is left.
    pub(super) fn deny(self, denial: Denial, now_ms: u64) -> AttemptError {
        match denial {
            Denial::Expired | Denial::UnknownId => self.not_found(),
            Denial::Partial => self.handle_partial_record(),
            Denial::ReplacedId { .. } => {
                AttemptError::Wait(Wait::ReplayRecording(self.target, denial.to_failure(now_ms).into()))
            }
            Denial::Evicted(eviction) => AttemptError::Wait(Wait::Eviction(eviction)),
            Denial::Revoked(_) | Denial::NamespaceRevoked | Denial::RevokedByPrincipal(_) => {
                denial.to_failure(now_ms).into()
            }
        }
    }

    /// Returns a wait for a lookup, or the final error once the lookup is done. The session may be valid on a
    /// replica whose writes have not arrived here yet.
    pub(super) fn not_found(self) -> AttemptError {
        let lookup =
            self.progress.lookup.get_or_wait(|| Wait::Lookup(self.target, self.causal_token.clone()));
        lookup.err().unwrap_or_else(|| Failure::not_found().into())
    }

    /// Propagates an error from reading the session's record. If the disk has lost the record, first tries to
    /// fetch it from other replicas.
    pub(super) fn handle_read_error(self, error: AttemptError) -> AttemptError {
        match error {
            AttemptError::Failed(failure) if failure.reason() == Reason::SessionIncomplete => {
                self.handle_partial_record()
            }
            error => error,
        }
    }

    /// Returns a wait for the rest of a partial record, or the final error if that fetch has already been
    /// tried.
    fn handle_partial_record(self) -> AttemptError {
        let fetched = self.progress.record_completion.get_or_wait(|| Wait::RecordCompletion(self.target));
        fetched.err().unwrap_or_else(|| Failure::incomplete().into())
    }
}

//! The steps that precede a denial of a session: querying other replicas and writing side effects.

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};

use super::{Attempt, Denial, Progress, Stop, Target, Wait};

/// Turns a denial into the request's next wait or its final error.
#[derive(Clone, Copy)]
pub(super) struct Denier<'a> {
    pub(super) target: Target,
    pub(super) causal_token: &'a Bytes,
    pub(super) progress: &'a Progress,
}

impl Denier<'_> {
    /// Fails with the denial of an earlier attempt, if that denial's side effect has already been written.
    pub(super) fn repeat(self) -> Attempt<()> {
        self.progress.denial.clone().map_or(Ok(()), |denial| Err(denial.into()))
    }

    /// Returns the wait that must complete before `denial` is final, or the error if no wait is left.
    pub(super) fn deny(self, denial: Denial, now_ms: u64) -> Stop {
        match denial {
            Denial::Expired | Denial::UnknownId => self.not_found(),
            Denial::Partial => self.incomplete(),
            Denial::ReplacedId { .. } => {
                Stop::Wait(Wait::ReplayMark(self.target, denial.failure(now_ms).into()))
            }
            Denial::Evicted(eviction) => Stop::Wait(Wait::Eviction(eviction)),
            Denial::Revoked(_) | Denial::NamespaceEnded | Denial::PrincipalEnded(_) => {
                denial.failure(now_ms).into()
            }
        }
    }

    /// Returns a wait for a lookup, or the final error once the lookup is done. The session may be valid on a
    /// replica whose writes have not arrived here yet.
    pub(super) fn not_found(self) -> Stop {
        let lookup = self.progress.lookup.or_wait(|| Wait::Lookup(self.target, self.causal_token.clone()));
        lookup.err().unwrap_or_else(|| Failure::not_found().into())
    }

    /// Propagates an error from reading the session's record. If the disk has lost the record, first tries to
    /// fetch it from other replicas.
    pub(super) fn unreadable(self, stop: Stop) -> Stop {
        match stop {
            Stop::Failed(failure) if failure.reason() == Reason::SessionIncomplete => self.incomplete(),
            stop => stop,
        }
    }

    /// Returns a wait for the rest of a partial record, or the final error if that fetch has already been
    /// tried.
    fn incomplete(self) -> Stop {
        let fetched = self.progress.rest_of_record.or_wait(|| Wait::RestOfRecord(self.target));
        fetched.err().unwrap_or_else(|| Failure::incomplete().into())
    }
}

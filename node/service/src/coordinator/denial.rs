//! What must happen before a client is denied a session: other replicas are asked, and side effects are written.

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};

use super::{Attempt, Denial, Progress, Stop, Target, Wait};

/// The denials of one request.
#[derive(Clone, Copy)]
pub(super) struct Denier<'a> {
    pub(super) target: Target,
    pub(super) causal_token: &'a Bytes,
    pub(super) progress: &'a Progress,
}

impl Denier<'_> {
    /// Repeats a denial whose side effect has been written.
    pub(super) fn repeat(self) -> Attempt<()> {
        self.progress.denial.clone().map_or(Ok(()), |denial| Err(denial.into()))
    }

    /// The next wait before a denial is final, or its failure.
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

    /// The session may be valid at a replica whose writes have not arrived yet.
    pub(super) fn not_found(self) -> Stop {
        let lookup = self.progress.lookup.or_wait(|| Wait::Lookup(self.target, self.causal_token.clone()));
        lookup.err().unwrap_or_else(|| Failure::not_found().into())
    }

    /// Passes on why the session's record could not be read. One that the disk has lost is fetched first.
    pub(super) fn unreadable(self, stop: Stop) -> Stop {
        match stop {
            Stop::Failed(failure) if failure.reason() == Reason::SessionIncomplete => self.incomplete(),
            stop => stop,
        }
    }

    fn incomplete(self) -> Stop {
        let fetched = self.progress.rest_of_record.or_wait(|| Wait::RestOfRecord(self.target));
        fetched.err().unwrap_or_else(|| Failure::incomplete().into())
    }
}

//! The steps that run before a request is denied access to a session: querying other replicas, and recording
//! an eviction or the use of a replaced session ID.

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};

use super::{Attempt, AttemptError, DenialReason, RequestProgress, SessionTarget, WaitReason};

/// Decides what a request does after its session failed a validity check: fail immediately, or first take
/// another step, such as asking other replicas for newer state.
#[derive(Clone, Copy)]
pub(super) struct DenialHandler<'a> {
    pub(super) target: SessionTarget,
    pub(super) causal_token: &'a Bytes,
    pub(super) progress: &'a RequestProgress,
}

impl DenialHandler<'_> {
    /// Fails if an earlier attempt of this request has already denied access to the session, and returns that
    /// attempt's error.
    pub(super) fn fail_if_already_denied(self) -> Attempt<()> {
        self.progress.final_denial_error.clone().map_or(Ok(()), |denial| Err(denial.into()))
    }

    /// Converts the reason why a session is invalid into the request's next step. Returns `MustWait` if other
    /// replicas must be queried or the denial must be recorded first. Otherwise, returns the error for the
    /// client.
    pub(super) fn handle_denial(self, denial: DenialReason, now_ms: u64) -> AttemptError {
        match denial {
            DenialReason::Expired | DenialReason::UnknownSessionId => self.handle_not_found(),
            DenialReason::PartiallyReplicated => self.handle_partial_record(),
            DenialReason::ReplacedId { .. } => AttemptError::MustWait(WaitReason::RecordUseOfReplacedId(
                self.target,
                denial.to_failure(now_ms).into(),
            )),
            DenialReason::OverSessionLimit(eviction) => {
                AttemptError::MustWait(WaitReason::SessionEviction(eviction))
            }
            DenialReason::Revoked(_)
            | DenialReason::NamespaceRevoked
            | DenialReason::RevokedViaPrincipalRecord(_) => denial.to_failure(now_ms).into(),
        }
    }

    /// Handles a session that is unknown or expired on this replica. First waits for a query to the other
    /// replicas, which may have writes that have not arrived here yet. After that query, returns the final
    /// error.
    pub(super) fn handle_not_found(self) -> AttemptError {
        let lookup = self
            .progress
            .replica_lookup_result
            .get_or_wait(|| WaitReason::ReplicaLookup(self.target, self.causal_token.clone()));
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

    /// Handles a session whose record is incomplete on this replica. Returns `MustWait` so that the record is
    /// fetched from other replicas, or the client's error if that was already tried.
    fn handle_partial_record(self) -> AttemptError {
        let fetched = self
            .progress
            .partial_record_fetch_result
            .get_or_wait(|| WaitReason::PartialRecordFetch(self.target));
        fetched.err().unwrap_or_else(|| Failure::session_incomplete().into())
    }
}

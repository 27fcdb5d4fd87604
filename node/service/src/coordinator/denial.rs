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
    /// Returns the saved error if an earlier attempt of this request found that the session may not be used.
    pub(super) fn fail_if_already_denied(self) -> Attempt<()> {
        self.progress.final_denial_error.clone().map_or(Ok(()), |denial| Err(denial.into()))
    }

    /// Decides how a request continues after its session was found invalid.
    ///
    /// Returns `MustWait` if the request must first query other replicas, record the use of an old session
    /// ID, or evict a session. Otherwise, returns the error for the client.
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

    /// Handles a session for which this replica has received only some of the writes. The first call returns
    /// `MustWait`, so that the full record is fetched from other replicas. If that fetch did not help,
    /// returns the error to send to the client.
    fn handle_partial_record(self) -> AttemptError {
        let fetched = self
            .progress
            .partial_record_fetch_result
            .get_or_wait(|| WaitReason::PartialRecordFetch(self.target));
        fetched.err().unwrap_or_else(|| Failure::session_incomplete().into())
    }
}

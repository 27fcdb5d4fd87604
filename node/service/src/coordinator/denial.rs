//! The steps that run before a request is denied access to a session: querying other replicas, and recording
//! the use of a replaced session ID.

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};

use super::{AttemptError, AttemptResult, DenialReason, RequestedSession, ResumableRequestState, WaitReason};

/// Decides what a request does after its session failed a validity check: fail immediately, or first take
/// another step, such as asking other replicas for newer state.
#[derive(Clone, Copy)]
pub(super) struct InvalidSessionHandler<'a> {
    pub(super) requested_session: RequestedSession,
    pub(super) causal_token: &'a Bytes,
    pub(super) progress: &'a ResumableRequestState,
}

impl InvalidSessionHandler<'_> {
    /// Returns the saved error if an earlier attempt of this request found that the session may not be used.
    pub(super) fn fail_if_already_denied(self) -> AttemptResult<()> {
        self.progress.saved_rejection_error.clone().map_or(Ok(()), |denial| Err(denial.into()))
    }

    /// Decides how a request continues after its session was found invalid.
    ///
    /// Returns `MustWait` if the request must first query other replicas, or record the use of an old session
    /// ID. Otherwise, returns the error for the client.
    pub(super) fn handle_denial(self, denial: DenialReason, now_ms: u64) -> AttemptError {
        match denial {
            DenialReason::Expired | DenialReason::UnknownSessionId => self.handle_not_found(),
            DenialReason::LocalRecordIncomplete => self.handle_incomplete_record(),
            DenialReason::ReplacedId { .. } => AttemptError::MustWait(WaitReason::PersistUseOfOldSessionId(
                self.requested_session,
                denial.to_failure(now_ms).into(),
            )),

            DenialReason::Revoked(_)
            | DenialReason::NamespaceRevoked
            | DenialReason::OverSessionLimit(_)
            | DenialReason::RevokedViaPrincipalRecord(_) => denial.to_failure(now_ms).into(),
        }
    }

    /// Handles a session that is unknown or expired on this replica. First waits for a query to the other
    /// replicas, which may have writes that have not arrived here yet. After that query, returns the final
    /// error.
    pub(super) fn handle_not_found(self) -> AttemptError {
        let lookup = self.progress.replica_lookup_result.result_or_must_wait_error(|| {
            WaitReason::SessionLookupOnReplicas(self.requested_session, self.causal_token.clone())
        });
        lookup.err().unwrap_or_else(|| Failure::not_found().into())
    }

    /// Propagates an error from reading the session's record. If the disk has lost the record, first tries to
    /// fetch it from other replicas.
    pub(super) fn handle_read_error(self, error: AttemptError) -> AttemptError {
        match error {
            AttemptError::Failed(failure) if failure.reason() == Reason::SessionIncomplete => {
                self.handle_incomplete_record()
            }
            error => error,
        }
    }

    /// Handles a session for which this replica has received only some of the writes. The first call returns
    /// `MustWait`, so that the full record is fetched from other replicas. If that fetch did not help,
    /// returns the error to send to the client.
    fn handle_incomplete_record(self) -> AttemptError {
        let fetched = self
            .progress
            .incomplete_record_fetch_result
            .result_or_must_wait_error(|| WaitReason::IncompleteRecordFetch(self.requested_session));
        fetched.err().unwrap_or_else(|| Failure::session_partially_replicated().into())
    }
}

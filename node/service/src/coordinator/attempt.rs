//! The result of one synchronous attempt: a value, a failure, or what the request must wait for.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{DecodeError, Key, Partition, VersionVector};
use sojourn_replication::Consistency;
use sojourn_storage::engine::{ClockError, EngineError};

use super::RequestedSession;
use super::pending::PendingEnding;
use super::pending::RegionsToConfirmRevocation;
use super::pending::{PendingCommit, PendingConfirmation};
use super::principals::{PendingLogin, SessionListEntryId};

/// The result of one non-blocking attempt at a request: a value, a failure, or what the request must wait
/// for. The last two are both errors, so that `?` propagates either.
pub type AttemptResult<T, W = WaitReason> = Result<T, AttemptError<W>>;

/// The reason why an attempt produced no value: the request either failed or must wait.
pub enum AttemptError<W = WaitReason> {
    /// The request failed with this error.
    Failed(Failure),
    /// The request must first wait for an event, such as a disk read. The value says which event.
    MustWait(W),
}

/// What a request must wait for before its next attempt.
/// [`RequestCoordinator::resume_request`](super::Coordinator::resume_request) does the waiting.
pub enum WaitReason {
    /// Waits for admission control, which counts the request against the in-flight limit and sets its
    /// deadline. Admission never happens after a write has committed, so an overload error always means that
    /// nothing was changed.
    AdmissionControl,
    /// Waits for a session's record to load from disk.
    SessionRecordLoad(Key),
    /// Waits until a namespace's policy, or a user's logins and logouts, are loaded from disk or from another
    /// replica.
    PolicyOrPrincipalLoad(Key),
    /// Waits until this replica has the writes that a causal token covers.
    CatchUpToCausalToken(RequestedSession, Bytes),
    /// Waits for the session's state from as many other replicas as the read's consistency level requires.
    QuorumRead(RequestedSession, Consistency),
    /// Waits while the other replicas are queried for a session that is unknown or expired on this replica.
    /// The `Bytes` are the request's causal token.
    SessionLookupOnReplicas(RequestedSession, Bytes),
    /// Waits to fetch a session's full record from other replicas, because this replica has only some of the
    /// session's writes.
    IncompleteRecordFetch(RequestedSession),
    /// The client used a session ID that a rotation has replaced. Waits until this use is recorded in the
    /// session, and then fails the request with the given error.
    PersistUseOfOldSessionId(RequestedSession, Box<Failure>),
    /// Waits for the writes that make an ending final: the eviction of excess sessions, or a tombstone.
    SessionEviction(Box<PendingEnding>),
    /// Waits until a session that is logging in has been added to the list of its principal's (user's)
    /// sessions.
    AddToUserSessionList(Box<PendingLogin>),
    /// Waits while a long-lived session is added to its user's current session list. Each user gets a new
    /// list every 100 days, so older sessions must be added again.
    RenewUserSessionListEntry(Box<SessionListEntryId>),
    /// Waits for the write that removes a session from its principal's session list.
    SessionListRemoval(Box<SessionListEntryId>),
    /// Waits for a write that the storage engine could not commit immediately, for example because the log is
    /// full or the record must be loaded from disk. The write is executed again, this time with waiting
    /// allowed. Rejected writes also take this path, because another replica may have the session.
    CommitWaitingForStorage(Box<PendingCommit>),
    /// Waits for the fsync of the log block with this number.
    LogBlockSync(u64),
    /// Waits for other replicas to confirm a write.
    ReplicaConfirmations(Box<PendingConfirmation>),
    /// Waits until the requested regions have applied a revocation.
    RevocationReplication(Partition, VersionVector, RegionsToConfirmRevocation),
}

impl<W> AttemptError<W> {
    /// Converts the reason in a `MustWait` error with `convert`. Returns a `Failed` error unchanged.
    pub(crate) fn map_wait_reason<V>(self, convert: impl FnOnce(W) -> V) -> AttemptError<V> {
        match self {
            Self::Failed(failure) => AttemptError::Failed(failure),
            Self::MustWait(wait) => AttemptError::MustWait(convert(wait)),
        }
    }
}

/// Moves a `Failed` error into an inner `Result`. The caller can then use `?` to propagate only `MustWait`,
/// and handle the failure itself.
pub(super) fn move_failure_to_inner_result<T>(
    attempt: AttemptResult<T>,
) -> AttemptResult<Result<T, Failure>> {
    match attempt {
        Ok(value) => Ok(Ok(value)),
        Err(AttemptError::Failed(failure)) => Ok(Err(failure)),
        Err(wait) => Err(wait),
    }
}

macro_rules! fails_attempt {
    ($($error:ty),*) => {$(
        impl<W> From<$error> for AttemptError<W> {
            fn from(error: $error) -> Self {
                Self::Failed(error.into())
            }
        }
    )*};
}

fails_attempt!(Failure, ClockError, DecodeError, EngineError);

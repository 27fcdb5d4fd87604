//! The result of one synchronous attempt: a value, a failure, or what the request must wait for.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{DecodeError, Key, Partition, VersionVector};
use sojourn_replication::Consistency;
use sojourn_storage::engine::{ClockError, EngineError};

use super::SessionTarget;
use super::commit::{PendingCommit, PendingConfirmation};
use super::principals::{PendingEviction, PendingLogin, SessionListEntryId};
use super::receipt::AwaitedRegions;

/// The result of one non-blocking attempt at a request: a value, a failure, or what the request must wait
/// for. The last two are both errors, so that `?` propagates either.
pub type Attempt<T, W = WaitReason> = Result<T, AttemptError<W>>;

/// The reason why an attempt produced no value: the request either failed or must wait.
pub enum AttemptError<W = WaitReason> {
    /// The request failed with this error.
    Failed(Failure),
    /// The request cannot continue until the contained wait has completed.
    MustWait(W),
}

/// What a request must wait for before its next attempt.
/// [`Coordinator::resume_request`](super::Coordinator::resume_request) does the waiting.
pub enum WaitReason {
    /// Waits for the request to be admitted, which gives it an in-flight slot and a deadline. A write that
    /// waits after it commits must be admitted first, so that an overload error always means that nothing was
    /// changed.
    Admission,
    /// Waits for a session's record to load from disk.
    SessionRecordLoad(Key),
    /// Waits for a policy or principal record to load from disk or from another replica.
    GlobalRecordLoad(Key),
    /// Waits until this replica has the writes that a causal token covers.
    CausalTokenWrites(SessionTarget, Bytes),
    /// Waits for the session's state from as many other replicas as the read's consistency level requires.
    QuorumRead(SessionTarget, Consistency),
    /// Waits while the other replicas are queried for a session that is unknown or expired on this replica.
    /// The `Bytes` are the request's causal token.
    ReplicaLookup(SessionTarget, Bytes),
    /// Waits for other replicas to supply a session record that this replica has received only in part.
    PartialRecordFetch(SessionTarget),
    /// Waits for the write that records that a client used a session ID that a rotation has replaced. The
    /// request then fails with the given error.
    ReplacedIdUseWrite(SessionTarget, Box<Failure>),
    /// Waits for the write that permanently evicts the sessions above a principal's session limit.
    SessionEviction(Box<PendingEviction>),
    /// Waits for the write that adds a login to its principal's session list.
    SessionListAddition(Box<PendingLogin>),
    /// Waits for the write that keeps a long-lived session in its principal's session list. A principal has
    /// one record per 100-day period, and the entry is copied into the current one.
    SessionListRenewal(Box<SessionListEntryId>),
    /// Waits for the write that removes a session from its principal's session list.
    SessionListRemoval(Box<SessionListEntryId>),
    /// Waits for a commit that the engine cannot complete on the fast path, because the log is full, the
    /// record is on disk, or the command is rejected.
    SlowPathCommit(Box<PendingCommit>),
    /// Waits for the fsync of the log block with this number.
    LogBlockSync(u64),
    /// Waits for other replicas to confirm a write.
    ReplicaConfirmations(Box<PendingConfirmation>),
    /// Waits until the requested regions have applied a revocation.
    RevocationReceipt(Partition, VersionVector, AwaitedRegions),
}

impl<W> AttemptError<W> {
    /// Applies `convert` to the value of a `MustWait`, and leaves a `Failed` unchanged.
    pub(crate) fn map_wait<V>(self, convert: impl FnOnce(W) -> V) -> AttemptError<V> {
        match self {
            Self::Failed(failure) => AttemptError::Failed(failure),
            Self::MustWait(wait) => AttemptError::MustWait(convert(wait)),
        }
    }
}

/// Converts a failed attempt into `Ok(Err(failure))`, so that the caller can handle the failure while `?`
/// still propagates `MustWait`.
pub(super) fn catch_failure<T>(attempt: Attempt<T>) -> Attempt<Result<T, Failure>> {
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

//! The result of one synchronous attempt: a value, a failure, or what the request must wait for.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{DecodeError, Key, Partition, VersionVector};
use sojourn_replication::Consistency;
use sojourn_storage::engine::{ClockError, EngineError};

use super::Target;
use super::commit::{Commit, Confirmation};
use super::principals::{Eviction, Listing, Login};
use super::receipt::Awaited;

/// The result of work that never blocks. It is a `Result` so that `?` passes on both failures and waits.
pub type Attempt<T, W = Wait> = Result<T, Stop<W>>;

/// Why an attempt has no value.
pub enum Stop<W = Wait> {
    /// The request has failed, and this is its response.
    Failed(Failure),
    /// The request can continue after this wait.
    Wait(W),
}

/// What a request must wait for. [`Coordinator::resume`](super::Coordinator::resume) does the waiting.
pub enum Wait {
    /// An in-flight slot and a deadline. A request needs them before it changes anything that it must then wait for,
    /// so that a rejection for overload always means that nothing has changed.
    Admission,
    /// A session's record, from disk.
    Record(Key),
    /// The record of a policy or a principal, from disk or from another replica.
    Directory(Key),
    /// The writes that a causal token names.
    CausalToken(Target, Bytes),
    /// The states of as many other replicas as a read's consistency level requires.
    Quorum(Target, Consistency),
    /// A lookup at the other replicas of a session that this one denies, with the request's causal token.
    Lookup(Target, Bytes),
    /// The rest of a partial record.
    RestOfRecord(Target),
    /// The write that records the use of a replaced ID, before the request fails as given.
    ReplayMark(Target, Box<Failure>),
    /// The write that permanently ends sessions above a principal's limit.
    Eviction(Box<Eviction>),
    /// The write that adds a login to its principal's list.
    Login(Box<Login>),
    /// The write that carries a session over into its principal's list of the current period.
    Relisting(Box<Listing>),
    /// The write that removes a session from its principal's list.
    Unlisting(Box<Listing>),
    /// A commit that the engine cannot complete from memory: it needs room in the log or the record from disk, or it
    /// rejects the command.
    Commit(Box<Commit>),
    /// The fsync of a log block.
    Sync(u64),
    /// Other replicas' confirmations of a write.
    Confirmations(Box<Confirmation>),
    /// The regions that must have applied a revocation.
    Receipt(Partition, VersionVector, Awaited),
}

impl<W> Stop<W> {
    /// Converts the wait and keeps a failure.
    pub(crate) fn map_wait<V>(self, convert: impl FnOnce(W) -> V) -> Stop<V> {
        match self {
            Self::Failed(failure) => Stop::Failed(failure),
            Self::Wait(wait) => Stop::Wait(convert(wait)),
        }
    }
}

/// Separates a failure from a wait, for a caller that handles the failure itself.
pub(super) fn catch<T>(attempt: Attempt<T>) -> Attempt<Result<T, Failure>> {
    match attempt {
        Ok(value) => Ok(Ok(value)),
        Err(Stop::Failed(failure)) => Ok(Err(failure)),
        Err(wait) => Err(wait),
    }
}

macro_rules! fails_attempt {
    ($($error:ty),*) => {$(
        impl<W> From<$error> for Stop<W> {
            fn from(error: $error) -> Self {
                Self::Failed(error.into())
            }
        }
    )*};
}

fails_attempt!(Failure, ClockError, DecodeError, EngineError);

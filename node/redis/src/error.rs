//! Redis error replies, and their conversion from the failures of the request service.

use sojourn_base::status::{Failure, Reason};

use super::protocol::Reply;

/// The result of a Redis command. `Err` contains the error reply for the client.
pub(super) type CommandResult<T = Reply> = Result<T, Reply>;

pub(super) const LOADING_ERROR: &str = "LOADING Redis is loading the dataset in memory";
pub(super) const TOO_MANY_CLIENTS_ERROR: &str = "ERR max number of clients reached";
pub(super) const SYNTAX_ERROR: &str = "ERR syntax error";
pub(super) const NOT_AN_INTEGER_ERROR: &str = "ERR value is not an integer or out of range";
pub(super) const WRONG_TYPE_ERROR: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// Returns `Err` with an error reply. `message` must start with a Redis error code, such as `ERR`.
pub(super) fn fail_with_reply<T>(message: impl Into<String>) -> CommandResult<T> {
    Err(Reply::Error(message.into()))
}

/// Returns whether the same command may succeed soon, on the same connection.
pub(super) fn is_temporary(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::NotYet
            | Reason::NoReplica
            | Reason::Overloaded
            | Reason::TimedOut
            | Reason::TooManyCalls
            | Reason::SessionIncomplete
    )
}

/// Converts a failure of the request service to an error reply. The reply starts with a Redis error code,
/// such as `NOPERM`, which clients use to classify the error.
impl From<Failure> for Reply {
    fn from(failure: Failure) -> Self {
        let code = match failure.reason() {
            Reason::NotReady => "LOADING",
            Reason::NotGranted => "NOPERM",
            Reason::NamespaceFull => "OOM",
            Reason::ConsistencyNotReached => "NOREPLICAS",
            reason if is_temporary(reason) => "TRYAGAIN",
            _ => "ERR",
        };
        let error = failure.into_error();
        Self::Error(format!("{code} {} ({})", error.message, error.reason))
    }
}

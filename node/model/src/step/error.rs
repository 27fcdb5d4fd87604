//! The reasons for which a session rejects a command.

/// The reason why a command was rejected. A rejected command leaves the session unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SessionCommandError {
    /// The session does not exist.
    #[error("session not found")]
    NotFound,
    /// The session's idle or absolute deadline has passed.
    #[error("session expired")]
    Expired,
    /// The session has ended, and its ID can never be used again.
    #[error("session revoked")]
    Revoked,
    /// The presented session ID was replaced by a rotation, and is no longer accepted.
    #[error("session ID was replaced")]
    Rotated,
    /// The presented session ID was already replaced by a rotation. During its grace period, it is still
    /// accepted for other commands, but not for another rotation.
    #[error("session ID was already rotated")]
    AlreadyRotated,
    /// A live session with this ID already exists.
    #[error("session already exists")]
    AlreadyExists,
    /// This replica has received changes to the session, but not its full state.
    #[error("session is incomplete on this replica")]
    Partial,
    /// The write would make the session exceed a limit.
    #[error("the write would exceed {field}: it needs {actual}, but at most {limit} is allowed")]
    LimitExceeded {
        /// The name of the limit that would be exceeded.
        field: &'static str,
        /// The configured maximum, such as a number of bytes or attributes, that the write would exceed.
        limit: u64,
        /// The size or count that the write would have produced.
        actual: u64,
    },
    /// A conditional update failed, because an attribute does not have the expected value.
    #[error("expectation {index} is not met")]
    NotAsExpected {
        /// The zero-based index in `Update::expected` of the first precondition that failed.
        index: usize,
    },
    /// An argument is malformed or out of range.
    #[error("{field} {detail}")]
    InvalidArgument {
        /// The name of the invalid argument.
        field: &'static str,
        /// A description of what is wrong, or of the allowed values.
        detail: String,
    },
}

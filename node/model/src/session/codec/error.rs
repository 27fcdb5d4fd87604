//! Errors from decoding a session record.

/// An error from decoding a session record. It never includes session data, so it is safe to log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The record ends unexpectedly.
    #[error("session record is truncated")]
    Truncated,
    /// The record exceeds one of this node's decode limits.
    #[error("session record has {actual} {what}, but the limit is {limit}")]
    TooLarge {
        /// The unit of the count that exceeds its limit, such as "bytes" or "items".
        what: &'static str,
        /// The maximum number of bytes or items that a session record may have.
        limit: usize,
        /// The number of bytes or items in the record. It is only a lower bound if decoding stopped at the
        /// limit.
        actual: usize,
    },
    /// The record has an encoding version that this node does not support.
    #[error("session record has version {found}, but this node supports version {expected}")]
    Version {
        /// The record's encoding version.
        found: u8,
        /// The newest version of the session record format that this node can decode.
        expected: u8,
    },
    /// The record violates the format, or is not the canonical encoding of its state.
    #[error("session record is malformed: {0}")]
    Malformed(&'static str),
}

//! The position up to which the change feed has reported expiries.

use crate::session::Key;

/// The position up to which the change feed has reported all expired sessions.
///
/// Positions are ordered by expiry time and then by session key, so no two sessions have the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiryEventPosition {
    /// The session expiry time that the change feed has reached, in milliseconds since the Unix epoch.
    pub ms: u64,
    /// The key of the last session whose expiry the change feed has reported. It breaks ties between sessions
    /// that expire in the same millisecond.
    pub key: Key,
}

impl ExpiryEventPosition {
    /// Returns the change feed position just after all sessions that expire at or before `ms` (Unix time in
    /// milliseconds).
    #[must_use]
    pub fn end_of_millisecond(ms: u64) -> Self {
        Self { ms, key: Key([0xff; 16]) }
    }
}

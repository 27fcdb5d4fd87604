//! The position up to which the change feed has reported expiries.

use crate::session::Key;

/// The position up to which the change feed has reported all expired sessions.
///
/// Positions are ordered by expiry time and then by session key, so no two sessions have the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiryFrontier {
    /// The expiry time, in milliseconds since the Unix epoch.
    pub ms: u64,
    /// The last reported session among those that expired in the millisecond `ms`.
    pub key: Key,
}

impl ExpiryFrontier {
    /// Returns the position that comes after every session that expires at or before `ms`, in milliseconds
    /// since the Unix epoch.
    #[must_use]
    pub fn end_of_millisecond(ms: u64) -> Self {
        Self { ms, key: Key([0xff; 16]) }
    }
}

#[deprecated(note = "renamed to `ExpiryFrontier`")]
#[doc(hidden)]
pub type Frontier = ExpiryFrontier;

impl ExpiryFrontier {
    #[deprecated(note = "renamed to `end_of_millisecond`")]
    #[doc(hidden)]
    pub fn end_of(ms: u64) -> Self {
        Self::end_of_millisecond(ms)
    }
}

//! Distinguishes an erasure from an ordinary global logout.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;

/// The reason in the tombstone of an erased principal's session.
pub const ERASURE_REASON: &str = "erased";

/// Follows the 16 random bytes of a logout's ID if the logout is an erasure.
pub(super) const LOGOUT_ID_SUFFIX: &[u8] = b"e";

pub(super) fn is_erasure(logout_id: &Bytes) -> bool {
    logout_id.get(16..) == Some(LOGOUT_ID_SUFFIX)
}

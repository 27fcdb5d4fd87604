//! The revocation (logout) of a session.
//!
//! A tombstone identifies the revoking write, so a node that only copied it can issue a receipt. An expired
//! session that still has a record is revoked too, because a clock that is set back would otherwise revive
//! it.

use std::sync::Arc;

use super::{Dot, Stamp};

/// The tombstone of a revoked session. It wins over all live states, and is permanent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revocation {
    /// The timestamp of the revoking write, which also identifies the node that accepted it.
    pub stamp: Stamp,
    /// The sequence number of the revoking write. Any replica that has that write also has this revocation.
    pub seq: u64,
    /// The reason for the revocation, for auditing.
    pub reason: Arc<str>,
}

impl Revocation {
    /// Returns the unique ID of the write that revoked the session.
    #[must_use]
    pub fn dot(&self) -> Dot {
        Dot { origin: self.stamp.origin, seq: self.seq }
    }

    /// Merges another revocation of the same session, keeping the one with the earlier timestamp.
    pub fn merge(&mut self, other: Self) {
        if other < *self {
            *self = other;
        }
    }
}

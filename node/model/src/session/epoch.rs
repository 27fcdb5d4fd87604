//! Global logout: one write that ends every session of a principal.

use bytes::Bytes;
use crdts::{CmRDT, CvRDT};

use super::{DecodeError, DecodeLimits, Dot, SessionView, VersionVector};

/// The name of the set in a principal's record that has one member per global logout. A login stores the IDs
/// of the writes that added these members, to record which logouts came before it.
pub(crate) const GLOBAL_LOGOUTS_SET: &str = "logouts";
/// The name of the set of a principal's individually ended sessions. Each member is a session key followed by
/// the reason.
pub(crate) const ENDED_SESSIONS_SET: &str = "ended";

/// Returns whether a principal's record contains a global logout or an individually ended session, without
/// decoding its content.
pub fn contains_any_logout(record: &Bytes, limits: &DecodeLimits) -> Result<bool, DecodeError> {
    SessionView::open(record, limits)?.has_set_with_any_name(&[ENDED_SESSIONS_SET, GLOBAL_LOGOUTS_SET])
}

/// A version vector of all global logouts of one principal (user).
///
/// A login stores a copy of the vector. The session is valid only while that copy includes every known global
/// logout. A global logout therefore also ends concurrent logins, and sessions that had not reached the node
/// that performed the logout.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GlobalLogoutVector {
    vector: VersionVector,
}

impl GlobalLogoutVector {
    /// Wraps a version vector that covers a principal's global logouts.
    #[must_use]
    pub fn new(vector: VersionVector) -> Self {
        Self { vector }
    }

    /// Returns the version vector of the principal's global logouts. A new login stores a copy of it.
    #[must_use]
    pub fn vector(&self) -> &VersionVector {
        &self.vector
    }

    /// Records the global logout with the write ID `dot`, which ends every session whose login had not seen
    /// that logout.
    pub fn record_global_logout(&mut self, dot: Dot) {
        self.vector.apply(dot.into());
    }

    /// Merges another copy into this one.
    pub fn merge(&mut self, other: Self) {
        self.vector.merge(other.vector);
    }

    /// Returns whether `seen_logouts`, the global logouts that were known at a login, includes all of the
    /// principal's global logouts. If so, no global logout has ended that login.
    #[must_use]
    pub fn is_covered_by(&self, seen_logouts: &VersionVector) -> bool {
        covers(seen_logouts, &self.vector)
    }
}

/// Returns whether `vector` includes every write in `needed`.
#[must_use]
pub fn covers(vector: &VersionVector, needed: &VersionVector) -> bool {
    needed.dots.iter().all(|(origin, &seq)| vector.get(origin) >= seq)
}

impl GlobalLogoutVector {
    #[deprecated(note = "renamed to `record_global_logout`")]
    #[doc(hidden)]
    pub fn advance(&mut self, dot: Dot) {
        self.record_global_logout(dot)
    }

    #[deprecated(note = "renamed to `is_covered_by`")]
    #[doc(hidden)]
    pub fn covers(&self, epoch_seen: &VersionVector) -> bool {
        self.is_covered_by(epoch_seen)
    }
}

#[deprecated(note = "renamed to `GlobalLogoutVector`")]
#[doc(hidden)]
pub type PrincipalEpoch = GlobalLogoutVector;

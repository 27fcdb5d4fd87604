//! Global logout: one write that ends every session of a principal.

use bytes::Bytes;
use crdts::{CmRDT, CvRDT};

use super::{DecodeError, DecodeLimits, Dot, SessionView, VersionVector};

/// The name of the set in a principal's record that has one member per global logout. The IDs of the writes
/// that added its members tell which logouts a login has seen.
pub(crate) const GLOBAL_LOGOUTS_SET: &str = "logouts";
/// The name of the set of a principal's individually ended sessions. Each member is a session key followed by
/// the reason.
pub(crate) const ENDED_SESSIONS_SET: &str = "ended";

/// Returns whether a principal's record contains a global logout or an individually ended session, without
/// decoding its content.
pub fn contains_any_logout(record: &Bytes, limits: &DecodeLimits) -> Result<bool, DecodeError> {
    SessionView::open(record, limits)?.has_any_named_set(&[ENDED_SESSIONS_SET, GLOBAL_LOGOUTS_SET])
}

/// A principal's revocation vector: the version vector that covers all of its global logouts so far.
///
/// A login stores a copy of the vector, and the session is valid only while that copy covers the current
/// vector. A global logout therefore also ends concurrent logins, and sessions that its writer had not
/// received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrincipalEpoch {
    revocation_vector: VersionVector,
}

impl PrincipalEpoch {
    /// Wraps a version vector that covers a principal's global logouts.
    #[must_use]
    pub fn new(revocation_vector: VersionVector) -> Self {
        Self { revocation_vector }
    }

    /// Returns the version vector of the principal's global logouts. A new login stores a copy of it.
    #[must_use]
    pub fn vector(&self) -> &VersionVector {
        &self.revocation_vector
    }

    /// Records the global logout with the write ID `dot`, which ends every session whose login had not seen
    /// that logout.
    pub fn record_global_logout(&mut self, dot: Dot) {
        self.revocation_vector.apply(dot.into());
    }

    /// Merges another copy into this one.
    pub fn merge(&mut self, other: Self) {
        self.revocation_vector.merge(other.revocation_vector);
    }

    /// Returns whether `epoch_seen`, the logouts that a login had seen, includes all of the principal's
    /// global logouts. If so, the login is still valid.
    #[must_use]
    pub fn is_covered_by(&self, epoch_seen: &VersionVector) -> bool {
        covers(epoch_seen, &self.revocation_vector)
    }
}

/// Returns whether `vector` includes every write in `needed`.
#[must_use]
pub fn covers(vector: &VersionVector, needed: &VersionVector) -> bool {
    needed.dots.iter().all(|(origin, &seq)| vector.get(origin) >= seq)
}

impl PrincipalEpoch {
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

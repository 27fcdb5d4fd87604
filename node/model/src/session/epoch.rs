//! Global logout: one write that ends every session of a principal.

use bytes::Bytes;
use crdts::{CmRDT, CvRDT};

use super::{DecodeError, DecodeLimits, Dot, SessionView, VersionVector};

/// The name of the set in a principal's record that has one member per global logout. The dots of its members
/// form the principal's revocation vector.
pub(crate) const LOGOUTS_SET: &str = "logouts";
/// The name of the set of a principal's individually ended sessions. Each member is a session key followed by
/// the reason.
pub(crate) const ENDED_SET: &str = "ended";

/// Returns whether a principal's record contains a global logout or an individually ended session, without
/// decoding its content.
pub fn ends_any_session(record: &Bytes, limits: &DecodeLimits) -> Result<bool, DecodeError> {
    SessionView::open(record, limits)?.has_any_set(&[ENDED_SET, LOGOUTS_SET])
}

/// A principal's revocation vector, which covers all of its global logouts so far.
///
/// A login stores a copy of the vector, and the session is valid only while that copy covers the current
/// vector. A global logout therefore also ends concurrent logins, and sessions that its writer had not
/// received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrincipalEpoch {
    vector: VersionVector,
}

impl PrincipalEpoch {
    /// Creates an epoch from a revocation vector.
    #[must_use]
    pub fn new(vector: VersionVector) -> Self {
        Self { vector }
    }

    /// Returns the revocation vector, which a new login stores.
    #[must_use]
    pub fn vector(&self) -> &VersionVector {
        &self.vector
    }

    /// Records the global logout `dot`, which ends every session whose login had not seen it.
    pub fn advance(&mut self, dot: Dot) {
        self.vector.apply(dot.into());
    }

    /// Merges another copy into this one.
    pub fn merge(&mut self, other: Self) {
        self.vector.merge(other.vector);
    }

    /// Returns whether a login that stored `epoch_seen` has seen all global logouts, and is therefore still
    /// valid.
    #[must_use]
    pub fn covers(&self, epoch_seen: &VersionVector) -> bool {
        covers(epoch_seen, &self.vector)
    }
}

/// Returns whether `vector` includes every write in `needed`.
#[must_use]
pub fn covers(vector: &VersionVector, needed: &VersionVector) -> bool {
    needed.dots.iter().all(|(origin, &seq)| vector.get(origin) >= seq)
}

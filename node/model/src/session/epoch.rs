//! Log out everywhere: one write that ends every session of a principal.

use bytes::Bytes;
use crdts::{CmRDT, CvRDT};

use super::{DecodeError, DecodeLimits, Dot, SessionView, VersionVector};

/// The set in a principal's record that has a member for each logout everywhere. The dots of all of them are the
/// principal's revocation vector.
pub(crate) const LOGOUTS: &str = "logouts";
/// The set of its sessions that were ended one by one: the key, then the reason.
pub(crate) const ENDED: &str = "ended";

/// Whether a principal's record ends sessions, one by one or all. Nothing else of the record is read.
pub fn ends_any(record: &Bytes, limits: &DecodeLimits) -> Result<bool, DecodeError> {
    SessionView::open(record, limits)?.has_set(&[ENDED, LOGOUTS])
}

/// A principal's revocation vector: the "log out everywhere" writes so far.
///
/// A session remembers the vector at its login and is valid only if what it
/// remembers covers the current one. So it also ends sessions that the writer
/// had not seen, and logins that raced it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrincipalEpoch {
    vector: VersionVector,
}

impl PrincipalEpoch {
    /// An epoch from its vector.
    #[must_use]
    pub fn new(vector: VersionVector) -> Self {
        Self { vector }
    }

    /// What a login remembers.
    #[must_use]
    pub fn vector(&self) -> &VersionVector {
        &self.vector
    }

    /// Ends every session whose login has not seen this write.
    pub fn advance(&mut self, dot: Dot) {
        self.vector.apply(dot.into());
    }

    /// Joins another copy.
    pub fn merge(&mut self, other: Self) {
        self.vector.merge(other.vector);
    }

    /// True if a login that remembers `epoch_seen` is still valid.
    #[must_use]
    pub fn covers(&self, epoch_seen: &VersionVector) -> bool {
        covers(epoch_seen, &self.vector)
    }
}

/// True if every dot of `needed` is within `held`.
#[must_use]
pub fn covers(held: &VersionVector, needed: &VersionVector) -> bool {
    needed.dots.iter().all(|(origin, &seq)| held.get(origin) >= seq)
}

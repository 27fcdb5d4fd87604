//! Global logout: one write that ends every session of a principal.

use bytes::Bytes;
use crdts::{CmRDT, CvRDT};

use super::{DecodeError, DecodeLimits, Dot, SessionView, VersionVector};

pub use super::causality::includes_all_writes;
#[doc(hidden)]
pub use crate::compat::session_epoch::*;

/// The name of the set that records a user's global logouts (logouts of all of the user's sessions). The set
/// is stored in the user's record, with one member per logout.
///
/// Each login stores the write IDs of the logouts that came before it.
pub(crate) const GLOBAL_LOGOUTS_SET_NAME: &str = "logouts";
/// The name of the set in a user's record that lists the sessions that were ended one by one, rather than by
/// a global logout. Each member is a session key followed by the reason why the session ended.
pub(crate) const REVOKED_SESSIONS_SET_NAME: &str = "ended";
/// The name of the set that stores the logouts that an OpenID Connect provider has sent for one user or
/// session.
pub(crate) const PROVIDER_LOGOUTS_SET_NAME: &str = "provider_logouts";

/// Returns whether a record of the global partition contains a global logout, an individually ended session
/// or a provider's logout, without decoding its content.
pub fn contains_any_logout(record: &Bytes, limits: &DecodeLimits) -> Result<bool, DecodeError> {
    SessionView::open(record, limits)?.contains_any_of_named_sets(&[
        REVOKED_SESSIONS_SET_NAME,
        GLOBAL_LOGOUTS_SET_NAME,
        PROVIDER_LOGOUTS_SET_NAME,
    ])
}

/// A version vector of all global logouts ("log out everywhere") of one user.
///
/// Each login stores a copy of the vector. A session is valid only while its copy includes every known global
/// logout. A logout therefore also ends sessions that the logging-out node had not seen yet, including
/// concurrent logins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GlobalLogoutVector {
    logout_version_vector: VersionVector,
}

impl GlobalLogoutVector {
    /// Wraps a version vector that identifies every global logout ("log out of all sessions") of one user.
    #[must_use]
    pub fn new(logout_version_vector: VersionVector) -> Self {
        Self { logout_version_vector }
    }

    /// Returns the version vector that covers each time the user was logged out of all sessions. A new login
    /// stores a copy, so that those earlier logouts do not end it.
    #[must_use]
    pub fn as_version_vector(&self) -> &VersionVector {
        &self.logout_version_vector
    }

    /// Records a logout of all of a user's sessions. `dot` is the ID of the logout's write. A session
    /// survives only if this logout was already known when it logged in.
    pub fn record_global_logout(&mut self, dot: Dot) {
        self.logout_version_vector.apply(dot.into());
    }

    /// Adds the global logouts that `other` has recorded, so that `self` covers the logouts of both.
    pub fn merge(&mut self, other: Self) {
        self.logout_version_vector.merge(other.logout_version_vector);
    }

    /// Returns whether a login is unaffected by the user's "log out everywhere" requests. That is the case if
    /// all of them were already known at the time of the login. `seen_logouts` lists those that were known.
    #[must_use]
    pub fn are_all_logouts_included_in(&self, seen_logouts: &VersionVector) -> bool {
        includes_all_writes(seen_logouts, &self.logout_version_vector)
    }
}

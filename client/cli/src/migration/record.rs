//! What a migration observes and remembers about one key in both stores.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::ops::{Index, IndexMut};

use serde::{Deserialize, Serialize};

/// One of the two stores. Both directions share their records, so a side is not a source or a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Side {
    Redis,
    Sojourn,
}

impl Side {
    pub(super) const BOTH: [Self; 2] = [Self::Redis, Self::Sojourn];

    pub(super) fn other(self) -> Self {
        if self == Self::Redis { Self::Sojourn } else { Self::Redis }
    }
}

/// One value for each store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Pair<T>(pub(super) [T; 2]);

impl<T> Index<Side> for Pair<T> {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        &self.0[side as usize]
    }
}

impl<T> IndexMut<Side> for Pair<T> {
    fn index_mut(&mut self, side: Side) -> &mut T {
        &mut self.0[side as usize]
    }
}

/// The bounds of a key's expiry time on this machine's clock, in Unix milliseconds. A TTL is measured at an
/// unknown moment between the request and the reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Expiry {
    pub(super) earliest: u64,
    pub(super) latest: u64,
}

impl Expiry {
    pub(super) const NEVER: Self = Self { earliest: u64::MAX, latest: u64::MAX };

    /// Returns whether this expiry is certainly more than `tolerance_ms` after `other`.
    pub(super) fn is_after(self, other: Self, tolerance_ms: u64) -> bool {
        self.earliest > other.latest.saturating_add(tolerance_ms)
    }
}

/// Identifies a key's state, apart from its TTL.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Fingerprint {
    /// `last_delete` reveals a delete even if the key was created again with the same content.
    Live { digest: u128, last_delete: u64 },
    /// `stamp` changes if the key is written and disappears again, as far as the store can show that.
    Absent { stamp: u64 },
}

/// Whether a key exists, and what its store knows about why it does not.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Presence {
    Live {
        digest: u128,
        is_set: bool,
        expiry: Expiry,
    },
    /// Sojourn has a tombstone.
    Deleted,
    /// The key expired in Sojourn, or was flushed.
    Expired,
    /// Sojourn has never stored the key.
    Unknown,
    /// Redis lacks the key. It does not record why.
    Missing,
}

/// The state of a key in one store.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Observation {
    pub(super) presence: Presence,
    pub(super) last_delete: u64,
    pub(super) absence_stamp: u64,
}

impl Observation {
    pub(super) fn fingerprint(&self) -> Fingerprint {
        match self.presence {
            Presence::Live { digest, .. } => Fingerprint::Live { digest, last_delete: self.last_delete },
            _ => Fingerprint::Absent { stamp: self.absence_stamp },
        }
    }

    pub(super) fn expiry(&self) -> Option<Expiry> {
        match self.presence {
            Presence::Live { expiry, .. } => Some(expiry),
            _ => None,
        }
    }
}

/// A change by an application that the other store does not have.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Change {
    Write,
    Logout,
}

/// What is known about a key in one store.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SideRecord {
    pub(super) seen: Fingerprint,
    pub(super) expiry: Expiry,
    pub(super) change: Option<Change>,
    /// Whether an application shortened the TTL here.
    pub(super) was_shortened: bool,
    /// The expiry that was last written here. A store that caps TTLs is not offered the same one again.
    pub(super) offered_expiry_ms: u64,
}

impl SideRecord {
    pub(super) fn is_live(&self) -> bool {
        matches!(self.seen, Fingerprint::Live { .. })
    }
}

/// A write that is recorded before it is sent, because a crash or a broken connection can hide its outcome.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct PendingWrite {
    pub(super) target: Side,
    pub(super) if_applied: Pair<SideRecord>,
}

/// What is known about a key in both stores.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct KeyRecord {
    pub(super) sides: Pair<SideRecord>,
    pub(super) pending: Option<Box<PendingWrite>>,
}

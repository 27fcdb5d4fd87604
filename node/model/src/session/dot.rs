//! Identifiers for nodes and writes, and version vectors that summarize sets of writes.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A node's permanent ID. The cluster assigns each ID only once, and never assigns 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReplicaId(pub u16);

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The identity under which a node accepts writes. Every restart creates a new origin.
///
/// After each start, the node increases its incarnation and syncs it to disk before the first write. A crash
/// may lose unsynced writes that peers already have, but new writes can therefore never reuse their IDs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The node's replica ID.
    pub replica: ReplicaId,
    /// A number that increases each time the node starts. At least 1.
    pub incarnation: u32,
}

/// The unique ID of a write within a partition: its origin and sequence number.
///
/// The partition is not stored here, because a dot is always accompanied by a session key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The origin that accepted the write.
    pub origin: Origin,
    /// The write's sequence number. Each origin numbers its writes in a partition consecutively from 1.
    pub seq: u64,
}

impl From<Dot> for crdts::Dot<Origin> {
    fn from(Dot { origin, seq }: Dot) -> Self {
        Self::new(origin, seq)
    }
}

/// Creates a vector that covers this write and all earlier writes of the same origin.
impl From<Dot> for VersionVector {
    fn from(dot: Dot) -> Self {
        crdts::Dot::from(dot).into()
    }
}

/// A summary of a set of writes: for each origin, the sequence number up to which all writes are included.
pub type VersionVector = crdts::VClock<Origin>;

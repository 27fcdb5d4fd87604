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

/// The identity under which a node accepts writes: its replica ID and its incarnation. Every restart creates
/// a new origin.
///
/// On each start, the node increases its incarnation and syncs it to disk before the first write. A crash can
/// lose unsynced writes that peers already have, and the new incarnation keeps later writes from reusing
/// their IDs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The node's replica ID.
    pub replica: ReplicaId,
    /// A number that increases each time the node starts. At least 1.
    pub incarnation: u32,
}

/// The unique ID of a write within a partition: the node that accepted it, and a sequence number.
///
/// The partition is not stored here, because it can be derived from the session key that always accompanies a
/// dot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The node that accepted the write, with its incarnation (restart number).
    pub origin: Origin,
    /// The write's sequence number. After each start, a node numbers its writes in each partition
    /// consecutively from 1.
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

/// A compact summary of a set of writes. For each writing node and incarnation, it stores the sequence number
/// up to which all writes are included.
pub type VersionVector = crdts::VClock<Origin>;

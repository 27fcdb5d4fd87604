//! Consistency levels and durability settings.

use sojourn_proto::session::v1;

/// The consistency level: how many replicas must take part in a request before the node responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// Requires one replica in the region that receives the request.
    #[default]
    LocalOne,
    /// Requires a majority of the replicas in the region that receives the request.
    LocalQuorum,
    /// Requires a majority of the replicas in each region. Valid for writes only.
    EachQuorum,
    /// Requires every replica in every region.
    All,
}

impl Consistency {
    /// Returns this consistency level as its protobuf enum number. Use it to fill in the consistency fields
    /// of a namespace policy.
    #[must_use]
    pub fn number(self) -> i32 {
        self.to_wire().into()
    }

    pub(crate) fn to_wire(self) -> v1::Consistency {
        match self {
            Self::LocalOne => v1::Consistency::LocalOne,
            Self::LocalQuorum => v1::Consistency::LocalQuorum,
            Self::EachQuorum => v1::Consistency::EachQuorum,
            Self::All => v1::Consistency::All,
        }
    }
}

/// Whether a node syncs a write to its disk before or after it responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Durability {
    /// The node responds without waiting for the disk, and fsyncs the write in the background. The fsync
    /// follows within the node's sync interval (100 ms by default).
    #[default]
    Buffered,
    /// The write is fsynced before the node responds.
    Synced,
}

impl Durability {
    /// Returns this durability setting as its protobuf enum number. Use it to fill in the durability field of
    /// a namespace policy.
    #[must_use]
    pub fn number(self) -> i32 {
        self.to_wire().into()
    }

    pub(crate) fn to_wire(self) -> v1::Durability {
        match self {
            Self::Buffered => v1::Durability::Buffered,
            Self::Synced => v1::Durability::Synced,
        }
    }
}

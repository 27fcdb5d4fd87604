//! Consistency levels and durability settings.

use sojourn_proto::session::v1;

/// The consistency level: how many replicas must take part in a request before the node responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// One replica in the region that receives the request.
    #[default]
    LocalOne,
    /// A majority of the replicas in the region that receives the request.
    LocalQuorum,
    /// A majority of the replicas in each region. Valid for writes only.
    EachQuorum,
    /// Every replica in every region.
    All,
}

impl Consistency {
    /// Returns the protobuf enum value, for use in a policy.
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

/// When a write reaches the disk of the node that responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Durability {
    /// The write is fsynced within the node's sync interval (100 ms by default).
    #[default]
    Buffered,
    /// The write is fsynced before the node responds.
    Synced,
}

impl Durability {
    /// Returns the protobuf enum value, for use in a policy.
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

//! Consistency levels, which set how many replicas take part in a request before the node responds.

/// How many replicas, and in which regions, must take part in a read or write before it succeeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Consistency {
    /// One replica in the local region.
    #[default]
    LocalOne,
    /// A majority of the replicas in the local region.
    LocalQuorum,
    /// A majority of the replicas in each region. Valid only for writes.
    EachQuorum,
    /// Every replica in every region.
    All,
}

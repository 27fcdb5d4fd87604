//! How many replicas take part in a call before it is answered.

/// The consistency level of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Consistency {
    /// One replica of the own region.
    #[default]
    LocalOne,
    /// A majority of the replicas in the own region.
    LocalQuorum,
    /// A majority of the replicas in each region. Writes only.
    EachQuorum,
    /// Every replica.
    All,
}

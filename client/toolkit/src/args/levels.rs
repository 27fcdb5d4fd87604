//! The arguments that set a request's consistency level and a write's durability.

use clap::{Args, ValueEnum};

/// The consistency level of a write: how many replicas must acknowledge it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub enum WriteConsistencyLevel {
    /// One replica in the local region.
    #[default]
    LocalOne,
    /// A majority of the replicas in the local region.
    LocalQuorum,
    /// A majority of the replicas in each region.
    EachQuorum,
    /// All replicas in all regions.
    All,
}

/// The consistency level of a read: how many replicas it queries.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub enum ReadConsistencyLevel {
    /// One replica in the local region.
    #[default]
    LocalOne,
    /// A majority of the replicas in the local region.
    LocalQuorum,
    /// All replicas in all regions.
    All,
}

/// Whether a node syncs a write to disk before or after it responds.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub enum DurabilityLevel {
    /// Respond first, and fsync within the node's sync interval.
    #[default]
    Buffered,
    /// Fsync before responding.
    Synced,
}

/// The `--consistency` and `--durability` options of a command that writes.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct WriteArgs {
    /// Replicas that must acknowledge the write [default: from the policy, or local-one].
    #[arg(long, value_enum)]
    pub consistency: Option<WriteConsistencyLevel>,
    /// When the write is flushed to disk [default: from the policy, or buffered].
    #[arg(long, value_enum)]
    pub durability: Option<DurabilityLevel>,
}

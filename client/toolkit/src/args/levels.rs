//! How many replicas a call involves, and when a write is on disk.

use clap::{Args, ValueEnum};

/// How many replicas must have a write.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub enum Level {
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

/// How many replicas a read asks.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub enum ReadLevel {
    /// One replica in the local region.
    #[default]
    LocalOne,
    /// A majority of the replicas in the local region.
    LocalQuorum,
    /// All replicas in all regions.
    All,
}

/// When a write is on disk.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub enum DurabilityLevel {
    /// Respond first, and fsync within the node's sync interval.
    #[default]
    Buffered,
    /// Fsync before responding.
    Synced,
}

/// How a write is kept.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct WriteArgs {
    /// Replicas that must acknowledge the write [default: from the policy, or local-one].
    #[arg(long, value_enum)]
    pub consistency: Option<Level>,
    /// When the write is flushed to disk [default: from the policy, or buffered].
    #[arg(long, value_enum)]
    pub durability: Option<DurabilityLevel>,
}

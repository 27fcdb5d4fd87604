//! The individual benchmarks, one per module, and their shared helpers.

pub(crate) mod beyond_memory;
mod chart;
pub(crate) mod churn;
pub(crate) mod cross_region;
mod deployment;
mod encryption;
pub(crate) mod footprint;
mod idle;
#[cfg_attr(not(target_os = "linux"), path = "lag/unsupported.rs")]
pub(crate) mod lag;
pub(crate) mod large_sessions;
pub(crate) mod latency;
pub(crate) mod lifecycle;
pub(crate) mod memory;
pub(crate) mod overload;
pub(crate) mod peer;
pub(crate) mod recovery;
mod redis;
pub(crate) mod redis_clients;
pub(crate) mod replicas;
pub(crate) mod replicated;
pub(crate) mod scale;
mod scrape;
pub(crate) mod security_overhead;
pub(crate) mod throughput;
pub(crate) mod touches;
pub(crate) mod volume;

use std::time::Duration;

/// A duration slightly longer than a node's checkpoint interval. Once writes have stopped, waiting twice this
/// long ensures that the node has saved all changed records to its database.
const CHECKPOINT_INTERVAL_WITH_MARGIN: Duration = Duration::from_secs(6);

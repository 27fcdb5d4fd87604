//! The individual benchmarks, one per module, and their shared helpers.

pub(crate) mod beyond_memory;
mod chart;
pub(crate) mod churn;
pub(crate) mod cross_region;
mod encryption;
pub(crate) mod footprint;
mod idle;
pub(crate) mod large_sessions;
pub(crate) mod lifecycle;
pub(crate) mod memory;
pub(crate) mod recovery;
mod redis;
pub(crate) mod redis_clients;
pub(crate) mod replicas;
pub(crate) mod scale;
mod scrape;
pub(crate) mod security_overhead;
pub(crate) mod throughput;
pub(crate) mod touches;

use std::time::Duration;

/// A wait slightly longer than the interval at which a node writes changed records to its database (a
/// checkpoint). After two such waits without writes, all changed records are in the database.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(6);

//! The individual benchmarks, one per module, and their shared helpers.

pub(crate) mod beyond_memory;
pub(crate) mod footprint;
pub(crate) mod growth;
pub(crate) mod guards;
mod idle;
pub(crate) mod life;
pub(crate) mod loads;
pub(crate) mod memory;
mod picture;
pub(crate) mod recovery;
mod redis;
pub(crate) mod redis_clients;
pub(crate) mod regions;
pub(crate) mod replicas;
pub(crate) mod scale;
mod scrape;
mod sealing;
mod touches;
pub(crate) mod turnover;

use std::time::Duration;

/// A wait slightly longer than a node's checkpoint interval. After two such waits without writes, all changed
/// records are in the database.
const CHECKPOINT: Duration = Duration::from_secs(6);

//! What is measured, one file a subject.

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

/// Longer than one interval of checkpoints. After two of them without a write, all changed records are in the databases.
const CHECKPOINT: Duration = Duration::from_secs(6);

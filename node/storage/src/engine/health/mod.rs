//! Measures whether the engine can serve requests: its disk, its memory and the age of its data.

pub(super) mod disk_backlog;
pub(super) mod disk_stall;
pub(super) mod freshness;
pub(super) mod resource_usage;
pub(super) mod stats;
use std::sync::Arc;

use super::shared::EngineShared;

/// Tracks whether the engine can serve requests, and how much of its disk and memory it uses.
pub struct HealthMonitor {
    pub(super) shared: Arc<EngineShared>,
}

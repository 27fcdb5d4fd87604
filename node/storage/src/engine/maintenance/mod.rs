//! The background workers and the repairs after a restart. `cleanup` and `purge` add their methods to `Maintenance`.

pub(super) mod redating;
pub(super) mod rollback;
pub(super) mod workers;
use std::sync::Arc;

use super::shared::EngineShared;

/// Controls the work that no request waits for: checkpoints, cache and log sizes, cleanup, purges and redaction.
pub struct Maintenance {
    pub(super) shared: Arc<EngineShared>,
}

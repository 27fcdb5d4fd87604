//! The switch to records with generations (format 6).
//!
//! The last release cannot decode them, so none is written until every member is known to support them. Nodes with a
//! Redis port then create a marker in the global partition. The marker replicates and is stored, so the decision survives
//! restarts and network partitions.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::Key;

use super::Keys;
use crate::coordinator::Deadline;

const MARKER_NAMESPACE: &str = "sojourn";
const SWITCH_RETRY: Duration = Duration::from_millis(200);

pub(super) fn marker(key_secret: &[u8; 32]) -> Key {
    Key::global(key_secret, "feature", &["generations"])
}

impl Keys {
    pub(super) fn has_generations(&self) -> bool {
        self.has_generations.load(Ordering::Relaxed)
    }

    /// Whether the cluster has switched already.
    pub(super) async fn load_format(&self) -> bool {
        if !self.has_generations()
            && matches!(self.coordinator.engine.read(self.format_marker).await, Ok(Some(_)))
        {
            self.replication.require_generations();
            self.has_generations.store(true, Ordering::Relaxed);
        }
        self.has_generations()
    }

    /// Switches the cluster if that is safe, and returns whether generations may be written.
    pub(super) async fn enable_generations(&self, deadline: Deadline) -> Result<bool, Failure> {
        if self.load_format().await || !self.replication.all_support_generations() {
            return Ok(self.has_generations());
        }
        self.coordinator.put_marker(self.format_marker, MARKER_NAMESPACE, deadline).await?;
        Ok(self.load_format().await)
    }

    /// Switches the cluster as soon as that is safe. Waiting for the first write would leave a region that is unreachable
    /// at that moment in the old format, where its deletes lose to the generations of the others.
    pub async fn switch_format(&self) {
        let enable = |deadline| self.enable_generations(deadline);
        while !matches!(self.coordinator.admitted(None, enable).await, Ok(true)) {
            tokio::time::sleep(SWITCH_RETRY).await;
        }
    }

    /// Prepares the import of a record with a generation, and returns the limits that apply to it.
    pub async fn prepare_import(
        &self,
        deadline: Deadline,
    ) -> Result<std::sync::Arc<sojourn_model::session::SessionLimits>, Failure> {
        if self.enable_generations(deadline).await? {
            return Ok(self.record_limits.clone());
        }
        let message =
            "these Redis keys require data format 6; upgrade all nodes and make sure that they are running";
        Err(Failure::new(Reason::NotYet, message))
    }
}

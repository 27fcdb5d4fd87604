//! Switches the cluster to data format 6, in which the records of Redis keys have generations.
//!
//! The previous release cannot decode such records, so none is written until every member is known to support
//! them. Nodes with a Redis port then create a marker record in the global partition. The marker is
//! replicated and persisted, so the decision survives restarts and network partitions.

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

    /// Checks for the marker record, and returns whether the cluster has switched to format 6.
    pub(super) async fn load_format(&self) -> bool {
        if !self.has_generations()
            && matches!(self.coordinator.engine.read(self.format_marker).await, Ok(Some(_)))
        {
            self.replication.require_generations();
            self.has_generations.store(true, Ordering::Relaxed);
        }
        self.has_generations()
    }

    /// Switches the cluster to format 6 if every member supports it. Returns whether generations may be
    /// written.
    pub(super) async fn enable_generations(&self, deadline: Deadline) -> Result<bool, Failure> {
        if self.load_format().await || !self.replication.all_support_generations() {
            return Ok(self.has_generations());
        }
        self.coordinator.put_marker(self.format_marker, MARKER_NAMESPACE, deadline).await?;
        Ok(self.load_format().await)
    }

    /// Retries until the cluster has switched to format 6.
    ///
    /// Switching only at the first write would leave a region that is unreachable at that moment on the old
    /// format, and its deletes would lose to the other regions' generations.
    pub async fn switch_format(&self) {
        let enable = |deadline| self.enable_generations(deadline);
        while !matches!(self.coordinator.admitted(None, enable).await, Ok(true)) {
            tokio::time::sleep(SWITCH_RETRY).await;
        }
    }

    /// Enables generations so that a record that has one can be imported, and returns the limits for that
    /// record.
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

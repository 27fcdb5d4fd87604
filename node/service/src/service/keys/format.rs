//! Switches the cluster to data format 6, in which the records of Redis keys have generations.
//!
//! The previous release cannot decode such records, so none is written until every member is known to support
//! them. Nodes with a Redis port then create a marker record in the global partition. The marker is
//! replicated and persisted, so the decision survives restarts and network partitions.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::Key;

use super::KeyService;
use crate::coordinator::Deadline;

const MARKER_NAMESPACE: &str = "sojourn";
const SWITCH_RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn marker_key(key_secret: &[u8; 32]) -> Key {
    Key::global(key_secret, "feature", &["generations"])
}

impl KeyService {
    pub(super) fn generations_enabled(&self) -> bool {
        self.generations_enabled.load(Ordering::Relaxed)
    }

    /// Checks for the marker record, and returns whether the cluster has switched to format 6.
    pub(super) async fn refresh_generations_enabled(&self) -> bool {
        if !self.generations_enabled()
            && matches!(self.coordinator.engine.read(self.format_marker_key).await, Ok(Some(_)))
        {
            self.replication.require_generations();
            self.generations_enabled.store(true, Ordering::Relaxed);
        }
        self.generations_enabled()
    }

    /// Switches the cluster to format 6 if every member supports it. Returns whether generations may be
    /// written.
    pub(super) async fn try_enable_generations(&self, deadline: Deadline) -> Result<bool, Failure> {
        if self.refresh_generations_enabled().await || !self.replication.all_support_generations() {
            return Ok(self.generations_enabled());
        }
        self.coordinator.put_marker(self.format_marker_key, MARKER_NAMESPACE, deadline).await?;
        Ok(self.refresh_generations_enabled().await)
    }

    /// Retries until the cluster has switched to format 6.
    ///
    /// Switching only at the first write would leave a region that is unreachable at that moment on the old
    /// format, and its deletes would lose to the other regions' generations.
    pub async fn upgrade_data_format(&self) {
        let enable = |deadline| self.try_enable_generations(deadline);
        while !matches!(self.coordinator.run_admitted(None, enable).await, Ok(true)) {
            tokio::time::sleep(SWITCH_RETRY_INTERVAL).await;
        }
    }

    /// Enables generations so that a record that has one can be imported, and returns the limits for that
    /// record.
    pub async fn prepare_import(
        &self,
        deadline: Deadline,
    ) -> Result<std::sync::Arc<sojourn_model::session::SessionLimits>, Failure> {
        if self.try_enable_generations(deadline).await? {
            return Ok(self.record_limits.clone());
        }
        let message =
            "these Redis keys require data format 6; upgrade all nodes and make sure that they are running";
        Err(Failure::new(Reason::NotYet, message))
    }
}

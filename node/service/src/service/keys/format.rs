//! Switches the cluster to data format 6, in which the records of Redis keys have generations.
//!
//! The previous release cannot decode such records, so none is written until every member is known to support
//! them. Nodes with a Redis port then create a flag record in the global partition. That record is replicated
//! and persisted, so the decision survives restarts and network partitions.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::Key;

use super::KeyService;
use crate::coordinator::Deadline;

const FORMAT_MARKER_NAMESPACE: &str = "sojourn";
const FORMAT_UPGRADE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn data_format_marker_key(key_secret: &[u8; 32]) -> Key {
    Key::global(key_secret, "feature", &["generations"])
}

impl KeyService {
    pub(super) fn are_generations_enabled(&self) -> bool {
        self.are_generations_enabled.load(Ordering::Relaxed)
    }

    /// Returns whether the cluster has upgraded to data format 6, the current format for Redis keys. A
    /// replicated flag record signals the upgrade. Each call looks for that record until it is found, and the
    /// result is then cached.
    pub(super) async fn refresh_generations_enabled(&self) -> bool {
        if !self.are_generations_enabled()
            && matches!(self.coordinator.engine.read(self.data_format_marker_key).await, Ok(Some(_)))
        {
            self.replication.require_key_generation_support();
            self.are_generations_enabled.store(true, Ordering::Relaxed);
        }
        self.are_generations_enabled()
    }

    /// Upgrades the cluster to data format 6, the current format for Redis keys, if every node supports it.
    /// Returns whether the cluster now uses that format.
    pub(super) async fn try_enable_generations(&self, deadline: Deadline) -> Result<bool, Failure> {
        if self.refresh_generations_enabled().await || !self.replication.all_peers_support_key_generations() {
            return Ok(self.are_generations_enabled());
        }
        self.coordinator
            .create_marker_record(self.data_format_marker_key, FORMAT_MARKER_NAMESPACE, deadline)
            .await?;
        Ok(self.refresh_generations_enabled().await)
    }

    /// Upgrades the cluster to data format 6, the current format for Redis keys, retrying until every node
    /// supports it.
    ///
    /// The upgrade runs as early as possible instead of at the first write. Otherwise, a region that was
    /// unreachable at that write would keep the old format, and its deletes would lose to the other regions'
    /// writes in the new format.
    pub async fn upgrade_data_format(&self) {
        let enable = |deadline| self.try_enable_generations(deadline);
        while !matches!(self.coordinator.run_with_in_flight_slot(None, enable).await, Ok(true)) {
            tokio::time::sleep(FORMAT_UPGRADE_RETRY_INTERVAL).await;
        }
    }

    /// Prepares to import a Redis key record in data format 6, by switching the cluster to that format if
    /// necessary. Returns the size limits for the record. Fails if some member does not support the format.
    pub async fn prepare_key_import(
        &self,
        deadline: Deadline,
    ) -> Result<std::sync::Arc<sojourn_model::session::SessionLimits>, Failure> {
        if self.try_enable_generations(deadline).await? {
            return Ok(self.engine_record_limits.clone());
        }
        let message =
            "these Redis keys require data format 6; upgrade all nodes and make sure that they are running";
        Err(Failure::new(Reason::NotYet, message))
    }
}

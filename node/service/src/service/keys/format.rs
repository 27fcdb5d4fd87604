//! Switches the cluster to data format 6, in which the records of Redis keys have generations.
//!
//! A node of release 08c6f67b writes format 5 until it has the flag record of this switch, and writes in format 6
//! would override its deletes. Nodes with a Redis port therefore create the flag once they have been linked with every
//! member. It is replicated and persisted, so the decision survives restarts and network partitions.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::Key;

use super::RedisKeyService;
use crate::coordinator::Deadline;
use crate::service::format::INTERNAL_NAMESPACE;

const DATA_FORMAT_UPGRADE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn key_of_format_upgrade_marker(key_secret: &[u8; 32]) -> Key {
    Key::derive_for_cluster_wide_record(key_secret, "feature", &["generations"])
}

impl RedisKeyService {
    pub(super) fn is_data_format_upgraded(&self) -> bool {
        self.cluster_uses_data_format_v6.load(Ordering::Relaxed)
    }

    /// Returns whether the cluster stores Redis keys in the current data format (version 6). Looks for the
    /// replicated record that marks the upgrade, and caches the result once it is `true`.
    pub(super) async fn refresh_data_format_upgraded_flag(&self) -> bool {
        if !self.is_data_format_upgraded()
            && matches!(self.coordinator.engine.read(self.data_format_v6_marker_key).await, Ok(Some(_)))
        {
            self.cluster_uses_data_format_v6.store(true, Ordering::Relaxed);
        }
        self.is_data_format_upgraded()
    }

    /// Upgrades the cluster to data format 6, the current format for Redis keys, if every node supports it.
    /// Returns whether the cluster now uses that format.
    pub(super) async fn try_upgrade_data_format(&self, deadline: Deadline) -> Result<bool, Failure> {
        if self.refresh_data_format_upgraded_flag().await
            || !self.replication.peers_support_redis_key_generations()
        {
            return Ok(self.is_data_format_upgraded());
        }
        let marker_key = self.data_format_v6_marker_key;
        Box::pin(self.coordinator.set_cluster_wide_flag(marker_key, INTERNAL_NAMESPACE, deadline)).await?;
        Ok(self.refresh_data_format_upgraded_flag().await)
    }

    /// Upgrades the cluster to the current data format for Redis keys (version 6). Retries until every node
    /// supports it.
    ///
    /// The upgrade must not wait for the first write. A region that was unreachable at that moment would keep
    /// the old format, and new-format writes from other regions would override its deletes.
    pub async fn upgrade_data_format(&self) {
        let enable = |deadline| self.try_upgrade_data_format(deadline);
        while !matches!(self.coordinator.run_with_in_flight_slot(None, enable).await, Ok(true)) {
            tokio::time::sleep(DATA_FORMAT_UPGRADE_RETRY_INTERVAL).await;
        }
    }

    /// Prepares to import a Redis key record that uses the current on-disk format (version 6), and returns
    /// the size limits for the record. Upgrades the cluster to that format if necessary. Fails if any member
    /// does not support the format.
    pub async fn prepare_key_import(
        &self,
        deadline: Deadline,
    ) -> Result<std::sync::Arc<sojourn_model::session::SessionLimits>, Failure> {
        if self.try_upgrade_data_format(deadline).await? {
            return Ok(self.storage_limits_per_redis_key.clone());
        }
        let message =
            "these Redis keys require data format 6; upgrade all nodes and make sure that they are running";
        Err(Failure::new(Reason::NotYet, message))
    }
}

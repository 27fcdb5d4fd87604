//! Writes the flag records of earlier data formats, until the upgrade is finalized.
//!
//! A node of the previous release that lacks a flag writes the format before it, unless it has been linked with every
//! member. The writes of this release would override its deletes.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::Key;

use crate::coordinator::RequestCoordinator;
use crate::coordinator::global_records::INTERNAL_NAMESPACE;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The flags of the data formats 6, 8, 10, 11 and 12.
const FLAG_NAMES: [&str; 5] = ["generations", "user_generations", "format_10", "format_11", "format_12"];

impl super::SessionRequestService {
    /// Unstable. Returns whether `key` is one of the cluster's own records, which belong to no user's namespace.
    #[doc(hidden)]
    #[must_use]
    pub fn is_internal_record(&self, key: Key) -> bool {
        self.internal_record_keys.contains(&key)
            || key == self.coordinator.last_backup_key()
            || self.coordinator.erasures().is_erasure_progress_record(key)
    }
}

/// Starts to write the missing flags, and returns the keys of all.
pub(super) fn spawn_flag_writer(coordinator: &Arc<RequestCoordinator>, key_secret: &[u8; 32]) -> [Key; 5] {
    let keys = FLAG_NAMES.map(|name| Key::derive_for_cluster_wide_record(key_secret, "feature", &[name]));
    coordinator.spawn_until_shutdown("format.flags", write_flags(coordinator.clone(), keys));
    keys
}

async fn write_flags(coordinator: Arc<RequestCoordinator>, keys: [Key; 5]) {
    let engine = &coordinator.engine;
    for key in keys {
        while !engine.is_upgrade_finalized() && !matches!(engine.read(key).await, Ok(Some(_))) {
            let set_flag = |deadline| coordinator.set_cluster_wide_flag(key, INTERNAL_NAMESPACE, deadline);
            if coordinator.run_with_in_flight_slot(None, set_flag).await.is_ok() {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

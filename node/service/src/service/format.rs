//! Switches the cluster to data format 8 once every member supports it.
//!
//! A flag record makes the switch permanent, after which older nodes are rejected. It is written only when the
//! format is first used or has been supported for a while, so that a new cluster can form from both releases.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::Key;
use sojourn_replication::Replication;

use crate::coordinator::RequestCoordinator;

/// The namespace of the flag records for data formats.
pub(super) const DATA_FORMAT_MARKER_NAMESPACE: &str = "sojourn";
const FORMAT: u32 = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const UNUSED_SWITCH_DELAY: Duration = Duration::from_secs(30);

impl super::SessionRequestService {
    /// Returns whether `key` is the flag record, which every cluster writes for itself and which is no user's data.
    #[doc(hidden)]
    #[must_use]
    pub fn is_format_flag(&self, key: Key) -> bool {
        key == self.format_flag_key
    }
}

/// Starts the switch, and returns the key of the flag record.
pub(super) fn spawn_upgrade(
    coordinator: &Arc<RequestCoordinator>,
    replication: Arc<Replication>,
    key_secret: &[u8; 32],
) -> Key {
    coordinator.engine.format_switch().set_supported(replication.peers_support_data_format(FORMAT));
    let flag_key = Key::derive_for_cluster_wide_record(key_secret, "feature", &["user_generations"]);
    coordinator.spawn_until_shutdown("format.upgrade", upgrade(coordinator.clone(), replication, flag_key));
    flag_key
}

async fn upgrade(coordinator: Arc<RequestCoordinator>, replication: Arc<Replication>, flag_key: Key) {
    let switch = coordinator.engine.format_switch();
    let mut supported_for = Duration::ZERO;
    while !matches!(coordinator.engine.read(flag_key).await, Ok(Some(_))) {
        let is_supported = replication.peers_support_data_format(FORMAT);
        switch.set_supported(is_supported);
        supported_for = if is_supported { supported_for + POLL_INTERVAL } else { Duration::ZERO };
        if switch.was_used() || supported_for >= UNUSED_SWITCH_DELAY {
            let set_flag = |deadline| {
                coordinator.set_cluster_wide_flag(flag_key, DATA_FORMAT_MARKER_NAMESPACE, deadline)
            };
            // The next iteration retries after a failure.
            let _ = coordinator.run_with_in_flight_slot(None, set_flag).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    switch.set_supported(true);
    replication.require_data_format(FORMAT);
    sojourn_base::info!("the cluster uses data format {FORMAT}");
}

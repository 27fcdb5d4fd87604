//! Switches the cluster to each new data format once every member supports it.
//!
//! A flag record makes the switch permanent, after which older nodes are rejected. It is written only when the
//! format is first used or has been supported for a while, so that a new cluster can form from both releases.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::Key;
use sojourn_replication::Replication;
use sojourn_storage::engine::FormatSwitch;

use crate::coordinator::RequestCoordinator;

/// The namespace of the cluster's own records, such as format flags and access rules.
pub(crate) const INTERNAL_NAMESPACE: &str = "sojourn";

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A data format that changes what nodes exchange.
struct Upgrade {
    format: u32,
    flag_name: &'static str,
    /// How long all members must have supported the format before the cluster switches without having used it.
    unused_delay: Duration,
    switch: fn(&RequestCoordinator) -> &FormatSwitch,
}

static UPGRADES: [Upgrade; 4] = [
    Upgrade {
        format: 8,
        flag_name: "user_generations",
        unused_delay: Duration::from_secs(30),
        switch: |it| it.engine.format_switch(),
    },
    Upgrade {
        format: 10,
        flag_name: "format_10",
        unused_delay: Duration::from_secs(300),
        switch: |it| &it.format_10,
    },
    Upgrade {
        format: 11,
        flag_name: "format_11",
        unused_delay: Duration::from_secs(300),
        switch: |it| &it.format_11,
    },
    Upgrade {
        format: 12,
        flag_name: "format_12",
        unused_delay: Duration::from_secs(300),
        switch: |it| it.engine.format_12(),
    },
];

impl super::SessionRequestService {
    /// Unstable. Returns whether `key` is one of the cluster's own records, which belong to no user's namespace.
    #[doc(hidden)]
    #[must_use]
    pub fn is_internal_record(&self, key: Key) -> bool {
        self.internal_record_keys.contains(&key)
            || key == self.coordinator.last_backup_key()
            || self.coordinator.is_erasure_progress_record(key)
    }
}

/// Starts the switches, and returns the keys of their flag records.
pub(super) fn spawn_upgrades(
    coordinator: &Arc<RequestCoordinator>,
    replication: &Arc<Replication>,
    key_secret: &[u8; 32],
) -> [Key; 4] {
    UPGRADES.each_ref().map(|upgrade| {
        (upgrade.switch)(coordinator).set_supported(replication.peers_support_data_format(upgrade.format));
        let flag_key = Key::derive_for_cluster_wide_record(key_secret, "feature", &[upgrade.flag_name]);
        coordinator.spawn_until_shutdown(
            "format.upgrade",
            run(upgrade, coordinator.clone(), replication.clone(), flag_key),
        );
        flag_key
    })
}

async fn run(
    upgrade: &Upgrade,
    coordinator: Arc<RequestCoordinator>,
    replication: Arc<Replication>,
    flag_key: Key,
) {
    let format = upgrade.format;
    let switch = (upgrade.switch)(&coordinator);
    let mut supported_for = Duration::ZERO;
    while !matches!(coordinator.engine.read(flag_key).await, Ok(Some(_))) {
        let is_supported = replication.peers_support_data_format(format);
        switch.set_supported(is_supported);
        supported_for = if is_supported { supported_for + POLL_INTERVAL } else { Duration::ZERO };
        if switch.was_used() || supported_for >= upgrade.unused_delay {
            let set_flag =
                |deadline| coordinator.set_cluster_wide_flag(flag_key, INTERNAL_NAMESPACE, deadline);
            // The next iteration retries after a failure.
            let _ = coordinator.run_with_in_flight_slot(None, set_flag).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    switch.set_supported(true);
    replication.require_data_format(format);
    sojourn_base::info!("the cluster uses data format {format}");
}

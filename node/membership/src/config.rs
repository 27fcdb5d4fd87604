//! The settings for this node's identity and for Raft.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sojourn_base::security::KeyFingerprint;

use super::MembershipError;

/// This node's identity and join settings, from its configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNode {
    /// The ID of the cluster that this node belongs to.
    pub cluster_id: String,
    /// The node's name. It is unique in the cluster, and matches the node's certificate.
    pub name: String,
    /// The node's region, which matches the node's certificate.
    pub region: String,
    /// The `host:port` address at which peers and clients reach this node.
    pub advertise: String,
    /// The node's share of partitions relative to the other nodes in its region, from 1 to 1000.
    pub weight: u32,
    /// The node's availability zone, or empty if it has none.
    pub zone: String,
    /// Whether this node creates a new cluster if its data directory is empty and it finds no existing
    /// cluster.
    pub bootstrap: bool,
    /// How long this node waits for a majority of the seed nodes to confirm that no cluster exists. After
    /// that time, it bootstraps a new cluster anyway. `None` means that it waits indefinitely.
    pub bootstrap_wait: Option<Duration>,
    /// The `host:port` addresses of the seed nodes, which this node contacts in order to join the cluster.
    pub seeds: Vec<String>,
    /// The fingerprint of this node's cluster key, which nodes compare to detect a misconfigured key. With
    /// `None`, this node does not take part in that comparison.
    pub key_fingerprint: Option<KeyFingerprint>,
    /// The path of the cluster key file, for error messages.
    pub key_file: String,
}

/// The maximum weight of a node. The weight sets a node's share of the partitions in its region.
pub const NODE_WEIGHT_MAX: u32 = 1000;

/// The Raft and membership tuning settings, and the partition settings for a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MembershipConfig {
    /// The interval between the Raft leader's heartbeats, which is also the timeout for Raft requests. It
    /// must therefore exceed the longest round-trip time between regions. Defaults to 500 ms.
    pub heartbeat_ms: u64,
    /// The minimum Raft election timeout. Must exceed `heartbeat_ms`. Defaults to 1,500 ms.
    pub election_timeout_ms_min: u64,
    /// The maximum Raft election timeout. Must exceed `election_timeout_ms_min`. Defaults to 3,000 ms.
    pub election_timeout_ms_max: u64,
    /// The maximum number of Raft voters: 1, 3, 5 (the default) or 7. All other nodes are learners, which
    /// receive the Raft log but do not vote.
    pub voters_max: u32,
    /// How long a starting node tries to join its cluster. Defaults to 60,000 ms.
    pub join_timeout_ms: u64,
    /// How long to wait for a membership change to be committed. Defaults to 10,000 ms.
    pub propose_timeout_ms: u64,
    /// The timeout for one request to another node. Defaults to 3,000 ms.
    pub call_timeout_ms: u64,
    /// The maximum backoff between two attempts to join the cluster or to propose a membership change.
    /// Defaults to 1,000 ms.
    pub retry_pause_ms_max: u64,
    /// How often the Raft leader checks whether it must add, promote or remove Raft members to match the
    /// cluster's list of nodes. Defaults to 1,000 ms.
    pub reconcile_interval_ms: u64,
    /// The number of Raft log entries between snapshots. Defaults to 64.
    pub snapshot_entries: u64,
    /// The maximum size of a membership message between nodes, in bytes. Defaults to 4 MiB.
    pub message_bytes_max: usize,
    /// The number of partitions in a new cluster: a power of two from 1 to 32,768. Defaults to 256. Changing
    /// it after bootstrap has no effect.
    pub partition_count: u32,
    /// The number of replicas of each partition per region in a new cluster, from 1 to 7. Defaults to 3.
    /// Changing it after bootstrap has no effect.
    pub replicas_per_region: u32,
}

impl Default for MembershipConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 500,
            election_timeout_ms_min: 1500,
            election_timeout_ms_max: 3000,
            voters_max: 5,
            join_timeout_ms: 60_000,
            propose_timeout_ms: 10_000,
            call_timeout_ms: 3000,
            retry_pause_ms_max: 1000,
            reconcile_interval_ms: 1000,
            snapshot_entries: 64,
            message_bytes_max: 4 << 20,
            partition_count: 256,
            replicas_per_region: 3,
        }
    }
}

impl MembershipConfig {
    /// Checks that the settings are in range and consistent with each other.
    ///
    /// # Errors
    /// Returns an error that names the invalid setting and its allowed values.
    pub fn validate(&self) -> Result<(), MembershipError> {
        let positive = [
            ("heartbeat_ms", self.heartbeat_ms),
            ("join_timeout_ms", self.join_timeout_ms),
            ("propose_timeout_ms", self.propose_timeout_ms),
            ("call_timeout_ms", self.call_timeout_ms),
            ("retry_pause_ms_max", self.retry_pause_ms_max),
            ("reconcile_interval_ms", self.reconcile_interval_ms),
            ("snapshot_entries", self.snapshot_entries),
        ];
        for (setting, value) in positive {
            check_setting(value > 0, setting, "must be at least 1")?;
        }
        check_setting(
            self.election_timeout_ms_min > self.heartbeat_ms,
            "election_timeout_ms_min",
            "must be greater than heartbeat_ms",
        )?;
        check_setting(
            self.election_timeout_ms_max > self.election_timeout_ms_min,
            "election_timeout_ms_max",
            "must be greater than election_timeout_ms_min",
        )?;
        check_setting(matches!(self.voters_max, 1 | 3 | 5 | 7), "voters_max", "must be 1, 3, 5 or 7")?;
        check_setting(self.message_bytes_max >= 64 << 10, "message_bytes_max", "must be at least 65536")?;
        check_setting(
            self.partition_count.is_power_of_two() && self.partition_count <= 1 << 15,
            "partition_count",
            "must be a power of two from 1 to 32768",
        )?;
        check_setting((1..=7).contains(&self.replicas_per_region), "replicas_per_region", "must be 1 to 7")
    }
}

impl LocalNode {
    /// Returns the addresses of the configured seed nodes, excluding this node's own address.
    pub(super) fn other_seeds(&self) -> impl Iterator<Item = &String> {
        self.seeds.iter().filter(|seed| **seed != self.advertise)
    }

    /// Checks that the cluster ID, name and region are not empty, and that the address and weight are valid.
    ///
    /// # Errors
    /// Returns an error that names the invalid setting and its allowed values.
    pub fn validate(&self) -> Result<(), MembershipError> {
        check_setting(!self.cluster_id.is_empty(), "cluster_id", "must not be empty")?;
        check_setting(!self.name.is_empty(), "name", "must not be empty")?;
        check_setting(!self.region.is_empty(), "region", "must not be empty")?;
        check_setting(self.advertise.contains(':'), "advertise", "must be host:port")?;
        check_setting((1..=NODE_WEIGHT_MAX).contains(&self.weight), "weight", "must be 1 to 1000")
    }
}

fn check_setting(is_valid: bool, setting: &'static str, rule: &'static str) -> Result<(), MembershipError> {
    if is_valid { Ok(()) } else { Err(MembershipError::Configuration { setting, rule }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_defaults_and_rejects_invalid_settings() {
        MembershipConfig::default().validate().unwrap();
        let wrong = [
            MembershipConfig { heartbeat_ms: 0, ..MembershipConfig::default() },
            MembershipConfig { election_timeout_ms_min: 500, ..MembershipConfig::default() },
            MembershipConfig { election_timeout_ms_max: 1500, ..MembershipConfig::default() },
            MembershipConfig { voters_max: 4, ..MembershipConfig::default() },
            MembershipConfig { partition_count: 100, ..MembershipConfig::default() },
            MembershipConfig { replicas_per_region: 0, ..MembershipConfig::default() },
        ];
        for config in wrong {
            assert!(matches!(config.validate(), Err(MembershipError::Configuration { .. })), "{config:?}");
        }
    }
}

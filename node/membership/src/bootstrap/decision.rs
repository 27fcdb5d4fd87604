//! Decides whether a bootstrap node creates the cluster, joins an existing one, or keeps waiting.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

/// What a node has learned so far about whether its cluster already exists. The node collects this
/// information before it bootstraps a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterDiscoveryProgress {
    /// The number of configured seed nodes, excluding this node.
    pub(super) seed_count: usize,
    /// The number of seed nodes that have reported that they belong to no cluster.
    pub(super) seeds_reporting_no_cluster_count: usize,
    /// Whether this node has detected either a member of an existing cluster, or another node that is about
    /// to bootstrap the cluster and has priority.
    pub(super) cluster_exists: bool,
    /// How long this node has been asking the seed nodes whether a cluster exists.
    pub(super) time_since_discovery_start: Duration,
    /// How long this node waits for the seed nodes to confirm that no cluster exists. After that time, it
    /// bootstraps the cluster anyway. `None` means that it waits indefinitely.
    pub(super) seed_response_wait_max: Option<Duration>,
}

/// The next action of a node that is configured to bootstrap the cluster and has an empty data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BootstrapDecision {
    /// Create a new cluster.
    Bootstrap,
    /// Join the existing cluster instead of creating a new one.
    Join,
    /// Keep asking the seed nodes, because it is not yet known whether a cluster exists.
    Wait,
}

/// Decides whether this node creates a new cluster, joins an existing one, or keeps waiting.
///
/// The node creates a cluster when a majority of the other seed nodes report that none exists, or when
/// `seed_response_wait_max` has elapsed. A majority is required because any two majorities have a seed node
/// in common. The node does not count itself, because its empty disk may be the result of data loss.
pub(super) fn decide_bootstrap(progress: &ClusterDiscoveryProgress) -> BootstrapDecision {
    let ClusterDiscoveryProgress {
        seed_count,
        seeds_reporting_no_cluster_count,
        cluster_exists,
        time_since_discovery_start,
        seed_response_wait_max,
    } = *progress;
    if sojourn_model::injected_bug!(FounderFoundsAgain) {
        return BootstrapDecision::Bootstrap;
    }
    if cluster_exists {
        return BootstrapDecision::Join;
    }
    let has_majority = 2 * seeds_reporting_no_cluster_count > seed_count;
    let has_waited = seed_response_wait_max.is_some_and(|limit| time_since_discovery_start >= limit);
    if has_majority || has_waited { BootstrapDecision::Bootstrap } else { BootstrapDecision::Wait }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn discovery_progress(
        seed_count: usize,
        seeds_reporting_no_cluster_count: usize,
        waited_ms: u64,
    ) -> ClusterDiscoveryProgress {
        let time_since_discovery_start = Duration::from_millis(waited_ms);
        let seed_response_wait_max = None;
        ClusterDiscoveryProgress {
            seed_count,
            seeds_reporting_no_cluster_count,
            cluster_exists: false,
            time_since_discovery_start,
            seed_response_wait_max,
        }
    }

    #[test]
    fn bootstraps_once_majority_of_seeds_report_no_cluster() {
        for (others, needed) in [(1, 1), (2, 2), (3, 2), (4, 3), (8, 5)] {
            assert_eq!(
                decide_bootstrap(&discovery_progress(others, needed - 1, 60_000)),
                BootstrapDecision::Wait,
                "{needed} of {others}"
            );
            assert_eq!(
                decide_bootstrap(&discovery_progress(others, needed, 0)),
                BootstrapDecision::Bootstrap,
                "{needed} of {others}"
            );
        }
    }

    #[test]
    fn node_without_seeds_waits_before_bootstrapping() {
        let alone = |waited_ms| ClusterDiscoveryProgress {
            seed_response_wait_max: Some(Duration::from_secs(2)),
            ..discovery_progress(0, 0, waited_ms)
        };
        assert_eq!(decide_bootstrap(&alone(1_999)), BootstrapDecision::Wait);
        assert_eq!(decide_bootstrap(&alone(2_000)), BootstrapDecision::Bootstrap);
        assert_eq!(
            decide_bootstrap(&ClusterDiscoveryProgress { cluster_exists: true, ..alone(2_000) }),
            BootstrapDecision::Join
        );
    }

    #[test]
    fn joins_if_any_cluster_member_is_detected() {
        assert_eq!(
            decide_bootstrap(&ClusterDiscoveryProgress {
                cluster_exists: true,
                ..discovery_progress(3, 3, 0)
            }),
            BootstrapDecision::Join
        );
    }
}

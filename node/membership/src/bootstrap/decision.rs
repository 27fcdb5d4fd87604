//! Decides whether a bootstrap node creates the cluster, joins an existing one, or keeps waiting.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

/// The information that a bootstrap node has gathered about whether the cluster exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DiscoveryProgress {
    /// The number of seeds, excluding this node.
    pub(super) seed_count: usize,
    /// The number of seeds that reported that they belong to no cluster.
    pub(super) seeds_without_cluster: usize,
    /// Whether a cluster member was detected, or another bootstrap node that takes precedence.
    pub(super) cluster_exists: bool,
    /// How long this node has been querying the seeds.
    pub(super) elapsed: Duration,
    /// The time after which this node bootstraps even if too few seeds have responded. `None` means never.
    pub(super) bootstrap_wait: Option<Duration>,
}

/// The next action of a bootstrap node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BootstrapDecision {
    /// Create a new cluster.
    Bootstrap,
    /// Join the existing cluster like any other node.
    Join,
    /// Keep querying the seeds.
    Wait,
}

/// Decides whether to bootstrap, join or wait.
///
/// Unless `bootstrap_wait` has elapsed, bootstrapping requires more than half of the other seeds to report
/// that no cluster exists. Any two such majorities overlap. The bootstrap node does not count itself, because
/// it may have lost its disk.
pub(super) fn decide_bootstrap(progress: &DiscoveryProgress) -> BootstrapDecision {
    let DiscoveryProgress { seed_count, seeds_without_cluster, cluster_exists, elapsed, bootstrap_wait } =
        *progress;
    if sojourn_model::injected_bug!(FounderFoundsAgain) {
        return BootstrapDecision::Bootstrap;
    }
    if cluster_exists {
        return BootstrapDecision::Join;
    }
    let has_majority = 2 * seeds_without_cluster > seed_count;
    let has_waited = bootstrap_wait.is_some_and(|limit| elapsed >= limit);
    if has_majority || has_waited { BootstrapDecision::Bootstrap } else { BootstrapDecision::Wait }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn discovery_progress(
        seed_count: usize,
        seeds_without_cluster: usize,
        waited_ms: u64,
    ) -> DiscoveryProgress {
        let elapsed = Duration::from_millis(waited_ms);
        let bootstrap_wait = None;
        DiscoveryProgress {
            seed_count,
            seeds_without_cluster,
            cluster_exists: false,
            elapsed,
            bootstrap_wait,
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
        let alone = |waited_ms| DiscoveryProgress {
            bootstrap_wait: Some(Duration::from_secs(2)),
            ..discovery_progress(0, 0, waited_ms)
        };
        assert_eq!(decide_bootstrap(&alone(1_999)), BootstrapDecision::Wait);
        assert_eq!(decide_bootstrap(&alone(2_000)), BootstrapDecision::Bootstrap);
        assert_eq!(
            decide_bootstrap(&DiscoveryProgress { cluster_exists: true, ..alone(2_000) }),
            BootstrapDecision::Join
        );
    }

    #[test]
    fn joins_if_any_cluster_member_is_detected() {
        assert_eq!(
            decide_bootstrap(&DiscoveryProgress { cluster_exists: true, ..discovery_progress(3, 3, 0) }),
            BootstrapDecision::Join
        );
    }
}

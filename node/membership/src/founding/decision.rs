//! Decides whether a bootstrap node creates the cluster, joins an existing one, or keeps waiting.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

/// The information that a bootstrap node has gathered about whether the cluster exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Situation {
    /// The number of seeds, excluding this node.
    pub(super) others: usize,
    /// The number of seeds that reported that they belong to no cluster.
    pub(super) without_cluster: usize,
    /// Whether a cluster member was detected, or another bootstrap node that takes precedence.
    pub(super) cluster_exists: bool,
    /// How long this node has been querying the seeds.
    pub(super) waited: Duration,
    /// The time after which this node bootstraps even if too few seeds have responded. `None` means never.
    pub(super) alone_after: Option<Duration>,
}

/// The next action of a bootstrap node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Create a new cluster.
    Found,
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
pub(super) fn decide(situation: &Situation) -> Verdict {
    let Situation { others, without_cluster, cluster_exists, waited, alone_after } = *situation;
    if sojourn_model::injected_bug!(FounderFoundsAgain) {
        return Verdict::Found;
    }
    if cluster_exists {
        return Verdict::Join;
    }
    let is_settled = 2 * without_cluster > others;
    let has_waited = alone_after.is_some_and(|limit| waited >= limit);
    if is_settled || has_waited { Verdict::Found } else { Verdict::Wait }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(others: usize, without_cluster: usize, waited_ms: u64) -> Situation {
        let (waited, alone_after) = (Duration::from_millis(waited_ms), None);
        Situation { others, without_cluster, cluster_exists: false, waited, alone_after }
    }

    #[test]
    fn most_of_the_others_must_know_of_no_cluster() {
        for (others, needed) in [(1, 1), (2, 2), (3, 2), (4, 3), (8, 5)] {
            assert_eq!(decide(&asked(others, needed - 1, 60_000)), Verdict::Wait, "{needed} of {others}");
            assert_eq!(decide(&asked(others, needed, 0)), Verdict::Found, "{needed} of {others}");
        }
    }

    #[test]
    fn who_has_nobody_to_ask_listens_for_a_while() {
        let alone =
            |waited_ms| Situation { alone_after: Some(Duration::from_secs(2)), ..asked(0, 0, waited_ms) };
        assert_eq!(decide(&alone(1_999)), Verdict::Wait);
        assert_eq!(decide(&alone(2_000)), Verdict::Found);
        assert_eq!(decide(&Situation { cluster_exists: true, ..alone(2_000) }), Verdict::Join);
    }

    #[test]
    fn one_node_of_the_cluster_outweighs_all_that_know_of_none() {
        assert_eq!(decide(&Situation { cluster_exists: true, ..asked(3, 3, 0) }), Verdict::Join);
    }
}

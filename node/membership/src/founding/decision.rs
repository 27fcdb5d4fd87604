//! PURE. Whether a founder founds the cluster.

use std::time::Duration;

/// What a founder has learnt so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Situation {
    /// Other nodes that it can ask.
    pub(super) others: usize,
    /// Of them, those that have said that they belong to no cluster.
    pub(super) without_cluster: usize,
    /// A node of the cluster was heard, or another founder that goes first.
    pub(super) cluster_exists: bool,
    /// For how long it has asked.
    pub(super) waited: Duration,
    /// After that it founds the cluster though too few have answered; none: never.
    pub(super) alone_after: Option<Duration>,
}

/// What a founder does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Founds the cluster.
    Found,
    /// Asks to be let in, like any other node.
    Join,
    /// Goes on asking.
    Wait,
}

/// Decides what a founder does.
///
/// More than half of the others must know of no cluster: any two such majorities share a node.
/// The founder itself does not count, since it is its own disk that may be lost.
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

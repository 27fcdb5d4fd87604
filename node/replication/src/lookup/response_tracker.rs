//! Tracks which replicas have responded to a lookup, and derives the lookup's outcome.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_model::placement::Layout;
use sojourn_model::session::{Partition, ReplicaId};

/// The reason why a search of the other replicas did not find a valid session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupMiss {
    /// Every region was checked, so the session does not exist.
    Everywhere,
    /// The named regions could not be checked, so they may have the session.
    Unasked(Vec<String>),
    /// Too many lookups were running or had started recently, so no replica was queried.
    TooMany,
}

impl LookupMiss {
    /// Narrows the list of regions that may have the session, by removing those for which `has_nothing`
    /// returns `true`. If no region remains, the result says that the session does not exist (`Everywhere`).
    #[must_use]
    pub fn exclude_regions_without_session(self, has_nothing: impl Fn(&str) -> bool) -> Self {
        let Self::Unasked(mut regions) = self else { return self };
        regions.retain(|region| !has_nothing(region));
        if regions.is_empty() { Self::Everywhere } else { Self::Unasked(regions) }
    }
}

/// The state of a lookup's query to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueryState {
    /// The replica has not responded yet.
    Pending,
    /// The replica has responded, with or without the record.
    Responded,
    /// The replica is down, timed out, or returned a record that could not be merged.
    Failed,
}

/// Tracks which replicas of a partition have responded to one session lookup, grouped by region.
#[derive(Clone, Debug, Default)]
pub struct ReplicaResponseTracker {
    query_states_by_region: BTreeMap<String, BTreeMap<ReplicaId, QueryState>>,
    /// The nodes that may be former replicas, and have not responded. Their failures do not affect the outcome.
    pending_other_nodes: BTreeSet<ReplicaId>,
}

impl ReplicaResponseTracker {
    /// Creates a tracker in which only `me` has responded. Replicas for which `is_reachable` returns `false`
    /// count as failed from the start.
    #[must_use]
    pub fn new(
        layout: &Layout,
        partition: Partition,
        me: ReplicaId,
        is_reachable: impl Fn(ReplicaId) -> bool,
    ) -> Self {
        let serving = layout.replicas_for_reads(partition);
        let serves = |region: &String| serving.is_some_and(|serving| serving.contains_key(region));
        let initial_state = |replica: &ReplicaId| match *replica {
            replica if replica == me => (replica, QueryState::Responded),
            replica if is_reachable(replica) => (replica, QueryState::Pending),
            replica => (replica, QueryState::Failed),
        };
        // During a layout change, include the new replicas too, because other nodes may already be writing to
        // them.
        let replicas = layout.replicas_for_writes(partition).into_iter().flatten();
        let replicas = replicas.filter(|(region, replicas)| serves(region) && !replicas.is_empty());
        let regions =
            replicas.map(|(region, replicas)| (region.clone(), replicas.iter().map(initial_state).collect()));
        Self { query_states_by_region: regions.collect(), pending_other_nodes: BTreeSet::new() }
    }

    /// Also waits for those of `nodes` that are no replicas.
    pub(super) fn add_other_nodes(&mut self, nodes: impl Iterator<Item = ReplicaId>) {
        let is_replica =
            |node: &ReplicaId| self.query_states_by_region.values().any(|it| it.contains_key(node));
        self.pending_other_nodes = nodes.filter(|node| !is_replica(node)).collect();
    }

    /// Returns the result of a lookup in which no replica was queried, so that every region is still
    /// unchecked.
    #[must_use]
    pub fn outcome_if_no_replica_queried(&self) -> LookupMiss {
        LookupMiss::Unasked(self.query_states_by_region.keys().cloned().collect())
    }

    /// Returns the replicas that have not responded yet.
    pub fn pending_replicas(&self) -> impl Iterator<Item = ReplicaId> {
        let replicas = self.query_states_by_region.values().flatten();
        let pending =
            replicas.filter(|(_, state)| **state == QueryState::Pending).map(|(replica, _)| replica);
        pending.chain(&self.pending_other_nodes).copied()
    }

    /// Records the outcome of the query to `replica`. `has_responded` is `false` if the query failed.
    pub fn record_response(&mut self, replica: ReplicaId, has_responded: bool) {
        self.pending_other_nodes.remove(&replica);
        let outcome = if has_responded { QueryState::Responded } else { QueryState::Failed };
        let state = self.query_states_by_region.values_mut().find_map(|region| region.get_mut(&replica));
        if let Some(state) = state {
            *state = outcome;
        }
    }

    /// Returns the result of an unsuccessful lookup once every replica has responded or failed. Returns
    /// `None` while responses are pending.
    #[must_use]
    pub fn miss_reason_if_finished(&self) -> Option<LookupMiss> {
        self.pending_replicas().next().is_none().then(|| self.outcome_so_far())
    }

    /// Returns the result of an unsuccessful lookup, based on the responses received so far. Use it after a
    /// timeout, when some replicas have not responded.
    #[must_use]
    pub fn outcome_so_far(&self) -> LookupMiss {
        // One response is not enough while another replica of the region is pending, because only that
        // replica may have the session. At most one replica may have failed, because a new ID is only on two.
        self.outcome_given(|region| {
            let count = |state: QueryState| region.values().filter(|it| **it == state).count();
            count(QueryState::Failed) <= count(QueryState::Responded).min(1)
                && count(QueryState::Pending) == 0
                || sojourn_model::injected_bug!(SilenceIsADenial)
        })
    }

    /// Like [`Self::outcome_so_far`], for a write that any single replica may have.
    pub(super) fn outcome_requiring_all_replicas(&self) -> LookupMiss {
        self.outcome_given(|region| region.values().all(|state| *state == QueryState::Responded))
    }

    fn outcome_given(&self, is_checked: impl Fn(&BTreeMap<ReplicaId, QueryState>) -> bool) -> LookupMiss {
        let unchecked = self.query_states_by_region.iter().filter(|(_, region)| !is_checked(region));
        let unchecked: Vec<String> = unchecked.map(|(name, _)| name.clone()).collect();
        if unchecked.is_empty() { LookupMiss::Everywhere } else { LookupMiss::Unasked(unchecked) }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::placement::RegionReplicas;

    use super::*;

    const ME: ReplicaId = ReplicaId(1);

    fn layout(version: u64, regions: &[(&str, &[u16])]) -> Layout {
        let ids = |ids: &[u16]| ids.iter().copied().map(ReplicaId).collect();
        let regions: RegionReplicas =
            regions.iter().map(|(name, of)| ((*name).to_owned(), ids(of))).collect();
        Layout { version, partition_count: 1, partitions: vec![regions], ..Layout::default() }
    }

    fn new_poll(down: &[u16]) -> ReplicaResponseTracker {
        let layout = layout(1, &[("eu", &[1, 2]), ("us", &[3, 4])]);
        ReplicaResponseTracker::new(&layout, Partition(0), ME, |replica| !down.contains(&replica.0))
    }

    fn unchecked_regions(regions: &[&str]) -> LookupMiss {
        LookupMiss::Unasked(regions.iter().map(|region| (*region).to_owned()).collect())
    }

    #[test]
    fn miss_is_definite_once_all_replicas_responded_or_failed() {
        let mut poll = new_poll(&[2]);
        assert_eq!(poll.pending_replicas().collect::<Vec<_>>(), [ReplicaId(3), ReplicaId(4)]);
        poll.record_response(ReplicaId(3), true);
        assert_eq!(
            (poll.miss_reason_if_finished(), poll.outcome_so_far()),
            (None, unchecked_regions(&["us"])),
            "the outcome must stay open until the other replica responds"
        );
        poll.record_response(ReplicaId(4), false);
        assert_eq!(poll.miss_reason_if_finished(), Some(LookupMiss::Everywhere));
    }

    #[test]
    fn region_without_responses_stays_unchecked() {
        assert_eq!(new_poll(&[2, 3, 4]).miss_reason_if_finished(), Some(unchecked_regions(&["us"])));
        let mut silent = new_poll(&[]);
        silent.record_response(ReplicaId(2), true);
        silent.record_response(ReplicaId(3), false);
        silent.record_response(ReplicaId(4), false);
        assert_eq!(silent.miss_reason_if_finished(), Some(unchecked_regions(&["us"])));
        assert_eq!(
            silent.outcome_so_far().exclude_regions_without_session(|region| region == "us"),
            LookupMiss::Everywhere
        );
        assert_eq!(
            silent.outcome_if_no_replica_queried().exclude_regions_without_session(|region| region == "us"),
            unchecked_regions(&["eu"])
        );
    }

    #[test]
    fn queries_new_replicas_but_not_regions_that_do_not_serve_yet() {
        let next = layout(2, &[("eu", &[1, 5]), ("us", &[3, 4]), ("ap", &[6])]);
        let change = layout(1, &[("eu", &[1, 2]), ("us", &[3, 4])]).with_next_layout(next);
        let poll = ReplicaResponseTracker::new(&change, Partition(0), ME, |_| true);
        assert_eq!(poll.pending_replicas().collect::<Vec<_>>(), [2, 5, 3, 4].map(ReplicaId));
    }

    #[test]
    fn minority_cannot_rule_out_a_session() {
        let layout = layout(1, &[("eu", &[1, 2, 3])]);
        let mut poll = ReplicaResponseTracker::new(&layout, Partition(0), ME, |_| false);
        assert_eq!(poll.miss_reason_if_finished(), Some(unchecked_regions(&["eu"])));
        poll.record_response(ReplicaId(2), true);
        assert_eq!(poll.miss_reason_if_finished(), Some(LookupMiss::Everywhere));
    }

    #[test]
    fn two_unreachable_replicas_may_both_have_a_new_id() {
        for replicas in [&[1, 2, 3, 4][..], &[1, 2, 3, 4, 5]] {
            let layout = layout(1, &[("eu", replicas)]);
            let mut poll = ReplicaResponseTracker::new(&layout, Partition(0), ME, |_| false);
            replicas[3..].iter().for_each(|replica| poll.record_response(ReplicaId(*replica), true));
            assert_eq!(poll.miss_reason_if_finished(), Some(unchecked_regions(&["eu"])));
            poll.record_response(ReplicaId(2), true);
            assert_eq!(poll.miss_reason_if_finished(), Some(LookupMiss::Everywhere));
        }
    }

    #[test]
    fn other_nodes_are_awaited_but_may_fail() {
        let mut poll = new_poll(&[2]);
        poll.add_other_nodes([1, 2, 3, 9].map(ReplicaId).into_iter());
        assert_eq!(poll.pending_replicas().collect::<Vec<_>>(), [3, 4, 9].map(ReplicaId));
        poll.record_response(ReplicaId(3), true);
        poll.record_response(ReplicaId(4), true);
        assert_eq!(poll.miss_reason_if_finished(), None);
        poll.record_response(ReplicaId(9), false);
        assert_eq!(poll.miss_reason_if_finished(), Some(LookupMiss::Everywhere));
        assert_eq!(poll.outcome_requiring_all_replicas(), unchecked_regions(&["eu"]));
    }

    #[test]
    fn single_node_cluster_needs_no_queries() {
        let alone = ReplicaResponseTracker::new(&layout(1, &[("eu", &[1])]), Partition(0), ME, |_| true);
        assert_eq!(alone.miss_reason_if_finished(), Some(LookupMiss::Everywhere));
    }
}

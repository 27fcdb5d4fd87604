//! Tracks which replicas have responded to a lookup, and derives the lookup's outcome.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_model::placement::Layout;
use sojourn_model::session::{Partition, ReplicaId};

/// The outcome of a lookup that did not find a valid session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// Every region was checked, so the session does not exist.
    Everywhere,
    /// These regions did not respond, and may have the session.
    Unasked(Vec<String>),
    /// The lookup limits were exceeded, so no replica was queried.
    TooMany,
}

impl Unknown {
    /// Removes the regions for which `has_nothing` returns `true` from the unchecked regions. If none
    /// remains, the miss becomes definite.
    #[must_use]
    pub fn but_for(self, has_nothing: impl Fn(&str) -> bool) -> Self {
        let Self::Unasked(mut regions) = self else { return self };
        regions.retain(|region| !has_nothing(region));
        if regions.is_empty() { Self::Everywhere } else { Self::Unasked(regions) }
    }
}

/// The state of a lookup's query to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    /// The replica has not responded yet.
    Waiting,
    /// The replica has responded, with or without the record.
    Answered,
    /// The replica is down, timed out, or returned a record that could not be merged.
    InVain,
}

/// Tracks the response of each replica of a partition to one lookup, grouped by region.
#[derive(Clone, Debug, Default)]
pub struct Poll {
    regions: BTreeMap<String, BTreeMap<ReplicaId, Asked>>,
}

impl Poll {
    /// Creates a poll in which only `me` has responded. Replicas that fail `is_reachable` are not awaited.
    #[must_use]
    pub fn new(
        layout: &Layout,
        partition: Partition,
        me: ReplicaId,
        is_reachable: impl Fn(ReplicaId) -> bool,
    ) -> Self {
        let serving = layout.read_replicas(partition);
        let serves = |region: &String| serving.is_some_and(|serving| serving.contains_key(region));
        let asked = |replica: &ReplicaId| match *replica {
            replica if replica == me => (replica, Asked::Answered),
            replica if is_reachable(replica) => (replica, Asked::Waiting),
            replica => (replica, Asked::InVain),
        };
        // During a layout change, include the new replicas too, because other nodes may already be writing to
        // them.
        let replicas = layout.write_replicas(partition).into_iter().flatten();
        let replicas = replicas.filter(|(region, replicas)| serves(region) && !replicas.is_empty());
        let regions =
            replicas.map(|(region, replicas)| (region.clone(), replicas.iter().map(asked).collect()));
        Self { regions: regions.collect() }
    }

    /// Returns the outcome that applies before any replica is queried: every region is unchecked.
    #[must_use]
    pub fn unasked(&self) -> Unknown {
        Unknown::Unasked(self.regions.keys().cloned().collect())
    }

    /// Returns the replicas that have not responded yet.
    pub fn waiting(&self) -> impl Iterator<Item = ReplicaId> {
        let replicas = self.regions.values().flatten();
        replicas.filter(|(_, asked)| **asked == Asked::Waiting).map(|(replica, _)| *replica)
    }

    /// Records that a replica has responded, or has failed if `has_responded` is `false`.
    pub fn hear(&mut self, replica: ReplicaId, has_answered: bool) {
        let outcome = if has_answered { Asked::Answered } else { Asked::InVain };
        let asked = self.regions.values_mut().find_map(|region| region.get_mut(&replica));
        if let Some(asked) = asked {
            *asked = outcome;
        }
    }

    /// Returns the final outcome, or `None` while responses are still pending.
    #[must_use]
    pub fn outcome(&self) -> Option<Unknown> {
        self.waiting().next().is_none().then(|| self.so_far())
    }

    /// Returns the outcome based on the responses received so far, such as after a timeout.
    #[must_use]
    pub fn so_far(&self) -> Unknown {
        // One response is not enough while another replica of the region is pending, because only that
        // replica may have the session.
        let is_asked = |region: &BTreeMap<ReplicaId, Asked>| {
            let has = |asked: Asked| region.values().any(|it| *it == asked);
            has(Asked::Answered) && !has(Asked::Waiting) || sojourn_model::injected_bug!(SilenceIsADenial)
        };
        let unasked = self.regions.iter().filter(|(_, region)| !is_asked(region));
        let unasked: Vec<String> = unasked.map(|(name, _)| name.clone()).collect();
        if unasked.is_empty() { Unknown::Everywhere } else { Unknown::Unasked(unasked) }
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

    fn poll(gone: &[u16]) -> Poll {
        let layout = layout(1, &[("eu", &[1, 2]), ("us", &[3, 4])]);
        Poll::new(&layout, Partition(0), ME, |replica| !gone.contains(&replica.0))
    }

    fn unasked(regions: &[&str]) -> Unknown {
        Unknown::Unasked(regions.iter().map(|region| (*region).to_owned()).collect())
    }

    #[test]
    fn it_is_unknown_everywhere_once_all_have_answered_or_are_gone() {
        let mut poll = poll(&[2]);
        assert_eq!(poll.waiting().collect::<Vec<_>>(), [ReplicaId(3), ReplicaId(4)]);
        poll.hear(ReplicaId(3), true);
        assert_eq!((poll.outcome(), poll.so_far()), (None, unasked(&["us"])), "the other one may know it");
        poll.hear(ReplicaId(4), false);
        assert_eq!(poll.outcome(), Some(Unknown::Everywhere));
    }

    #[test]
    fn a_region_of_which_nobody_answers_was_not_asked() {
        assert_eq!(poll(&[2, 3, 4]).outcome(), Some(unasked(&["us"])));
        let mut silent = poll(&[]);
        silent.hear(ReplicaId(2), true);
        silent.hear(ReplicaId(3), false);
        silent.hear(ReplicaId(4), false);
        assert_eq!(silent.outcome(), Some(unasked(&["us"])));
        assert_eq!(silent.so_far().but_for(|region| region == "us"), Unknown::Everywhere);
        assert_eq!(silent.unasked().but_for(|region| region == "us"), unasked(&["eu"]));
    }

    #[test]
    fn who_is_about_to_serve_is_asked_and_a_region_that_does_not_serve_yet_is_not() {
        let next = layout(2, &[("eu", &[1, 5]), ("us", &[3, 4]), ("ap", &[6])]);
        let change = layout(1, &[("eu", &[1, 2]), ("us", &[3, 4])]).toward(next);
        let poll = Poll::new(&change, Partition(0), ME, |_| true);
        assert_eq!(poll.waiting().collect::<Vec<_>>(), [2, 5, 3, 4].map(ReplicaId));
    }

    #[test]
    fn a_node_that_is_alone_needs_to_ask_nobody() {
        let alone = Poll::new(&layout(1, &[("eu", &[1])]), Partition(0), ME, |_| true);
        assert_eq!(alone.outcome(), Some(Unknown::Everywhere));
    }
}

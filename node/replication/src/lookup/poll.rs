//! PURE. Who was asked about an id, and what may therefore be said of it.

use std::collections::BTreeMap;

use sojourn_model::placement::Layout;
use sojourn_model::session::{Partition, ReplicaId};

/// What is known of an id that no replica's answer has made known here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// Every region was asked: there is no such session.
    Everywhere,
    /// These regions could not be asked; they may know it.
    Unasked(Vec<String>),
    /// Too many ids are being looked for: nobody was asked.
    TooMany,
}

impl Unknown {
    /// What may be said if some regions are known to have nothing.
    #[must_use]
    pub fn but_for(self, has_nothing: impl Fn(&str) -> bool) -> Self {
        let Self::Unasked(mut regions) = self else { return self };
        regions.retain(|region| !has_nothing(region));
        if regions.is_empty() { Self::Everywhere } else { Self::Unasked(regions) }
    }
}

/// How far a replica has been asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    /// Its answer is waited for.
    Waiting,
    /// It has answered.
    Answered,
    /// It is gone, was silent for too long, or what it gave cannot be taken here.
    InVain,
}

/// The replicas of a partition, those of each region together.
#[derive(Clone, Debug, Default)]
pub struct Poll {
    regions: BTreeMap<String, BTreeMap<ReplicaId, Asked>>,
}

impl Poll {
    /// Nobody was asked but `me`. Who is not `reachable` is not waited for.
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
        // During a change of the layout also those that will serve: others may write to them already.
        let replicas = layout.write_replicas(partition).into_iter().flatten();
        let replicas = replicas.filter(|(region, replicas)| serves(region) && !replicas.is_empty());
        let regions =
            replicas.map(|(region, replicas)| (region.clone(), replicas.iter().map(asked).collect()));
        Self { regions: regions.collect() }
    }

    /// What may be said without asking anybody.
    #[must_use]
    pub fn unasked(&self) -> Unknown {
        Unknown::Unasked(self.regions.keys().cloned().collect())
    }

    /// The replicas whose answers are waited for.
    pub fn waiting(&self) -> impl Iterator<Item = ReplicaId> {
        let replicas = self.regions.values().flatten();
        replicas.filter(|(_, asked)| **asked == Asked::Waiting).map(|(replica, _)| *replica)
    }

    /// A replica has answered, or will not.
    pub fn hear(&mut self, replica: ReplicaId, has_answered: bool) {
        let outcome = if has_answered { Asked::Answered } else { Asked::InVain };
        let asked = self.regions.values_mut().find_map(|region| region.get_mut(&replica));
        if let Some(asked) = asked {
            *asked = outcome;
        }
    }

    /// What may be said; none as long as answers may still come.
    #[must_use]
    pub fn outcome(&self) -> Option<Unknown> {
        self.waiting().next().is_none().then(|| self.so_far())
    }

    /// What may be said if no further answer is waited for.
    #[must_use]
    pub fn so_far(&self) -> Unknown {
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

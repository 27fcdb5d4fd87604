//! PURE. Whether a node has found the other nodes of its region again.
//!
//! A node that starts waits for most of them before it takes calls: they hold what was written
//! while it was away. It does not wait for longer than they take to dial, since it may be the
//! last one; and a node that has found them once serves on when it loses them.

use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::Core;

/// How a node stands to the other nodes of its region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Company {
    /// It has started a moment ago and is linked to too few of them yet.
    pub is_awaited: bool,
    /// Those that it is not linked to, if with them most of the region is missing.
    pub missing: Vec<ReplicaId>,
}

impl Core {
    /// How this node stands to the others of its region now.
    pub fn company(&mut self, now: Duration) -> Company {
        let is_near = |replica: ReplicaId| self.topology.region_of(replica) == Some(self.topology.region());
        let neighbours = self.peers.iter().filter(|(id, peer)| is_near(**id) && !peer.shared.is_empty());
        let (linked, missing): (Vec<_>, Vec<_>) = neighbours.partition(|(_, peer)| peer.link.is_some());
        let has_most = 2 * (linked.len() + 1) > linked.len() + missing.len() + 1;
        self.had_company |= has_most;
        let missing = missing.into_iter().map(|(id, _)| *id).filter(|_| !has_most).collect();
        Company { is_awaited: !self.had_company && now < self.company_until, missing }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_base::env::{SeedableRng, StdRng};

    use super::super::harness::{CLOCK_BOUNDS, Log, at_wall, origin, topology};
    use super::super::{Event, ReplicationConfig};
    use super::*;

    fn core(regions: &[u16]) -> Core {
        Core::new(ReplicationConfig::default(), topology(1, regions), CLOCK_BOUNDS, at_wall(Duration::ZERO))
    }

    fn tell(core: &mut Core, event: Event) {
        let mut rng = StdRng::seed_from_u64(1);
        core.handle(event, at_wall(Duration::from_millis(100)), &Log::default(), &mut rng);
    }

    fn missing(core: &mut Core, ms: u64) -> (bool, Vec<u16>) {
        let Company { is_awaited, missing } = core.company(Duration::from_millis(ms));
        (is_awaited, missing.into_iter().map(|replica| replica.0).collect())
    }

    #[test]
    fn a_node_that_starts_waits_for_most_of_its_region_and_not_for_ever() {
        let mut core = core(&[3, 3]);
        assert_eq!(missing(&mut core, 100), (true, vec![2, 3]));
        tell(&mut core, Event::Connected { peer: origin(4), link: 4 });
        assert_eq!(missing(&mut core, 100), (true, vec![2, 3]), "another region's nodes do not count");
        assert_eq!(
            missing(&mut core, 10_000),
            (false, vec![2, 3]),
            "the last one of its region serves, and says so"
        );
    }

    #[test]
    fn who_has_found_its_region_serves_on_without_it() {
        let mut core = core(&[3, 3]);
        tell(&mut core, Event::Connected { peer: origin(2), link: 2 });
        assert_eq!(missing(&mut core, 100), (false, vec![]));
        tell(&mut core, Event::Disconnected { peer: ReplicaId(2), link: 2 });
        assert_eq!(missing(&mut core, 200), (false, vec![2, 3]));
    }

    #[test]
    fn the_only_node_of_a_region_waits_for_nobody() {
        assert_eq!(missing(&mut core(&[1, 3]), 0), (false, vec![]));
    }
}

//! Tracks whether this node is connected to a majority of its region.
//!
//! A starting node waits for that majority before it serves requests, because its neighbors have the writes
//! that it missed. It waits only as long as they need to connect, because it may be the last running node. A
//! node that has reached a majority once keeps serving if it later loses the majority.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::Core;

/// The state of this node's connections to the other nodes in its region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Company {
    /// Whether this node has just started, and is still waiting to connect to a majority of its region.
    pub is_awaited: bool,
    /// The neighbors that this node is not connected to. Empty while it is connected to a majority of its
    /// region.
    pub missing: Vec<ReplicaId>,
}

impl Core {
    /// Returns the current state of this node's connections within its region, and records whether it has
    /// reached a majority.
    pub fn company(&mut self, now: Duration) -> Company {
        let is_near = |replica: ReplicaId| self.topology.region_of(replica) == Some(self.topology.region());
        let neighbours = self.peers.iter().filter(|(id, peer)| is_near(**id) && !peer.shared.is_empty());
        let (linked, missing): (Vec<_>, Vec<_>) = neighbours.partition(|(_, peer)| peer.link.is_some());
        // This node counts toward both the majority and the total.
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

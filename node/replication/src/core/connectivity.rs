//! Tracks whether this node is connected to a majority of its region.
//!
//! A starting node waits for that majority before it serves requests, because its neighbors have the writes
//! that it missed. It waits only as long as they need to connect, because it may be the last running node. A
//! node that has reached a majority once keeps serving if it later loses the majority.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::ReplicationCore;

/// The state of this node's connections to the other nodes in its region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionConnectivity {
    /// Whether a majority of the region is still awaited: this node has just started, and has not yet
    /// connected to that many nodes.
    pub is_awaited: bool,
    /// The nodes of this region that this node is not connected to. The list is left empty while this node is
    /// connected to a majority of the region.
    pub missing: Vec<ReplicaId>,
}

impl ReplicationCore {
    /// Reports whether this node is connected to a majority of the nodes in its region, and if not, which
    /// nodes are missing. Also remembers that a majority was connected, which ends the wait for one at
    /// startup.
    pub fn region_connectivity(&mut self, now: Duration) -> RegionConnectivity {
        let is_in_region =
            |replica: ReplicaId| self.topology.region_of(replica) == Some(self.topology.region());
        let neighbors =
            self.peers.iter().filter(|(id, peer)| is_in_region(**id) && !peer.shared_partitions.is_empty());
        let (linked, missing): (Vec<_>, Vec<_>) = neighbors.partition(|(_, peer)| peer.link.is_some());
        // This node counts toward both the majority and the total.
        let has_majority = 2 * (linked.len() + 1) > linked.len() + missing.len() + 1;
        self.has_connected_to_region_majority |= has_majority;
        let missing = missing.into_iter().map(|(id, _)| *id).filter(|_| !has_majority).collect();
        RegionConnectivity {
            is_awaited: !self.has_connected_to_region_majority && now < self.region_majority_wait_deadline,
            missing,
        }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_base::env::{SeedableRng, StdRng};

    use super::super::harness::{CLOCK_BOUNDS, FakeEngine, clock_at, origin, topology};
    use super::super::{Event, ReplicationConfig};
    use super::*;

    fn new_core(regions: &[u16]) -> ReplicationCore {
        ReplicationCore::new(
            ReplicationConfig::default(),
            topology(1, regions),
            CLOCK_BOUNDS,
            clock_at(Duration::ZERO),
        )
    }

    fn handle_event(core: &mut ReplicationCore, event: Event) {
        let mut rng = StdRng::seed_from_u64(1);
        core.handle_event(event, clock_at(Duration::from_millis(100)), &FakeEngine::default(), &mut rng);
    }

    fn connectivity_at(core: &mut ReplicationCore, ms: u64) -> (bool, Vec<u16>) {
        let RegionConnectivity { is_awaited, missing } = core.region_connectivity(Duration::from_millis(ms));
        (is_awaited, missing.into_iter().map(|replica| replica.0).collect())
    }

    #[test]
    fn starting_node_waits_for_region_majority_until_timeout() {
        let mut core = new_core(&[3, 3]);
        assert_eq!(connectivity_at(&mut core, 100), (true, vec![2, 3]));
        handle_event(&mut core, Event::Connected { peer: origin(4), link: 4 });
        assert_eq!(
            connectivity_at(&mut core, 100),
            (true, vec![2, 3]),
            "nodes in other regions must not count"
        );
        assert_eq!(
            connectivity_at(&mut core, 10_000),
            (false, vec![2, 3]),
            "the last node in a region must serve and report missing peers"
        );
    }

    #[test]
    fn keeps_serving_after_losing_region_majority() {
        let mut core = new_core(&[3, 3]);
        handle_event(&mut core, Event::Connected { peer: origin(2), link: 2 });
        assert_eq!(connectivity_at(&mut core, 100), (false, vec![]));
        handle_event(&mut core, Event::Disconnected { peer: ReplicaId(2), link: 2 });
        assert_eq!(connectivity_at(&mut core, 200), (false, vec![2, 3]));
    }

    #[test]
    fn only_node_in_region_does_not_wait() {
        assert_eq!(connectivity_at(&mut new_core(&[1, 3]), 0), (false, vec![]));
    }
}

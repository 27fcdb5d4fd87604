//! Decides when every replica has every old tombstone, so that collecting them cannot bring a deleted key back.
//!
//! A round proves that all writes from before its start have reached all replicas:
//!
//! 1. This node receives everything that its peers had at the start.
//! 2. The peers report that they have everything that this node had then.
//! 3. That stays true for long enough that they have written a checkpoint.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::{LocalStorageView, ReplicationCore};
use crate::vectors::PartitionVectors;

/// Twice the longest time between checkpoints with the default settings.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(120);

pub(crate) struct CollectionRound {
    started_at: Duration,
    /// The writes that the peers must have. Set once the first step is complete.
    target: Option<PartitionVectors>,
    delivered_since: Option<Duration>,
}

impl CollectionRound {
    pub(crate) fn new(started_at: Duration) -> Self {
        Self { started_at, target: None, delivered_since: None }
    }

    /// Advances the round, and returns whether it is complete.
    pub(crate) fn advance(
        &mut self,
        core: &ReplicationCore,
        local_state: &dyn LocalStorageView,
        now: Duration,
    ) -> bool {
        if self.target.is_none() {
            let partitions: BTreeSet<_> =
                core.peers.values().flat_map(|peer| &peer.shared_partitions).collect();
            let has_received_all = partitions.iter().all(|partition| {
                core.fresh_as_of(**partition, now, local_state)
                    .values()
                    .all(|at| *at >= Some(self.started_at))
            });
            self.target = has_received_all
                .then(|| partitions.iter().map(|it| (**it, local_state.vector(**it))).collect());
        }
        // A retired origin leaves all version vectors, but only once every replica has all of its writes.
        for (partition, target) in self.target.iter_mut().flatten() {
            let current = local_state.vector(*partition);
            target.dots.retain(|origin, _| current.dots.contains_key(origin));
        }
        let is_delivered =
            self.target.is_some() && !core.topology.is_rebalancing() && self.awaited_peers(core).is_empty();
        self.delivered_since = self.delivered_since.or(Some(now)).filter(|_| is_delivered);
        core.peers.is_empty() || self.delivered_since.is_some_and(|since| now >= since + CHECKPOINT_WAIT)
    }

    /// Returns the peers that are disconnected or lack writes. A peer without shared partitions must be connected too,
    /// because it may still have one to hand over.
    pub(crate) fn awaited_peers(&self, core: &ReplicationCore) -> Vec<ReplicaId> {
        let awaited = core.peers.iter().filter(|(id, peer)| {
            let lacks_writes = |target: &PartitionVectors| {
                peer.shared_partitions.iter().any(|partition| {
                    !target
                        .get(partition)
                        .is_some_and(|it| core.is_peer_known_to_have_entries(**id, *partition, it))
                })
            };
            peer.link.is_none() || self.target.as_ref().is_some_and(lacks_writes)
        });
        awaited.map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::harness::TestCluster;
    use super::*;
    use crate::config::ReplicationConfig;

    #[test]
    fn round_waits_until_every_replica_has_the_tombstone_on_disk() {
        let mut net = TestCluster::new(1, &[2, 1], &ReplicationConfig::default());
        let mut round = CollectionRound::new(Duration::ZERO);
        let mut now = Duration::ZERO;
        let mut advance_twice = |net: &TestCluster| {
            [(); 2].map(|()| {
                now += CHECKPOINT_WAIT;
                round.advance(&net.nodes[&1].core, &net.nodes[&1].engine, now)
            })
        };
        net.connect(1, 2);
        net.run_for(Duration::from_secs(5));
        assert_eq!(advance_twice(&net), [false, false], "node 3 is absent");
        net.connect_all();
        net.run_for(Duration::from_secs(5));
        net.revoke(1, 0);
        assert_eq!(advance_twice(&net), [false, false], "the tombstone is in flight");
        net.run_for(Duration::from_secs(5));
        assert_eq!(advance_twice(&net), [false, true]);
    }
}

//! Records how far each node claims to be behind other regions. Invariant I13 checks that this revocation lag
//! is never underestimated.

use sojourn_node::session::Partition;

use super::World;
use crate::plan::{NodeId, SessionId};
use crate::record::{RegionReplicationProgress, RunEvent};

impl World {
    /// Records how up to date `node` claims to be on the partition of `session`, so that the invariant checks
    /// can verify the claim. For each region, the claim is the latest time at which the node had every write
    /// that the region's replicas had. The API reports the same times for a session without a login.
    pub(super) fn record_reported_catch_up_times(&mut self, node: NodeId, session: SessionId) {
        let partition = self.client_sessions.partition_of_session(session);
        let now = self.true_time.elapsed();
        let Some(running) = self.machine_mut(node).and_then(|machine| machine.running_process.as_ref())
        else {
            return;
        };
        let engine = &*running.context.engine;
        let regions = running.replication_core.fresh_as_of(partition, now, engine).into_iter().filter_map(
            |(region, as_of)| {
                let caught_up_to_us = u64::try_from(as_of?.as_micros()).unwrap_or(u64::MAX);
                let replicas = self.replicas_in_region(node, partition, &region);
                Some(RegionReplicationProgress { region, caught_up_to_us, replicas })
            },
        );
        let regions = regions.collect();
        self.record_event(RunEvent::ReplicationProgressReported { node, session, regions });
    }

    /// Returns the nodes that replicate `partition` in `region`, according to `node`'s view of the
    /// membership.
    pub(super) fn replicas_in_region(&self, node: NodeId, partition: Partition, region: &str) -> Vec<NodeId> {
        let running =
            self.machines.get(usize::from(node.0)).and_then(|machine| machine.running_process.as_ref());
        let Some(membership) = running.map(|running| running.context.membership()) else { return Vec::new() };
        let regions = membership.layout.write_replicas(partition);
        let replicas = regions.and_then(|regions| regions.get(region)).into_iter().flatten();
        replicas.filter_map(|replica| self.raft.node_of_replica(*replica)).collect()
    }
}

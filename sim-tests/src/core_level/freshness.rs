//! Records how far each node claims to be behind other regions. Invariant I13 checks that this revocation lag
//! is never underestimated.

use sojourn_node::session::Partition;

use super::SimulatedWorld;
use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::{RegionReplicationProgress, RunEvent};

impl SimulatedWorld {
    /// Records the replication progress that `node` reports for the partition of `session`, so that the
    /// invariant checks can verify it. The progress is one time per region: when the node was last fully
    /// caught up with that region. Clients get the same times from the API when they read an anonymous
    /// session.
    pub(super) fn record_claimed_replication_progress(&mut self, node: NodeId, session: SessionId) {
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
        let regions = membership.layout.replicas_for_writes(partition);
        let replicas = regions.and_then(|regions| regions.get(region)).into_iter().flatten();
        replicas.filter_map(|replica| self.raft.node_of_replica(*replica)).collect()
    }
}

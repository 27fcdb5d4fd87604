//! Waits for other replicas to confirm a write.

use std::time::Duration;

use sojourn_model::session::{Dot, Partition, ReplicaId};

use super::{Replication, ReplicationContext};
use crate::Consistency;
use crate::acks::AckShortfall;
use crate::reachability::{UNRESPONSIVE_PEER_WAIT_MAX, wait_for_replicas_to_confirm_write};

impl Replication {
    /// Waits until enough replicas to satisfy `level` have synced the write `dot` to disk. This node counts
    /// as one of them. It must have accepted the write itself, with the `ack` flag that asks replicas to
    /// confirm it.
    ///
    /// # Errors
    /// Returns `AckShortfall` if too few replicas confirm within `timeout`, or if too few are connected to
    /// this node. The write continues to replicate.
    pub async fn wait_for_confirmations(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        let shared = &self.context;
        let write = (partition, dot);
        wait_for_replicas_to_confirm_write(
            &shared.confirmation_tracker,
            &shared.membership,
            write,
            level,
            timeout,
            || shared.connected_peers(),
        )
        .await
    }

    /// Unstable. Waits until the other replicas have synced a write with the `ack` flag, as far as it needs to survive a
    /// crash of the whole region. The caller syncs this node's log.
    #[doc(hidden)]
    pub async fn wait_for_region_sync(&self, partition: Partition, dot: Dot) {
        self.context.wait_for_region_sync(partition, dot).await;
    }

    /// Returns how long a forwarded request may go without a response before `replica` is suspected to be
    /// down.
    #[must_use]
    pub fn failure_suspicion_timeout(&self, replica: ReplicaId) -> Duration {
        self.context.state.lock().core.round_trip_time(replica) + UNRESPONSIVE_PEER_WAIT_MAX
    }
}

impl ReplicationContext {
    pub(super) async fn wait_for_region_sync(&self, partition: Partition, dot: Dot) {
        let set_changes = &self.partition_ownership.view_change_notifier;
        let is_durable = |synced: &_| self.state.lock().core.is_durable_in_region(partition, synced);
        self.confirmation_tracker.wait_until(partition, dot, set_changes, is_durable).await;
    }
}

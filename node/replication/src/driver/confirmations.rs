//! Waits for other replicas to confirm a write.

use std::time::Duration;

use sojourn_model::session::{Dot, Partition, ReplicaId};

use super::Replication;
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

    /// Returns how long a forwarded request may go without a response before `replica` is suspected to be
    /// down.
    #[must_use]
    pub fn failure_suspicion_timeout(&self, replica: ReplicaId) -> Duration {
        self.context.state.lock().core.round_trip_time(replica) + UNRESPONSIVE_PEER_WAIT_MAX
    }
}

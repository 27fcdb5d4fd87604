//! Waits until this node has the writes that its peers have now. The traffic does not depend on how many requests wait.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};

use super::ReplicationContext;
use crate::core::{CoreInput, RegionMessage};

const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(50);

impl ReplicationContext {
    pub(crate) async fn wait_for_linked_writes(self: &Arc<Self>, partition: Partition) {
        let moment = self.env.clock.monotonic();
        loop {
            self.request_heartbeats_after(moment);
            tokio::time::sleep(HEARTBEAT_INTERVAL_MIN).await;
            if self.state.lock().core.has_linked_writes(partition, moment, &*self.local_replica) {
                return;
            }
        }
    }

    fn request_heartbeats_after(self: &Arc<Self>, moment: Duration) {
        let now = self.env.clock.monotonic();
        let mut state = self.state.lock();
        if state.heartbeats_requested_at >= moment
            || now < state.heartbeats_requested_at + HEARTBEAT_INTERVAL_MIN
        {
            return;
        }
        state.heartbeats_requested_at = now;
        drop(state);
        // The responses must echo these.
        self.handle_input(CoreInput::SendHeartbeats);
        let mut state = self.state.lock();
        let peers: Vec<ReplicaId> = state.links.keys().copied().collect();
        peers.into_iter().for_each(|peer| state.send_region_message(peer, RegionMessage::HeartbeatRequest));
    }
}

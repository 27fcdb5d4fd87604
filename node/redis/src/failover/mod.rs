//! Moves Sentinel clients away from a node that has failed or is about to close its connections.
//!
//! Clients such as Jedis subscribe to `+switch-master` at every sentinel, and use the address in the latest event.
//! A node knows neither its neighbors' Redis addresses nor which node a client uses. So whenever a node leaves,
//! every ready neighbor names itself to its own subscribers.

mod schedule;

use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::session::ReplicaId;
use sojourn_replication::PubSubBroadcast;

pub(super) use self::schedule::AnnouncementSchedule;
use super::client::SharedServerState;

/// The namespace and channel of a departure notice. It is not a valid namespace, so no client can publish one.
const NOTICE_TOPIC: &str = "sojourn:departure";

/// Returns the node that is about to close its connections, if `broadcast` is such a notice.
pub(super) fn parse_departure_notice(broadcast: &PubSubBroadcast) -> Option<ReplicaId> {
    match broadcast {
        PubSubBroadcast::Message { namespace, message, .. } if namespace == NOTICE_TOPIC => {
            str::from_utf8(message).ok()?.parse().ok().map(ReplicaId)
        }
        _ => None,
    }
}

impl SharedServerState {
    /// Returns whether this node may name itself as the master. A node that is excluded or leaving must not,
    /// even while it is still ready, because that would undo its neighbors' announcements.
    pub(super) fn can_be_master(&self) -> bool {
        self.is_ready()
            && !self.verdicts.borrow().region.is_excluded
            && !self.is_moving_clients.load(Ordering::Relaxed)
    }

    /// Asks the region's other nodes to announce themselves.
    pub(super) fn send_departure_notice(&self) {
        let Some(replica) = self.verdicts.borrow().region.local_replica else { return };
        self.key_service.replication().broadcast(PubSubBroadcast::Message {
            namespace: NOTICE_TOPIC.to_owned(),
            channel: Bytes::from_static(NOTICE_TOPIC.as_bytes()),
            message: replica.0.to_string().into(),
        });
    }

    pub(super) fn handle_departure_notice(&self, peer: ReplicaId) {
        let now = self.env.clock.monotonic();
        self.announcements.lock().record_notice(peer, &self.verdicts.borrow().region, now);
        self.announce_master_if_due();
    }

    pub(super) fn announce_master_if_due(&self) {
        let can_be_master = self.can_be_master();
        let now = self.env.clock.monotonic();
        let is_due = self.announcements.lock().poll(&self.verdicts.borrow().region, can_be_master, now);
        if is_due {
            self.pubsub_broker.announce_master(&self.config.sentinel_master_name);
        }
    }
}

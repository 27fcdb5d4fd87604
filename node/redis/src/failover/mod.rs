//! Moves Sentinel clients away from a node that has failed or is about to close its connections.
//!
//! Clients such as Jedis subscribe to `+switch-master` at every sentinel, and use the address in the latest event.
//! A node does not know which node such a client uses. So whenever a node leaves, every ready neighbor names itself
//! to its own subscribers. Other clients poll the sentinels that the `directory` lists.

mod directory;
mod schedule;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::session::ReplicaId;
use sojourn_replication::PubSubBroadcast;

pub(super) use self::directory::SentinelDirectory;
pub(super) use self::schedule::AnnouncementSchedule;
use super::address::HostPort;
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

    fn referral_address(&self) -> Option<HostPort> {
        HostPort::for_referrals(&self.config, &self.key_service.replication().local_peer_address()?)
    }

    /// Returns the address that the neighbors list for this node. It is empty if they must not list it.
    pub(super) fn sentinel_address(&self) -> String {
        let address = self.can_be_master().then(|| self.referral_address()).flatten();
        address.map(|address| address.to_string()).unwrap_or_default()
    }

    /// Returns the neighbors to which this node can refer a client that has reached it at `used_address`.
    pub(super) fn other_sentinels(&self, used_address: &HostPort) -> BTreeMap<ReplicaId, HostPort> {
        if self.referral_address().is_some_and(|own| used_address.is_on_other_network_than(&own)) {
            return BTreeMap::new();
        }
        let replication = self.key_service.replication();
        let mut sentinels = self.sentinels.lock().addresses();
        // All nodes may advertise the same load balancer.
        sentinels.retain(|neighbor, address| {
            address != used_address
                && replication.has_open_link(*neighbor)
                && !replication.is_excluded(*neighbor)
        });
        sentinels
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
        // A client that reacts to the announcement must not be referred back to that node.
        self.sentinels.lock().set_address(peer, "");
        let now = self.env.clock.monotonic();
        self.announcements.lock().record_notice(peer, &self.verdicts.borrow().region, now);
        self.announce_master_if_due();
    }

    pub(super) fn announce_master_if_due(&self) {
        let can_be_master = self.can_be_master();
        if self.could_be_master.swap(can_be_master, Ordering::Relaxed) != can_be_master {
            self.pubsub_broker.report_news();
        }
        let now = self.env.clock.monotonic();
        let is_due = self.announcements.lock().poll(&self.verdicts.borrow().region, can_be_master, now);
        if is_due {
            self.pubsub_broker.announce_master(&self.config.sentinel_master_name);
        }
    }
}

//! Shares how full each node is. Every region stores every write, so a writer must know of the others' space too.

use std::collections::BTreeMap;

use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::ResourceUsage;
use sojourn_proto::replication::v1::frame::Kind;
use sojourn_storage::internal::PREVIOUS_DATA_FORMAT;

use super::outgoing::PeerSendQueueItem;
use super::{Replication, ReplicationContext};

impl Replication {
    /// Unstable. Sends this node's usage to the peers that lack it. Returns it and those of the linked peers, by region.
    #[doc(hidden)]
    #[must_use]
    pub fn exchange_resource_usage(&self, local: ResourceUsage) -> BTreeMap<String, Vec<ResourceUsage>> {
        let membership = self.context.membership.borrow().clone();
        let mut state = self.context.state.lock();
        let mut regions = BTreeMap::<String, Vec<ResourceUsage>>::new();
        for (id, node) in &membership.nodes {
            let usages = regions.entry(node.region.clone()).or_default();
            if *id == self.context.local_origin.replica {
                usages.push(local);
            } else if let Some(link) = state.current_link(*id) {
                usages.push(link.received_usage);
                if link.peer_data_format > PREVIOUS_DATA_FORMAT
                    && std::mem::replace(&mut link.sent_usage, local) != local
                {
                    state.enqueue_on_link(*id, PeerSendQueueItem::Frame(Kind::ResourceUsage(local)));
                }
            }
        }
        regions
    }

    /// Unstable. Returns the usage that a peer has last reported, or `None` if this node has no link to it.
    #[doc(hidden)]
    #[must_use]
    pub fn peer_resource_usage(&self, peer: ReplicaId) -> Option<ResourceUsage> {
        self.context.state.lock().current_link(peer).map(|link| link.received_usage)
    }
}

impl ReplicationContext {
    pub(super) fn record_resource_usage(&self, peer: ReplicaId, usage: ResourceUsage) {
        if let Some(link) = self.state.lock().current_link(peer) {
            link.received_usage = usage;
        }
    }
}

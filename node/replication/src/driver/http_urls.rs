//! The URLs of the nodes' HTTP ports. Each node reports its own when a link opens.

use std::collections::BTreeMap;

use sojourn_model::session::ReplicaId;

use super::Replication;

impl Replication {
    /// Unstable. Returns the URLs that this node and its linked peers advertise, in all regions.
    #[doc(hidden)]
    #[must_use]
    pub fn advertised_http_urls(&self) -> BTreeMap<ReplicaId, String> {
        let state = self.context.state.lock();
        let peers = state.links.iter().map(|(peer, link)| (*peer, &link.peer_http_url));
        let urls = peers.chain([(self.context.local_origin.replica, &self.context.http_url)]);
        urls.filter(|(_, url)| !url.is_empty()).map(|(replica, url)| (replica, url.clone())).collect()
    }
}

//! What the certificate of a removed node still opens: nothing.

use sojourn_base::security::PeerIdentity;
use sojourn_base::transport::RemovedNodes;

use super::{Membership, NodeState};

impl Membership {
    /// Whether the newest node of a name and region was removed; false if there never was one.
    #[must_use]
    pub fn is_name_removed(&self, name: &str, region: &str) -> bool {
        let mut bearers = self.nodes.values().filter(|node| node.name == name && node.region == region);
        bearers.next_back().is_some_and(|node| node.state == NodeState::Removed)
    }
}

impl RemovedNodes for Membership {
    fn is_removed(&self, caller: &PeerIdentity) -> bool {
        match caller {
            PeerIdentity::Node { name, region } => self.is_name_removed(name, region),
            PeerIdentity::Client { .. } => false,
        }
    }
}

//! Denies access to callers that present the certificate of a removed node.

use sojourn_base::security::PeerIdentity;
use sojourn_base::transport::NodeRemovalCheck;

use super::{Membership, NodeState};

impl Membership {
    /// Returns whether the node with this name and region was removed from the cluster. If several nodes have
    /// used the name, checks the newest. Returns `false` for an unknown node.
    #[must_use]
    pub fn is_node_removed(&self, name: &str, region: &str) -> bool {
        let mut matching = self.nodes.values().filter(|node| node.name == name && node.region == region);
        // Nodes are ordered by replica ID, so the last match is the newest. A removed node's name can be
        // reused.
        matching.next_back().is_some_and(|node| node.state == NodeState::Removed)
    }
}

impl NodeRemovalCheck for Membership {
    fn is_removed(&self, caller: &PeerIdentity) -> bool {
        match caller {
            PeerIdentity::Node { name, region } => self.is_node_removed(name, region),
            PeerIdentity::Client { .. } => false,
        }
    }
}

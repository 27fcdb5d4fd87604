//! Tells clients of the HTTP port which nodes of this region store each partition, so that they need no forwarding.

use std::collections::BTreeMap;

use serde::Serialize;
use sojourn_membership::{Membership, Node, NodeState};
use sojourn_model::session::ReplicaId;

use super::SessionRequestService;

const NODE_ID_KDF_CONTEXT: &str = "sojourn 2027-01 public node ID v1";
const NODE_ID_CHARACTERS: usize = 32;

/// The routes of one region. Both lists are empty if routing would save nothing.
#[derive(Debug, Default, Serialize)]
pub struct ClientRoutes {
    /// The membership's epoch.
    epoch: u64,
    nodes: Vec<RoutableNode>,
    /// Each partition's replicas, as indexes into `nodes`, in order of preference.
    partitions: Vec<Vec<usize>>,
}

#[derive(Debug, Serialize)]
struct RoutableNode {
    id: String,
    name: String,
    url: String,
}

impl SessionRequestService {
    /// Unstable. Returns the membership's epoch, or `None` if this region's clients gain nothing from routing.
    #[doc(hidden)]
    #[must_use]
    pub fn client_routes_epoch(&self) -> Option<u64> {
        let router = &self.coordinator.router;
        let membership = router.membership();
        is_sharded(&membership, router.local_region()).then_some(membership.epoch)
    }

    /// Unstable. Returns the routes to the nodes of this region that appear to serve.
    #[doc(hidden)]
    #[must_use]
    pub fn client_routes(&self) -> ClientRoutes {
        let router = &self.coordinator.router;
        let mut urls = self.replication.advertised_http_urls();
        urls.retain(|replica, _| match *replica == router.local_replica() {
            true => self.is_ready_for_routed_requests(),
            false => !self.replication.is_excluded(*replica),
        });
        build_routes(&router.membership(), router.local_region(), urls)
    }

    /// Unstable. Returns this node's ID in the routes, or `None` if the membership does not list it yet.
    #[doc(hidden)]
    #[must_use]
    pub fn public_node_id(&self) -> Option<String> {
        let router = &self.coordinator.router;
        router.membership().nodes.get(&router.local_replica()).map(public_id)
    }

    /// Unstable. Returns whether clients should send requests directly to this node.
    #[doc(hidden)]
    #[must_use]
    pub fn is_ready_for_routed_requests(&self) -> bool {
        self.coordinator.readiness.is_ready()
    }
}

/// Returns whether some node of `region` may lack a partition.
fn is_sharded(membership: &Membership, region: &str) -> bool {
    let nodes =
        membership.nodes.values().filter(|node| node.state != NodeState::Removed && node.region == region);
    nodes.count() > membership.layout.replicas_per_region as usize
}

/// Anyone may read this ID. It derives from the data directory's random ID, because clusters can share all names.
fn public_id(node: &Node) -> String {
    let hash =
        blake3::Hasher::new_derive_key(NODE_ID_KDF_CONTEXT).update(node.store_id.as_bytes()).finalize();
    hash.to_hex()[..NODE_ID_CHARACTERS].to_owned()
}

fn build_routes(
    membership: &Membership,
    region: &str,
    mut urls: BTreeMap<ReplicaId, String>,
) -> ClientRoutes {
    let mut routes = ClientRoutes { epoch: membership.epoch, ..ClientRoutes::default() };
    if !is_sharded(membership, region) {
        return routes;
    }
    let mut indexes = BTreeMap::new();
    for regions in membership.layout.replicas_per_session_partition() {
        let replicas = regions.get(region).map_or(&[][..], Vec::as_slice);
        for replica in replicas {
            if let Some((url, node)) = urls.remove(replica).zip(membership.nodes.get(replica)) {
                indexes.insert(*replica, routes.nodes.len());
                routes.nodes.push(RoutableNode { id: public_id(node), name: node.name.clone(), url });
            }
        }
        routes.partitions.push(replicas.iter().filter_map(|replica| indexes.get(replica).copied()).collect());
    }
    routes
}

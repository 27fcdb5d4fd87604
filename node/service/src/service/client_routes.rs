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

    /// Unstable. Returns whether clients should collect their calls in larger batches.
    #[doc(hidden)]
    #[must_use]
    pub fn is_cpu_saturated(&self) -> bool {
        self.replication.is_cpu_saturated()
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
    let mut partitions: Vec<Vec<ReplicaId>> = Vec::new();
    for regions in membership.layout.replicas_per_session_partition() {
        partitions.push(regions.get(region).cloned().unwrap_or_default());
    }
    // This ignores which nodes serve, so that all nodes list the same order, and a failure changes no other route.
    balance_first_replicas(&mut partitions, |replica| {
        membership.nodes.get(&replica).map_or(0, |node| node.weight)
    });
    let mut indexes = BTreeMap::new();
    for replicas in &partitions {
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

/// Reorders a few partitions' replicas, so that each node is the first of as many as its weight calls for. In the layout's
/// order, the busiest of twelve nodes gets a third more requests than the mean, which limits the whole region.
fn balance_first_replicas(partitions: &mut [Vec<ReplicaId>], weight_of: impl Fn(ReplicaId) -> u32) {
    let mut counts = BTreeMap::<ReplicaId, u64>::new();
    for first in partitions.iter().filter_map(|replicas| replicas.first()) {
        *counts.entry(*first).or_default() += 1;
    }
    // Each move lowers the higher of two loads, so this ends.
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for replicas in partitions.iter_mut() {
            let Some(&first) = replicas.first() else { continue };
            let count = |replica| counts.get(&replica).copied().unwrap_or_default();
            let stays_less_loaded = |other: &ReplicaId| {
                (count(*other) + 1) * u64::from(weight_of(first))
                    < count(first) * u64::from(weight_of(*other))
            };
            if let Some(index) = replicas.iter().position(stays_less_loaded) {
                *counts.entry(first).or_default() -= 1;
                *counts.entry(replicas[index]).or_default() += 1;
                replicas.swap(0, index);
                has_moved = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_first_in_proportion_to_their_weights() {
        let replicas_of = |partition: u16| [partition % 4, 4 + partition % 3, 7].map(ReplicaId).to_vec();
        let mut partitions: Vec<_> = (0..252).map(replicas_of).chain([Vec::new()]).collect();
        balance_first_replicas(&mut partitions, |replica| if replica.0 == 7 { 200 } else { 100 });
        for (node, expected) in (0..8).zip([28, 28, 28, 28, 28, 28, 28, 56]) {
            let count = partitions.iter().filter(|it| it.first() == Some(&ReplicaId(node))).count();
            assert!(count.abs_diff(expected) <= 2, "node {node} is first {count} times");
        }
        for (partition, replicas) in (0..252).zip(&mut partitions) {
            replicas.sort_unstable();
            assert_eq!(*replicas, replicas_of(partition));
        }
    }
}

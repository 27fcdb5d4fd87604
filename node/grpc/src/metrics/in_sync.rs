//! The metrics of the region's in-sync set.

use sojourn_membership::Membership;
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::{ExcludedNode, InSyncState};
use sojourn_service::internal::readiness::fault_label;

use super::page::MetricsPage;
use super::{Metrics, bool_to_f64, count_to_f64};

impl Metrics {
    pub(super) fn add_in_sync_metrics(&self, page: &mut MetricsPage, membership: &Membership) {
        let status = self.handler.replication.watch_in_sync_status().borrow().clone();
        let sample = |excluded: &ExcludedNode| {
            let node = membership.nodes.get(&ReplicaId(excluded.replica_id.try_into().ok()?))?;
            let fault = fault_label(excluded.fault());
            Some((vec![("peer", node.name.clone()), ("region", node.region.clone()), ("fault", fault)], 1.0))
        };
        // An isolated node would blame the healthy ones. In a region of two, neither side can have a majority.
        let is_reliable = match status.state() {
            InSyncState::Member => true,
            InSyncState::ServingAsMinority => status.member_replica_ids.len() >= status.excluded.len(),
            _ => false,
        };
        page.add_labeled_gauge(
            "sojourn_peer_excluded",
            "1 for each peer that is excluded from this region's in-sync set, with its fault",
            status.excluded.iter().filter(|_| is_reliable).filter_map(sample).collect(),
        );
        page.add_gauge(
            "sojourn_in_sync_nodes",
            "Members of this region's in-sync set",
            count_to_f64(status.member_replica_ids.len() as u64),
        );
        page.add_counter(
            "sojourn_in_sync_evictions",
            "Evictions from this region's in-sync set that this node has seen",
            count_to_f64(status.evictions_total),
        );
        page.add_gauge(
            "sojourn_region_majority",
            "0 if this node has stopped for lack of a majority of its region or serves without one, otherwise 1",
            bool_to_f64(!matches!(status.state(), InSyncState::NoMajority | InSyncState::ServingAsMinority)),
        );
    }
}

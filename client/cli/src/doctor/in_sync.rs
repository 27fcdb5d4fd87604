//! Names the nodes that their region has excluded from its in-sync set. This module is pure: it uses no clock,
//! randomness or I/O.

use std::collections::BTreeMap;

use sojourn_client::cluster_types::{InSyncState, InSyncStatus, NodeFault};
use sojourn_node::internal::fault_label;
use sojourn_toolkit::cluster::NodeStatusView;

use super::connectivity::ClusterConnectivity;
use super::finding::{Finding, ProblemKind};

/// Returns the in-sync set of each region that is serving. An isolated node blames the healthy ones, so a
/// majority's view wins over a minority's, and then the newest.
pub(crate) fn in_sync_sets(views: &[NodeStatusView]) -> BTreeMap<&str, &InSyncStatus> {
    let mut sets: Vec<(&str, &InSyncStatus)> = views
        .iter()
        .filter_map(|view| Some((view.node.region.as_str(), view.status.as_ref().ok()?.in_sync.as_ref()?)))
        .filter(|(_, set)| matches!(set.state(), InSyncState::Member | InSyncState::ServingAsMinority))
        .collect();
    sets.sort_by_key(|(_, set)| (set.state() == InSyncState::Member, set.number));
    // The last entry for a region replaces the earlier ones.
    sets.into_iter().collect()
}

/// Returns the effect on users if the region's remaining nodes do not serve all requests.
pub(super) fn describe_outage(views: &[NodeStatusView], region: &str) -> Option<&'static str> {
    if let Some(set) = in_sync_sets(views).get(region) {
        return set.lacks_current_replicas.then_some(
            "Some Redis keys are unavailable, because only the missing nodes may have their latest writes.",
        );
    }
    let statuses = views.iter().filter(|view| view.node.region == region).flat_map(|view| &view.status);
    statuses.flat_map(|status| &status.in_sync).any(|set| set.state() == InSyncState::NoMajority).then_some(
        "The region rejects all requests until it has a majority again, or you run `sojourn node serve-alone`.",
    )
}

pub(super) fn find_excluded_nodes(network: &ClusterConnectivity<'_>) -> Vec<Finding> {
    let views = network.node_views;
    let mut findings = Vec::new();
    for (region, set) in in_sync_sets(views) {
        for excluded in &set.excluded {
            // A node that is down has its own finding.
            let node = find_node(views, excluded.replica_id).filter(|view| network.is_node_running(view));
            let Some(view) = node else { continue };
            let fault = excluded.fault();
            let problem =
                format!("excluded from the in-sync set of region {region} ({})", fault_label(fault));
            findings.push(
                Finding::new(ProblemKind::NodeExcluded, &view.node.name, problem)
                    .with_user_impact(
                        describe_outage(views, region)
                            .unwrap_or("The region's other nodes serve without it, with less redundancy."),
                    )
                    .with_remedy(remedy(fault)),
            );
        }
    }
    findings
}

/// Returns the nodes that have a failed disk, which also closes their links.
pub(super) fn nodes_with_failed_disks(views: &[NodeStatusView]) -> Vec<&str> {
    let excluded = in_sync_sets(views).into_values().flat_map(|set| &set.excluded);
    // Nobody is excluded if all disks of a region have failed.
    let reports_failure = |view: &&NodeStatusView| {
        view.status
            .iter()
            .flat_map(|status| &status.not_ready_reasons)
            .any(|reason| reason.contains("disk error"))
    };
    excluded
        .filter(|node| node.fault() == NodeFault::Disk)
        .filter_map(|node| find_node(views, node.replica_id))
        .chain(views.iter().filter(reports_failure))
        .map(|view| &*view.node.name)
        .collect()
}

/// Finds a node through its peers' statuses, because the node itself may not have responded.
fn find_node(views: &[NodeStatusView], replica_id: u32) -> Option<&NodeStatusView> {
    let mut peers = views.iter().flat_map(|view| &view.status).flat_map(|status| &status.peers);
    let name = &peers.find(|peer| peer.replica_id == replica_id)?.name;
    views.iter().find(|view| view.node.name == *name)
}

fn remedy(fault: NodeFault) -> &'static str {
    match fault {
        NodeFault::Unspecified => "None. It has recovered, and will be admitted shortly.",
        NodeFault::Disconnected => "Restore its network connection to every other node of the region.",
        NodeFault::Slow => {
            "It responds much later than the others. Check its CPU, memory and network latency."
        }
        NodeFault::Undialable => {
            "Check its firewall and node.advertise: nodes must connect in both directions."
        }
        NodeFault::OutOfSync => {
            "It returns once it has caught up. If it does not, check its clock and its log."
        }
        NodeFault::Disk => "Its disk is full, has failed or is stalled. Free space, or repair the disk.",
        NodeFault::Clock => "Check time synchronization, for example with `chronyc tracking`.",
        NodeFault::Certificate => "Install a valid certificate, or correct the node's clock.",
        NodeFault::Worker => "A background worker has stopped. Save the node's log, and restart it.",
        NodeFault::Stopped => "It is shutting down. Start it again.",
    }
}

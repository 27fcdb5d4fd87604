//! Detects outages, network partitions and a lost Raft majority. This module is pure: it uses no clock,
//! randomness or I/O.

use sojourn_toolkit::cluster::NodeStatusView;

use super::connectivity::ClusterConnectivity;
use super::finding::{Finding, ProblemKind, format_truncated_list};
use super::in_sync::{describe_outage, nodes_with_failed_disks};

pub(super) fn find_network_problems(network: &ClusterConnectivity<'_>) -> Vec<Finding> {
    let mut findings = find_unresponsive_nodes(network);
    findings.extend(find_network_partitions(network));
    findings.extend(find_raft_problem(network));
    findings
}

fn format_node_names<'a>(views: impl IntoIterator<Item = &'a &'a NodeStatusView>) -> String {
    format_truncated_list(views.into_iter().map(|view| &view.node.name))
}

/// Formats the error of the first node in `views` whose status request failed, to show as an example.
fn format_first_status_error(views: &[&NodeStatusView]) -> String {
    let errors = views.iter().filter_map(|view| Some((&view.node.name, view.status.as_ref().err()?)));
    errors.take(1).map(|(name, error)| format!("{name}: {error}")).collect()
}

fn find_unresponsive_nodes(network: &ClusterConnectivity<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (region, nodes) in network.nodes_by_region() {
        let down: Vec<&NodeStatusView> =
            nodes.iter().copied().filter(|view| !network.is_node_running(view)).collect();
        let error = format_first_status_error(&down);
        if down.len() == nodes.len() {
            let problem = format!("down, or behind a network partition: no node responds ({error})");
            findings.push(
                Finding::new(ProblemKind::RegionUnreachable, format!("region {region}"), problem)
                    .with_user_impact(
                        "The other regions keep serving, but without this region's latest writes and logouts. \
                         Requests at EACH_QUORUM or ALL do not succeed.",
                    )
                    .with_remedy(format!(
                        "Send its users to another region. It catches up when it returns. If it is permanently lost, \
                         run `sojourn region remove {region}`."
                    )),
            );
        } else if !down.is_empty() {
            let problem =
                format!("{} of {} nodes in region {region} unreachable ({error})", down.len(), nodes.len());
            findings.push(
                Finding::new(ProblemKind::NodesUnreachable, format_node_names(&down), problem)
                    .with_user_impact(describe_outage(network.node_views, region).unwrap_or(
                        "The remaining replicas serve the sessions. Requests at ALL do not succeed, nor do those at \
                         LOCAL_QUORUM where most replicas of a session are down.",
                    ))
                    .with_remedy("Start the nodes or restore their network. After a disk loss, run `sojourn node replace`."),
            );
        }
    }
    // A node that does not respond to this machine, but is connected to its peers, is not down.
    let is_running_without_status =
        |view: &&NodeStatusView| view.status.is_err() && network.is_node_running(view);
    let nodes_without_status: Vec<&NodeStatusView> =
        network.node_views.iter().filter(is_running_without_status).collect();
    if !nodes_without_status.is_empty() {
        let problem = format!(
            "connected to other nodes, but no status is available ({})",
            format_first_status_error(&nodes_without_status)
        );
        findings.push(
            Finding::new(ProblemKind::StatusUnavailable, format_node_names(&nodes_without_status), problem)
                .with_user_impact("Unknown: these nodes could not be checked.")
                .with_remedy(
                    "Check the network path from this machine, and the grants of your client certificate.",
                ),
        );
    }
    findings
}

fn find_network_partitions(network: &ClusterConnectivity<'_>) -> Vec<Finding> {
    const CONNECTIVITY_REMEDY_TEXT: &str = "Restore connectivity between the nodes' ports, in both directions. Replicas then catch up \
                          automatically.";
    let failed = nodes_with_failed_disks(network.node_views);
    let mut sides = network.connected_region_groups();
    sides.retain(|side| {
        network
            .node_views
            .iter()
            .any(|view| side.contains(&*view.node.region) && !failed.contains(&&*view.node.name))
    });
    let mut findings = Vec::new();
    if sides.len() > 1 {
        let described: Vec<String> =
            sides.iter().map(|side| format!("[{}]", format_truncated_list(side))).collect();
        let problem = format!("network partition between regions {}", described.join(" and "));
        findings.push(
            Finding::new(ProblemKind::NetworkPartition, "the cluster", problem)
                .with_user_impact(
                    "Each side keeps serving, but writes and logouts do not cross: a session that is logged out on \
                     one side stays valid on the other. Requests at EACH_QUORUM or ALL do not succeed.",
                )
                .with_remedy(CONNECTIVITY_REMEDY_TEXT),
        );
    }
    for ((first, second), links) in network.links_by_region_pair() {
        // Regions on different sides are already covered by the finding above.
        let Some(side) = sides.iter().find(|side| side.contains(first) && side.contains(second)) else {
            continue;
        };
        if links.down_links.iter().all(|(from, to)| failed.contains(from) || failed.contains(to)) {
            continue;
        }
        let finding = if links.up_link_count == 0 && first != second {
            let relays =
                format_truncated_list(side.iter().filter(|region| ![first, second].contains(region)));
            let problem = "partial network partition: these regions cannot reach each other directly";
            Finding::new(ProblemKind::NetworkPartition, format!("regions {first} and {second}"), problem).with_user_impact(format!(
                "Both keep serving. Their writes and logouts are relayed through {relays}, with more lag. Requests \
                 at EACH_QUORUM or ALL may not succeed."
            ))
        } else {
            let about = if first == second {
                format!("region {first}")
            } else {
                format!("regions {first} and {second}")
            };
            let pairs =
                format_truncated_list(links.down_links.iter().map(|(from, to)| format!("{from} to {to}")));
            let total = links.up_link_count + links.down_links.len();
            let problem =
                format!("{} of {total} links between nodes are down: {pairs}", links.down_links.len());
            Finding::new(ProblemKind::LinksDown, about, problem).with_user_impact(
                "Replication lag may grow, and requests that need a quorum may fail at these nodes.",
            )
        };
        findings.push(finding.with_remedy(CONNECTIVITY_REMEDY_TEXT));
    }
    findings
}

/// Detects a lost Raft majority or a missing leader. The majority is inferred from the connections between
/// Raft voters, because nodes keep reporting their last leader after it is gone.
fn find_raft_problem(network: &ClusterConnectivity<'_>) -> Option<Finding> {
    const RAFT_OUTAGE_IMPACT_MESSAGE: &str =
        "Sessions are not affected. Nodes and regions cannot be added, drained or removed.";
    let voters: Vec<&NodeStatusView> = network.node_views.iter().filter(|view| view.is_voter).collect();
    let (running, down): (Vec<&NodeStatusView>, Vec<&NodeStatusView>) =
        voters.iter().partition(|view| network.is_node_running(view));
    // Count unknown links as up. A voter has no link to itself, so this also counts the voter.
    let count_reachable = |voter: &&NodeStatusView| {
        running.iter().filter(|other| network.is_link_up(voter, other) != Some(false)).count()
    };
    let reachable = running.iter().map(count_reachable).max().unwrap_or(0);
    if !voters.is_empty() && 2 * reachable <= voters.len() {
        let missing = if down.is_empty() {
            String::new()
        } else {
            format!("; unreachable: {}", format_node_names(&down))
        };
        let problem =
            format!("no Raft majority: only {reachable} of {} voters are connected{missing}", voters.len());
        return Some(Finding::new(ProblemKind::NoRaftMajority, "the cluster", problem).with_user_impact(RAFT_OUTAGE_IMPACT_MESSAGE).with_remedy(
            "Bring the voters back. Only if they are permanently lost, run `sojournd --recover-majority` on a \
             surviving node; that also removes them, so `region remove` is not needed.",
        ));
    }
    let mut statuses = network.node_views.iter().filter_map(|view| view.status.as_ref().ok()).peekable();
    let is_leaderless = statuses.peek().is_some() && statuses.all(|status| status.raft_leader == 0);
    is_leaderless.then(|| {
        Finding::new(ProblemKind::NoRaftLeader, "the cluster", "no Raft leader")
            .with_user_impact(RAFT_OUTAGE_IMPACT_MESSAGE)
            .with_remedy("An election takes a few seconds. If this persists, check the voters' logs.")
    })
}

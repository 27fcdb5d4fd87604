//! Detects outages, network partitions and a lost Raft majority. This module is pure: it uses no clock,
//! randomness or I/O.

use sojourn_toolkit::cluster::NodeView;

use super::connectivity::Connectivity;
use super::finding::{Cause, Finding, list};

pub(super) fn findings(network: &Connectivity<'_>) -> Vec<Finding> {
    let mut findings = unresponsive(network);
    findings.extend(partitions(network));
    findings.extend(raft(network));
    findings
}

fn names<'a>(views: impl IntoIterator<Item = &'a &'a NodeView>) -> String {
    list(views.into_iter().map(|view| &view.node.name))
}

/// Formats the first status error among `views`, to show as a representative example.
fn first_error(views: &[&NodeView]) -> String {
    let errors = views.iter().filter_map(|view| Some((&view.node.name, view.status.as_ref().err()?)));
    errors.take(1).map(|(name, error)| format!("{name}: {error}")).collect()
}

fn unresponsive(network: &Connectivity<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (region, nodes) in network.regions() {
        let down: Vec<&NodeView> = nodes.iter().copied().filter(|view| !network.is_running(view)).collect();
        let error = first_error(&down);
        if down.len() == nodes.len() {
            let problem = format!("down, or behind a network partition: no node responds ({error})");
            findings.push(
                Finding::new(Cause::RegionUnreachable, format!("region {region}"), problem)
                    .effect(
                        "The other regions keep serving, but without this region's latest writes and logouts. \
                         Requests at EACH_QUORUM or ALL do not succeed.",
                    )
                    .remedy(format!(
                        "Send its users to another region. It catches up when it returns. If it is permanently lost, \
                         run `sojourn region remove {region}`."
                    )),
            );
        } else if !down.is_empty() {
            let problem =
                format!("{} of {} nodes in region {region} unreachable ({error})", down.len(), nodes.len());
            findings.push(
                Finding::new(Cause::NodesUnreachable, names(&down), problem)
                    .effect(
                        "The remaining replicas serve the sessions. Requests at ALL do not succeed, nor do those at \
                         LOCAL_QUORUM where most replicas of a session are down.",
                    )
                    .remedy("Start the nodes or restore their network. After a disk loss, run `sojourn node replace`."),
            );
        }
    }
    // A node that does not respond to this machine, but is connected to its peers, is not down.
    let is_hidden = |view: &&NodeView| view.status.is_err() && network.is_running(view);
    let hidden: Vec<&NodeView> = network.views.iter().filter(is_hidden).collect();
    if !hidden.is_empty() {
        let problem =
            format!("connected to other nodes, but no status is available ({})", first_error(&hidden));
        findings.push(
            Finding::new(Cause::StatusUnavailable, names(&hidden), problem)
                .effect("Unknown: these nodes could not be checked.")
                .remedy(
                    "Check the network path from this machine, and the grants of your client certificate.",
                ),
        );
    }
    findings
}

fn partitions(network: &Connectivity<'_>) -> Vec<Finding> {
    const REMEDY: &str = "Restore connectivity between the nodes' ports, in both directions. Replicas then catch up \
                          automatically.";
    let sides = network.sides();
    let mut findings = Vec::new();
    if sides.len() > 1 {
        let described: Vec<String> = sides.iter().map(|side| format!("[{}]", list(side))).collect();
        let problem = format!("network partition between regions {}", described.join(" and "));
        findings.push(
            Finding::new(Cause::NetworkPartition, "the cluster", problem)
                .effect(
                    "Each side keeps serving, but writes and logouts do not cross: a session that is logged out on \
                     one side stays valid on the other. Requests at EACH_QUORUM or ALL do not succeed.",
                )
                .remedy(REMEDY),
        );
    }
    for ((one, other), links) in network.region_links() {
        // Regions on different sides are already covered by the finding above.
        let Some(side) = sides.iter().find(|side| side.contains(one) && side.contains(other)) else {
            continue;
        };
        if links.down.is_empty() {
            continue;
        }
        let finding = if links.up == 0 && one != other {
            let relays = list(side.iter().filter(|region| ![one, other].contains(region)));
            let problem = "partial network partition: these regions cannot reach each other directly";
            Finding::new(Cause::NetworkPartition, format!("regions {one} and {other}"), problem).effect(format!(
                "Both keep serving. Their writes and logouts are relayed through {relays}, with more lag. Requests \
                 at EACH_QUORUM or ALL may not succeed."
            ))
        } else {
            let about =
                if one == other { format!("region {one}") } else { format!("regions {one} and {other}") };
            let pairs = list(links.down.iter().map(|(from, to)| format!("{from} to {to}")));
            let total = links.up + links.down.len();
            let problem = format!("{} of {total} links between nodes are down: {pairs}", links.down.len());
            Finding::new(Cause::LinksDown, about, problem)
                .effect("Replication lag may grow, and requests that need a quorum may fail at these nodes.")
        };
        findings.push(finding.remedy(REMEDY));
    }
    findings
}

/// Detects a lost Raft majority or a missing leader. Infers the majority from the links between voters,
/// because nodes keep reporting their last leader after it is gone.
fn raft(network: &Connectivity<'_>) -> Option<Finding> {
    const EFFECT: &str = "Sessions are not affected. Nodes and regions cannot be added, drained or removed.";
    let voters: Vec<&NodeView> = network.views.iter().filter(|view| view.is_voter).collect();
    let (running, down): (Vec<&NodeView>, Vec<&NodeView>) =
        voters.iter().partition(|view| network.is_running(view));
    // Count unknown links as up. A voter has no link to itself, so this also counts the voter.
    let reach =
        |voter: &&NodeView| running.iter().filter(|other| network.link(voter, other) != Some(false)).count();
    let reachable = running.iter().map(reach).max().unwrap_or(0);
    if !voters.is_empty() && 2 * reachable <= voters.len() {
        let missing =
            if down.is_empty() { String::new() } else { format!("; unreachable: {}", names(&down)) };
        let problem =
            format!("no Raft majority: only {reachable} of {} voters are connected{missing}", voters.len());
        return Some(Finding::new(Cause::NoRaftMajority, "the cluster", problem).effect(EFFECT).remedy(
            "Bring the voters back. Only if they are permanently lost, run `sojournd --recover-majority` on a \
             surviving node; that also removes them, so `region remove` is not needed.",
        ));
    }
    let mut statuses = network.views.iter().filter_map(|view| view.status.as_ref().ok()).peekable();
    let is_leaderless = statuses.peek().is_some() && statuses.all(|status| status.raft_leader == 0);
    is_leaderless.then(|| {
        Finding::new(Cause::NoRaftLeader, "the cluster", "no Raft leader")
            .effect(EFFECT)
            .remedy("An election takes a few seconds. If this persists, check the voters' logs.")
    })
}

//! Shrinks a plan by removing regions, nodes, clients and sessions, and renumbers the remaining ones.

use std::collections::BTreeMap;

use super::PlanShrinker;
use crate::internal::plan::{NodeId, Plan, SessionId};
use crate::internal::plan_validation::renumber_fault_targets;

pub(super) fn shrink_cluster(shrinker: &mut PlanShrinker<'_>) {
    // Go from last to first, so that a removal does not renumber the entries that are still to be tried.
    for region in (0..shrinker.smallest_plan.shape.regions.len()).rev() {
        if shrinker.smallest_plan.shape.regions.len() > 1 {
            shrinker.try_change(|plan| remove_region(plan, region));
        }
    }
    for node in (0..shrinker.smallest_plan.shape.initial_node_count()).rev() {
        shrinker.try_change(|plan| remove_node(plan, NodeId(node)));
    }
    shrinker.try_change(remove_trailing_unused_clients);
    shrinker.try_change(renumber_sessions_without_gaps);
}

/// Removes a node and the faults that depend on it. Does nothing if the node is the only one in its region.
fn remove_node(plan: &mut Plan, node: NodeId) {
    let placed = plan.shape.nodes_with_regions().find(|(placed, _)| *placed == node);
    let Some((_, region)) = placed.filter(|(_, region)| plan.shape.regions[*region].initial_node_count > 1)
    else {
        return;
    };
    plan.shape.regions[region].initial_node_count -= 1;
    renumber_after_node_removal(plan, node.0, 1, Some);
}

/// Removes a region from the plan, and the faults that involve it or its nodes. Its clients remain and move
/// to other regions, because clients are assigned to regions round-robin.
fn remove_region(plan: &mut Plan, region: usize) {
    let first: u16 = plan.shape.regions[..region].iter().map(|region| region.initial_node_count).sum();
    let removed = plan.shape.regions.remove(region);
    renumber_after_node_removal(plan, first, removed.initial_node_count, |index| match usize::from(index) {
        index if index == region => None,
        before if before < region => Some(index),
        _ => Some(index - 1),
    });
}

/// Updates a plan after `count` consecutive nodes, starting at node `first`, were removed from its cluster.
/// Deletes those nodes' clock offsets and the faults that depend on them, and renumbers the nodes and regions
/// in the other faults. `region` maps an old region index to the new one.
fn renumber_after_node_removal(plan: &mut Plan, first: u16, count: u16, region: impl Fn(u16) -> Option<u16>) {
    let node = |id: NodeId| match id.0 {
        number if number < first => Some(id),
        number if number < first + count => None,
        number => Some(NodeId(number - count)),
    };
    let offsets = plan.shape.clock_offsets_ms.len();
    let (from, to) = (usize::from(first).min(offsets), usize::from(first + count).min(offsets));
    plan.shape.clock_offsets_ms.drain(from..to);
    plan.faults.retain_mut(|planned| match renumber_fault_targets(&planned.fault, node, &region) {
        Some(fault) => {
            planned.fault = fault;
            true
        }
        None => false,
    });
    let nodes_max =
        plan.shape.regions.iter().map(|region| u32::from(region.initial_node_count)).max().unwrap_or(1);
    plan.shape.replicas_per_region = plan.shape.replicas_per_region.min(nodes_max);
}

/// Lowers the plan's client count to just cover the highest-numbered client that sends a request. Unused
/// clients with lower numbers remain, because a client's number determines its region.
fn remove_trailing_unused_clients(plan: &mut Plan) {
    let last = plan.operations.iter().map(|operation| operation.client_index).max().unwrap_or(0);
    plan.shape.client_count = last + 1;
}

fn renumber_sessions_without_gaps(plan: &mut Plan) {
    let mut numbers: BTreeMap<SessionId, SessionId> =
        plan.operations.iter().map(|operation| (operation.session, operation.session)).collect();
    for (number, new) in (0..).zip(numbers.values_mut()) {
        *new = SessionId(number);
    }
    for operation in &mut plan.operations {
        operation.session = numbers[&operation.session];
    }
    plan.shape.session_count = numbers.len().max(1) as u32;
}

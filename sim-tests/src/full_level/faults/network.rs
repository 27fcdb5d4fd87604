//! Network faults: partitions, packet loss, delays, connection resets and overload.

use super::super::world::SimulatedWorld;
use super::active_fault::{FaultFromClosures, MaybeActiveFault};
use crate::env::{DirectedLink, HostId, LinkEffect};
use crate::internal::plan::{Fault, NetworkPartitionMode, NodeId};

pub(super) fn inject_network_fault(
    world: &mut SimulatedWorld,
    fault_index: usize,
    fault: &Fault,
) -> MaybeActiveFault {
    match fault {
        Fault::RegionCut { region, cut } => {
            let region = usize::from(*region);
            let (inside, outside): (Vec<_>, Vec<_>) =
                world.hosts_with_regions().into_iter().partition(|(_, host_region)| *host_region == region);
            inject_link_effect(
                world,
                fault_index,
                &links_between(&host_ids(&inside), &host_ids(&outside)),
                to_link_effect(*cut),
            )
        }
        Fault::Partition { left, cut } => {
            let (left, right) = split_hosts_into_sides(world, left, &[]);
            inject_link_effect(world, fault_index, &links_between(&left, &right), to_link_effect(*cut))
        }
        Fault::Bridge { node, left } => {
            let (left, right) = split_hosts_into_sides(world, left, &[*node]);
            inject_link_effect(world, fault_index, &links_between(&left, &right), LinkEffect::Drop)
        }
        Fault::OneWay { from, to } => {
            inject_link_effect(world, fault_index, &one_way_link(world, *from, *to)?, LinkEffect::Drop)
        }
        Fault::Clog { from, to } => inject_link_effect(
            world,
            fault_index,
            &one_way_link(world, *from, *to)?,
            LinkEffect::HoldUntilFaultEnds,
        ),
        Fault::Loss { permille } => {
            world.fault_layer.set_packet_loss(fault_index, *permille);
            new_placeholder_fault()
        }
        Fault::Delay { extra_ms } => inject_cross_region_delay(world, fault_index, *extra_ms),
        Fault::SlowLink { node, by_ms } => {
            let (slow, peers) = split_hosts_into_sides(world, &[*node], &[]);
            inject_link_effect(
                world,
                fault_index,
                &links_between(&slow, &peers),
                LinkEffect::Delay { extra_ms: *by_ms },
            )
        }
        Fault::BlockedPort { node } => {
            let blocked = world.node(*node)?.host;
            let (_, peers) = split_hosts_into_sides(world, &[*node], &[]);
            let inbound: Vec<_> = peers.into_iter().map(|peer| (peer, blocked)).collect();
            inject_link_effect(world, fault_index, &inbound, LinkEffect::BlockDialedConnections)
        }
        Fault::Reset { a, b } => {
            let a = world.node(*a)?.host;
            let b = world.node(*b)?.host;
            let hit = world.fault_layer.reset_connections(a, b);
            hit.then_some(Box::new(FaultFromClosures {
                check_if_fault_took_effect: |_: &SimulatedWorld| true,
                revert_fn: |_: &mut SimulatedWorld| {},
            }))
        }
        Fault::Overload { region } => inject_overload(world, usize::from(*region)),
        _ => None,
    }
}

fn inject_cross_region_delay(world: &SimulatedWorld, fault_index: usize, extra_ms: u64) -> MaybeActiveFault {
    let hosts = world.hosts_with_regions();
    let links = hosts.iter().flat_map(|(a, region_a)| {
        let remote_hosts = hosts.iter().filter(move |(_, region_b)| region_b != region_a);
        remote_hosts.map(move |(b, _)| (*a, *b))
    });
    world.fault_layer.add_link_effect(
        fault_index,
        &links.collect::<Vec<_>>(),
        LinkEffect::Delay { extra_ms },
    );
    new_placeholder_fault()
}

fn inject_overload(world: &mut SimulatedWorld, region: usize) -> MaybeActiveFault {
    if world.shared_state.overloaded_region.borrow().is_some() {
        return None;
    }
    let successes_before = world.shared_state.progress.lock().successful_overload_request_count;
    world.shared_state.overloaded_region.send_replace(Some(region));
    Some(Box::new(FaultFromClosures {
        check_if_fault_took_effect: move |world: &SimulatedWorld| {
            world.shared_state.progress.lock().successful_overload_request_count > successes_before
        },
        revert_fn: |world: &mut SimulatedWorld| {
            world.shared_state.overloaded_region.send_replace(None);
        },
    }))
}

fn inject_link_effect(
    world: &SimulatedWorld,
    fault_index: usize,
    links: &[DirectedLink],
    effect: LinkEffect,
) -> MaybeActiveFault {
    if links.is_empty() {
        return None;
    }
    world.fault_layer.add_link_effect(fault_index, links, effect);
    new_placeholder_fault()
}

/// Returns an `ActiveFault` that does nothing, for network faults that `NetworkFaultLayer` implements
/// entirely. That layer reports when the fault affects a message, and `FaultScheduler` clears the fault when
/// it ends.
fn new_placeholder_fault() -> MaybeActiveFault {
    Some(Box::new(FaultFromClosures {
        check_if_fault_took_effect: |_: &SimulatedWorld| false,
        revert_fn: |_: &mut SimulatedWorld| {},
    }))
}

fn to_link_effect(mode: NetworkPartitionMode) -> LinkEffect {
    match mode {
        NetworkPartitionMode::Drop => LinkEffect::Drop,
        NetworkPartitionMode::Hold => LinkEffect::HoldUntilFaultEnds,
    }
}

fn host_ids(hosts_with_regions: &[(HostId, usize)]) -> Vec<HostId> {
    hosts_with_regions.iter().map(|(host, _)| *host).collect()
}

/// Splits the nodes into the two sides of a network partition, and returns the host IDs of each side. The
/// first side is `left`, and the second is all other nodes. The nodes in `excluded` are on neither side.
fn split_hosts_into_sides(
    world: &SimulatedWorld,
    left: &[NodeId],
    excluded: &[NodeId],
) -> (Vec<HostId>, Vec<HostId>) {
    let nodes = world.nodes();
    let (left, right): (Vec<_>, Vec<_>) =
        nodes.iter().filter(|node| !excluded.contains(&node.id)).partition(|node| left.contains(&node.id));
    let hosts = |nodes: Vec<&std::sync::Arc<super::super::node::SimNode>>| {
        nodes.into_iter().map(|node| node.host).collect()
    };
    (hosts(left), hosts(right))
}

fn one_way_link(world: &SimulatedWorld, from: NodeId, to: NodeId) -> Option<Vec<DirectedLink>> {
    let from = world.node(from)?.host;
    let to = world.node(to)?.host;
    (from != to).then(|| vec![(from, to)])
}

/// Returns the links between every host in `left` and every host in `right`, in both directions.
pub(super) fn links_between(left: &[HostId], right: &[HostId]) -> Vec<DirectedLink> {
    left.iter().flat_map(|a| right.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).collect()
}

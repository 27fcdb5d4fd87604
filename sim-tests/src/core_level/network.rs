//! The simulated network: reachability and latency between nodes.

use std::sync::Arc;

use sojourn_node::env::{Rng, StdRng};
use tokio::sync::Notify;

use super::SimulatedWorld;
use crate::internal::plan::{LatencyRange, NetworkPartitionMode, NodeId, Plan};

/// Whether messages from one node currently reach another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reachability {
    /// Messages are delivered.
    Reachable,
    /// A network partition drops or delays the messages. `fault_index` identifies the fault that caused the
    /// partition.
    Blocked { fault_index: usize, mode: NetworkPartitionMode },
}

/// The nodes between which a network partition blocks messages.
#[derive(Clone, Debug)]
pub(super) enum NetworkPartitionScope {
    /// Separates the region with this index from all other regions.
    Region(usize),
    /// Separates the listed nodes from all other nodes.
    Nodes(Vec<NodeId>),
    /// Separates `isolated_nodes` from all other nodes, except that both sides can still reach `bridge_node`.
    IsolateExceptFromBridge { bridge_node: NodeId, isolated_nodes: Vec<NodeId> },
    /// Blocks only the messages that `from` sends to `to`.
    BlockOneDirection { from: NodeId, to: NodeId },
}

/// The effect of a fault on the network.
#[derive(Clone, Debug)]
pub(super) enum NetworkFault {
    Partition(NetworkPartitionScope, NetworkPartitionMode),
    PacketLoss { loss_rate_permille: u16 },
    DuplicateBatches { probability_permille: u16 },
    ReorderLogEntries { probability_permille: u16 },
    CrossRegionDelay { extra_ms: u64 },
}

/// The network's topology, latencies and active faults.
pub(super) struct NetworkModel {
    /// The region index of each node, indexed by node ID.
    pub(super) node_regions: Vec<usize>,
    intra_region_latency: LatencyRange,
    cross_region_latency: LatencyRange,
    /// The active network faults, each paired with its index in the plan's list of faults.
    active_faults: Vec<(usize, NetworkFault)>,
    /// Wakes the tasks that wait to deliver a message. It is notified when a network fault ends, and when a
    /// node resumes or stops.
    pub(super) delivery_unblocked_notify: Arc<Notify>,
}

impl NetworkModel {
    pub(super) fn new(plan: &Plan) -> Self {
        let intra_region_latency = plan.shape.lan_latency;
        let cross_region_latency = plan.shape.wan_latency;
        Self {
            node_regions: Vec::new(),
            intra_region_latency,
            cross_region_latency,
            active_faults: Vec::new(),
            delivery_unblocked_notify: Arc::default(),
        }
    }

    pub(super) fn add_fault(&mut self, fault: usize, effect: NetworkFault) {
        self.active_faults.push((fault, effect));
    }

    pub(super) fn remove_fault(&mut self, fault: usize) {
        self.active_faults.retain(|(index, _)| *index != fault);
        self.delivery_unblocked_notify.notify_waiters();
    }

    fn region_of(&self, node: NodeId) -> usize {
        self.node_regions.get(usize::from(node.0)).copied().unwrap_or_default()
    }

    pub(super) fn is_cross_region(&self, from: NodeId, to: NodeId) -> bool {
        self.region_of(from) != self.region_of(to)
    }

    pub(super) fn reachability(&self, from: NodeId, to: NodeId) -> Reachability {
        let blocks = |scope: &NetworkPartitionScope| match scope {
            NetworkPartitionScope::Region(region) => {
                (self.region_of(from) == *region) != (self.region_of(to) == *region)
            }
            NetworkPartitionScope::Nodes(isolated_nodes) => {
                isolated_nodes.contains(&from) != isolated_nodes.contains(&to)
            }
            NetworkPartitionScope::IsolateExceptFromBridge { bridge_node, isolated_nodes } => {
                from != *bridge_node
                    && to != *bridge_node
                    && isolated_nodes.contains(&from) != isolated_nodes.contains(&to)
            }
            NetworkPartitionScope::BlockOneDirection { from: sender, to: receiver } => {
                (from, to) == (*sender, *receiver)
            }
        };
        let blocked = self.active_faults.iter().find_map(|(fault, effect)| match effect {
            NetworkFault::Partition(scope, partition_mode) if blocks(scope) => {
                Some(Reachability::Blocked { fault_index: *fault, mode: *partition_mode })
            }
            _ => None,
        });
        blocked.unwrap_or(Reachability::Reachable)
    }

    /// Returns whether messages pass between two nodes in both directions.
    pub(super) fn are_connected(&self, one: NodeId, other: NodeId) -> bool {
        self.reachability(one, other) == Reachability::Reachable
            && self.reachability(other, one) == Reachability::Reachable
    }

    /// Returns a random latency for one message, in microseconds. If a delay fault increased the latency,
    /// also returns the index of that fault.
    pub(super) fn sample_latency_us(
        &self,
        from: NodeId,
        to: NodeId,
        rng: &mut StdRng,
    ) -> (u64, Option<usize>) {
        if !self.is_cross_region(from, to) {
            return (sample_latency_in_range_us(self.intra_region_latency, rng), None);
        }
        let mut delaying_fault = None;
        let mut latency_us = sample_latency_in_range_us(self.cross_region_latency, rng);
        for (fault, effect) in &self.active_faults {
            if let NetworkFault::CrossRegionDelay { extra_ms } = effect {
                latency_us += extra_ms * 1_000;
                delaying_fault = Some(*fault);
            }
        }
        (latency_us, delaying_fault)
    }

    /// Returns a random latency between a client and a node in the same region, in microseconds.
    pub(super) fn sample_client_latency_us(&self, rng: &mut StdRng) -> u64 {
        sample_latency_in_range_us(self.intra_region_latency, rng)
    }

    /// Decides at random whether a network fault affects one message, and returns the index of the first
    /// active fault that does. `permille_of` returns a fault's probability in parts per thousand, or `None`
    /// to skip the fault.
    pub(super) fn pick_fault_affecting_message(
        &self,
        rng: &mut StdRng,
        permille_of: impl Fn(&NetworkFault) -> Option<u16>,
    ) -> Option<usize> {
        let hit = self.active_faults.iter().find(|(_, effect)| {
            permille_of(effect).is_some_and(|permille| rng.random_range(0..1_000) < u32::from(permille))
        });
        hit.map(|(fault, _)| *fault)
    }
}

fn sample_latency_in_range_us(latency: LatencyRange, rng: &mut StdRng) -> u64 {
    rng.random_range(latency.latency_us_min..=latency.latency_us_max.max(latency.latency_us_min))
}

impl SimulatedWorld {
    /// Returns a random latency for one message, in microseconds. If a delay fault increased the latency,
    /// records that the fault had an effect.
    pub(super) fn sample_latency_us(&mut self, from: NodeId, to: NodeId) -> u64 {
        let (latency_us, delaying_fault) = self.network.sample_latency_us(from, to, &mut self.rng);
        if let Some(fault) = delaying_fault {
            self.record_fault_had_effect(fault);
        }
        latency_us
    }
}

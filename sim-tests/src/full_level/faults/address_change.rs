//! A fault that stops nodes and restarts them at new addresses.

use std::sync::Arc;

use super::super::config::INITIAL_GRPC_PORT;
use super::super::node::SimNode;
use super::super::world::SimulatedWorld;
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use crate::internal::plan::NodeId;
use crate::internal::record::NodeState;
use crate::run_error::SimulationAborted;

pub(super) fn inject_address_change(world: &mut SimulatedWorld, nodes: &[NodeId]) -> MaybeActiveFault {
    let nodes: Vec<_> = nodes.iter().filter_map(|node| world.reserve_node_for_fault(*node)).collect();
    nodes.iter().for_each(|node| node.request_shutdown());
    if nodes.is_empty() {
        None
    } else {
        Some(Box::new(AddressChangeFault { nodes, has_changed_addresses: false }))
    }
}

struct AddressChangeFault {
    nodes: Vec<Arc<SimNode>>,
    has_changed_addresses: bool,
}

impl ActiveFault for AddressChangeFault {
    fn has_had_effect(&self, _: &SimulatedWorld) -> bool {
        self.has_changed_addresses
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        if !ending || self.nodes.iter().any(|node| node.is_running() && !self.has_changed_addresses) {
            return Ok(FaultProgress::Active);
        }
        if !self.has_changed_addresses {
            self.has_changed_addresses = true;
            // Update all addresses before any node starts, so that each node's configuration has the new
            // addresses of the others.
            let port = |node: &SimNode| {
                INITIAL_GRPC_PORT
                    + u16::try_from(node.process_start_count()).unwrap_or(u16::MAX - INITIAL_GRPC_PORT)
            };
            self.nodes.iter().for_each(|node| world.fault_layer.change_host_port(&node.name, port(node)));
            self.nodes.iter().for_each(|node| world.start_node(node));
            return Ok(FaultProgress::Active);
        }
        if self.nodes.iter().any(|node| node.state() != NodeState::Up) {
            return Ok(FaultProgress::Active);
        }
        for node in &self.nodes {
            world.nodes_in_use_by_active_faults.remove(&node.id);
        }
        Ok(FaultProgress::Finished)
    }
}

//! Network faults: partitions, packet loss, duplication, reordering, delays and connection resets.

use super::SimulatedWorld;
use crate::core_level::network::{NetworkFault, NetworkPartitionScope};
use crate::internal::plan::{Fault, NetworkPartitionMode};

fn to_network_fault(fault: &Fault) -> Option<NetworkFault> {
    Some(match fault {
        Fault::RegionCut { region, cut } => {
            NetworkFault::Partition(NetworkPartitionScope::Region(usize::from(*region)), *cut)
        }
        Fault::Partition { left, cut } => {
            NetworkFault::Partition(NetworkPartitionScope::Nodes(left.clone()), *cut)
        }
        Fault::OneWay { from, to } => NetworkFault::Partition(
            NetworkPartitionScope::BlockOneDirection { from: *from, to: *to },
            NetworkPartitionMode::Drop,
        ),
        Fault::Bridge { node, left } => NetworkFault::Partition(
            NetworkPartitionScope::IsolateExceptFromBridge {
                bridge_node: *node,
                isolated_nodes: left.clone(),
            },
            NetworkPartitionMode::Drop,
        ),
        Fault::Clog { from, to } => NetworkFault::Partition(
            NetworkPartitionScope::BlockOneDirection { from: *from, to: *to },
            NetworkPartitionMode::Hold,
        ),
        Fault::Loss { permille } => NetworkFault::PacketLoss { loss_rate_permille: *permille },
        Fault::Duplicate { permille } => NetworkFault::DuplicateBatches { probability_permille: *permille },
        Fault::Reorder { permille } => NetworkFault::ReorderLogEntries { probability_permille: *permille },
        Fault::Delay { extra_ms } => NetworkFault::CrossRegionDelay { extra_ms: *extra_ms },
        _ => return None,
    })
}

impl SimulatedWorld {
    /// Injects a network fault. Returns `false` if `fault` is not a network fault.
    pub(super) fn inject_network_fault(&mut self, fault_index: usize, fault: &Fault) -> bool {
        if let Fault::Reset { a, b } = fault {
            for conn in self.connections_between(*a, *b) {
                self.reset_connection(conn);
                self.record_fault_had_effect(fault_index);
            }
            return true;
        }
        let network_fault = to_network_fault(fault);
        let is_network_fault = network_fault.is_some();
        if let Some(network_fault) = network_fault {
            self.network.add_fault(fault_index, network_fault);
        }
        is_network_fault
    }

    /// Reverts a network fault. Returns `false` if `fault` is not a network fault.
    pub(super) fn revert_network_fault(&mut self, fault_index: usize, fault: &Fault) -> bool {
        if matches!(fault, Fault::Reset { .. }) {
            return true;
        }
        if to_network_fault(fault).is_none() {
            return false;
        }
        self.network.remove_fault(fault_index);
        self.deliver_blocked_frames();
        true
    }
}

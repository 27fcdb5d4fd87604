//! Network faults: partitions, packet loss, duplication, reordering, delays and connection resets.

use super::World;
use crate::core_level::network::{NetworkFault, PartitionScope};
use crate::plan::{Fault, PartitionMode};

fn to_network_fault(fault: &Fault) -> Option<NetworkFault> {
    Some(match fault {
        Fault::RegionCut { region, cut } => {
            NetworkFault::Partition(PartitionScope::Region(usize::from(*region)), *cut)
        }
        Fault::Partition { left, cut } => NetworkFault::Partition(PartitionScope::Nodes(left.clone()), *cut),
        Fault::OneWay { from, to } => {
            NetworkFault::Partition(PartitionScope::OneWay { from: *from, to: *to }, PartitionMode::Drop)
        }
        Fault::Bridge { node, left } => NetworkFault::Partition(
            PartitionScope::Bridged { bridge: *node, left: left.clone() },
            PartitionMode::Drop,
        ),
        Fault::Clog { from, to } => {
            NetworkFault::Partition(PartitionScope::OneWay { from: *from, to: *to }, PartitionMode::Hold)
        }
        Fault::Loss { permille } => NetworkFault::Loss { permille: *permille },
        Fault::Duplicate { permille } => NetworkFault::Duplicate { permille: *permille },
        Fault::Reorder { permille } => NetworkFault::Reorder { permille: *permille },
        Fault::Delay { extra_ms } => NetworkFault::Delay { extra_ms: *extra_ms },
        _ => return None,
    })
}

impl World {
    /// Injects a network fault. Returns `false` if `fault` is not a network fault.
    pub(super) fn inject_network_fault(&mut self, fault_index: usize, fault: &Fault) -> bool {
        if let Fault::Reset { a, b } = fault {
            for conn in self.connections_between(*a, *b) {
                self.reset_connection(conn);
                self.mark_fault_observed(fault_index);
            }
            return true;
        }
        let trouble = to_network_fault(fault);
        let is_network_fault = trouble.is_some();
        if let Some(trouble) = trouble {
            self.network.add_fault(fault_index, trouble);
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

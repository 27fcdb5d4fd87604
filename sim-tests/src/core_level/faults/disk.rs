//! Disk faults: failed syncs, full or failing disks, slow disks and bit flips.

use sojourn_node::env::Rng;
use sojourn_node::store::Tree;

use super::{ExpectedEffect, SimulatedWorld};
use crate::internal::plan::{Fault, NodeId};
use crate::internal::record::{DiskLoss, RunEvent};

impl SimulatedWorld {
    /// Injects a disk fault. Returns `false` if `fault` is not a disk fault.
    pub(super) fn inject_disk_fault(&mut self, fault_index: usize, fault: &Fault) -> bool {
        match fault {
            Fault::FailedSync { node } => {
                let Some(machine) = self.machine_mut(*node) else { return true };
                machine.disk.fail_next_sync();
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(fault_index, ExpectedEffect::NodeUnhealthy(*node));
            }
            Fault::DiskFull { node } => {
                let Some(machine) = self.machine_mut(*node) else { return true };
                machine.disk.set_capacity_bytes(Some(machine.disk.used_bytes()));
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(fault_index, ExpectedEffect::NodeUnhealthy(*node));
            }
            Fault::DiskError { node } => {
                let Some(machine) = self.machine_mut(*node) else { return true };
                machine.disk.set_failing(true);
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(fault_index, ExpectedEffect::NodeUnhealthy(*node));
            }
            Fault::SlowDisk { node, by_ms } => {
                let Some(machine) = self.machine_mut(*node) else { return true };
                machine.disk_latency.set_extra_latency_ms(*by_ms);
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(fault_index, ExpectedEffect::DiskOperationDelayed(*node));
            }
            Fault::BitFlip { node } => self.inject_bit_flip(fault_index, *node),
            _ => return false,
        }
        true
    }

    /// Reverts a disk fault. Returns `false` if `fault` is not a disk fault.
    pub(super) fn revert_disk_fault(&mut self, fault_index: usize, fault: &Fault) -> bool {
        if matches!(fault, Fault::FailedSync { .. } | Fault::DiskFull { .. } | Fault::DiskError { .. }) {
            // The restart below clears the node's disk error, so this is the last chance to observe the
            // fault.
            self.check_fault_effects();
            self.fault_tracker.expected_effects_by_fault.remove(&fault_index);
        }
        match fault {
            Fault::FailedSync { node } => {
                // The OS discards data that it failed to sync, which has the same effect as a power loss.
                self.simulate_power_loss(*node, true);
                self.start_node(*node);
            }
            Fault::DiskFull { node } => {
                let Some(machine) = self.machine_mut(*node) else { return true };
                machine.disk.set_capacity_bytes(None);
                self.kill_process(*node);
                self.start_node(*node);
            }
            Fault::DiskError { node } => {
                let Some(machine) = self.machine_mut(*node) else { return true };
                machine.disk.set_failing(false);
                self.kill_process(*node);
                self.start_node(*node);
            }
            Fault::SlowDisk { node, .. } => {
                if let Some(machine) = self.machine_mut(*node) {
                    machine.disk_latency.set_extra_latency_ms(0);
                }
            }
            Fault::BitFlip { .. } => {}
            _ => return false,
        }
        true
    }

    /// Cuts a node's power, flips one random bit of a stored record, and restarts the node.
    fn inject_bit_flip(&mut self, fault_index: usize, node: NodeId) {
        self.simulate_power_loss(node, false);
        let Some(disk) = self.machine_mut(node).map(|machine| machine.disk.clone()) else { return };
        let keys = disk.keys(Tree::Records);
        if !keys.is_empty() {
            let index = self.rng.random_range(0..keys.len());
            let bit = self.rng.random_range(0..1 << 16);
            if keys.get(index).is_some_and(|key| disk.flip_bit(Tree::Records, key, bit)) {
                self.record_event(RunEvent::DiskDataLost { node, loss: DiskLoss::OneRecord });
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(fault_index, ExpectedEffect::CorruptionDetected(node));
            }
        }
        self.start_node(node);
    }
}

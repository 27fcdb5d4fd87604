//! Membership faults: nodes join, leave, or return with a wiped, cloned or restored disk.

use sojourn_node::membership::{MembershipChange, NodeState as Member, desired_voters};
use sojourn_node::session::ReplicaId;
use sojourn_node::store::SimDisk;

use super::{DiskBackup, ExpectedEffect, SimulatedWorld};
use crate::core_level::node::SimMachine;
use crate::internal::plan::{Fault, NodeId};
use crate::internal::record::{DiskLoss, NodeState, RunEvent};

/// How long the simulated operator waits before proposing a membership change again.
pub(super) const OPERATOR_RETRY_INTERVAL_US: u64 = 12_000_000;

/// How often the simulated operator checks whether a membership change has completed.
pub(super) const MEMBERSHIP_CHANGE_POLL_INTERVAL_US: u64 = 300_000;

impl SimulatedWorld {
    pub(super) fn inject_cluster_fault(&mut self, fault_index: usize, fault: &Fault) {
        match fault {
            Fault::RegionLost { region } => {
                let nodes: Vec<NodeId> = self
                    .machines
                    .iter()
                    .filter(|machine| {
                        machine.region_index == usize::from(*region) && !machine.is_decommissioned
                    })
                    .map(|machine| machine.id)
                    .collect();
                for node in &nodes {
                    self.wipe_node(*node);
                    if let Some(machine) = self.machine_mut(*node) {
                        machine.is_decommissioned = true;
                    }
                }
                self.fault_tracker.lost_nodes_by_fault.insert(fault_index, nodes);
                self.record_fault_had_effect(fault_index);
            }
            Fault::AddNode { region } => {
                let node = self.add_machine(usize::from(*region), 0);
                self.start_node(node);
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(fault_index, ExpectedEffect::NodeReady(node));
            }
            Fault::RemoveNode { node } => {
                self.remove_node(*node);
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(fault_index, ExpectedEffect::NodeFenced(*node));
            }
            Fault::DrainNode { node } | Fault::RetireNode { node } => {
                self.drain_node(fault_index, *node, matches!(fault, Fault::RetireNode { .. }));
            }
            Fault::ReplaceNode { node } => {
                self.wipe_node(*node);
                self.remove_node(*node);
                self.record_fault_had_effect(fault_index);
            }
            Fault::RemovedNodeReturns { node } => {
                self.remove_node(*node);
                self.simulate_power_loss(*node, false);
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(fault_index, ExpectedEffect::NodeFenced(*node));
            }
            Fault::WipedNode { node } => {
                self.wipe_node(*node);
                if let Some(machine) = self.machine_mut(*node) {
                    machine.should_cluster_reject_node = true;
                }
                self.start_node(*node);
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(fault_index, ExpectedEffect::NodeFenced(*node));
            }
            Fault::ClonedDisk { node } => self.start_cloned_node(fault_index, *node),
            Fault::BackupRestored { node } => {
                let Some(machine) = self.machine_mut(*node) else { return };
                let backup = DiskBackup {
                    node: *node,
                    disk: machine.disk.copy(),
                    cluster_state: machine.cluster_state.clone(),
                };
                self.fault_tracker.disk_backups_by_fault.insert(fault_index, backup);
            }
            Fault::Poison { node } => {
                self.fault_tracker.log_entry_corruption_faults.begin_fault(fault_index, *node)
            }
            Fault::Overload { region } => self.inject_overload(fault_index, usize::from(*region)),
            _ => {}
        }
    }

    pub(super) fn revert_cluster_fault(&mut self, restore_fault_index: usize, fault: &Fault) {
        match fault {
            Fault::RegionLost { region } => {
                for node in
                    self.fault_tracker.lost_nodes_by_fault.remove(&restore_fault_index).unwrap_or_default()
                {
                    self.keep_proposing_node_removal(node);
                    let replacement = self.add_machine(usize::from(*region), 0);
                    self.start_node(replacement);
                }
            }
            Fault::DrainNode { .. } | Fault::RetireNode { .. } => {
                if let Some(replica) =
                    self.fault_tracker.drained_replicas_by_fault.remove(&restore_fault_index)
                {
                    self.reactivate_replica(replica);
                }
            }
            Fault::ReplaceNode { node } => self.rejoin_after_removal(*node),
            Fault::RemovedNodeReturns { node } => self.start_node(*node),
            Fault::WipedNode { node } => {
                if let Some(machine) = self.machine_mut(*node)
                    && machine.should_cluster_reject_node
                {
                    machine.should_cluster_reject_node = false;
                    self.remove_node(*node);
                    self.rejoin_after_removal(*node);
                }
            }
            Fault::ClonedDisk { .. } => {
                if let Some(clone) = self.fault_tracker.cloned_nodes_by_fault.remove(&restore_fault_index) {
                    self.simulate_power_loss(clone, false);
                    if let Some(machine) = self.machine_mut(clone) {
                        machine.is_decommissioned = true;
                    }
                }
            }
            Fault::BackupRestored { node } => {
                let Some(DiskBackup { disk, cluster_state, .. }) =
                    self.fault_tracker.disk_backups_by_fault.remove(&restore_fault_index)
                else {
                    return;
                };
                self.simulate_power_loss(*node, false);
                let Some(machine) = self.machine_mut(*node) else { return };
                machine.disk = disk;
                machine.cluster_state = cluster_state;
                let loss = DiskLoss::WritesSinceBackup { restore_fault_index };
                self.record_event(RunEvent::DiskDataLost { node: *node, loss });
                self.start_node(*node);
                self.fault_tracker
                    .expected_effects_by_fault
                    .insert(restore_fault_index, ExpectedEffect::NodeReady(*node));
            }
            Fault::Poison { .. } => {
                self.fault_tracker.log_entry_corruption_faults.end_fault(restore_fault_index)
            }
            _ => {}
        }
    }

    /// Cuts a node's power and wipes its disk. Also discards the backups of that disk, because the node will
    /// rejoin as a new replica.
    fn wipe_node(&mut self, node: NodeId) {
        self.simulate_power_loss(node, false);
        self.fault_tracker.disk_backups_by_fault.retain(|_, backup| backup.node != node);
        let Some(machine) = self.machine_mut(node) else { return };
        machine.disk = SimDisk::new();
        machine.cluster_state = None;
        self.record_event(RunEvent::DiskDataLost { node, loss: DiskLoss::WholeDisk });
    }

    /// Returns a node's replica ID in the committed membership, or `None` if the node is not a member.
    pub(super) fn replica_id_of_node(&self, node: NodeId) -> Option<ReplicaId> {
        let state = self.raft.committed_state();
        let mut members = state.nodes.values().filter(|member| member.state != Member::Removed);
        members
            .find(|member| self.raft.node_of_replica(member.replica) == Some(node))
            .map(|member| member.replica)
    }

    /// Removes a node from the membership as an operator would, and retries until the removal is committed.
    fn remove_node(&mut self, node: NodeId) {
        let Some(replica) = self.replica_id_of_node(node) else { return };
        self.remove_replica(replica);
    }

    pub(super) fn remove_replica(&mut self, replica: ReplicaId) {
        if self.raft.was_removed(replica) {
            return;
        }
        self.propose_removal(replica);
        self.schedule_after_us(OPERATOR_RETRY_INTERVAL_US, move |world| world.remove_replica(replica));
    }

    fn propose_removal(&mut self, replica: ReplicaId) {
        drop(
            self.propose_membership_change(
                None,
                MembershipChange::SetState { replica, state: Member::Removed },
            ),
        );
    }

    /// Periodically proposes the removal of a destroyed node, for the rest of the run. One removal is not
    /// enough, because a join proposal that was in flight can still make the node a member.
    fn keep_proposing_node_removal(&mut self, node: NodeId) {
        if let Some(replica) = self.replica_id_of_node(node) {
            self.propose_removal(replica);
        }
        self.schedule_after_us(OPERATOR_RETRY_INTERVAL_US, move |world| {
            world.keep_proposing_node_removal(node)
        });
    }

    /// Waits until a wiped node's old replica ID has been removed from the cluster, and then starts the node
    /// so that it joins as a new member.
    fn rejoin_after_removal(&mut self, node: NodeId) {
        if self.replica_id_of_node(node).is_some() {
            self.schedule_after_us(MEMBERSHIP_CHANGE_POLL_INTERVAL_US, move |world| {
                world.rejoin_after_removal(node)
            });
        } else {
            self.start_node(node);
        }
    }

    fn start_cloned_node(&mut self, fault_index: usize, node: NodeId) {
        let Some(machine) = self.machine_mut(node) else { return };
        let disk = machine.disk.copy();
        let cluster_state = machine.cluster_state.clone();
        let region = machine.region_index;
        let clone = self.add_machine(region, 0);
        let Some(machine) = self.machine_mut(clone) else { return };
        machine.disk = disk;
        machine.cluster_state = cluster_state;
        machine.should_cluster_reject_node = true;
        self.fault_tracker.cloned_nodes_by_fault.insert(fault_index, clone);
        self.start_node(clone);
        self.fault_tracker.expected_effects_by_fault.insert(fault_index, ExpectedEffect::NodeFenced(clone));
    }

    /// Records an invariant violation: `accepted_by` accepted a replication link from `node`, although the
    /// cluster must reject `node`.
    pub(in crate::core_level) fn record_fencing_failure(&mut self, node: NodeId, accepted_by: NodeId) {
        self.add_to_trace_hash(&("let in", node, accepted_by));
        self.record_event(RunEvent::IllegitimateNodeAccepted { node });
    }

    /// Returns the nodes that should have been fenced off, but were not. These are removed nodes that are
    /// still running, and nodes with a wiped or cloned disk that are serving requests.
    pub(in crate::core_level) fn find_nodes_violating_fencing(&self) -> Vec<NodeId> {
        let is_removed = |machine: &SimMachine| {
            machine
                .running_process
                .as_ref()
                .is_some_and(|running| self.raft.was_removed(running.context.replica_identity.replica))
        };
        let is_unfenced = |machine: &&SimMachine| {
            is_removed(machine) || machine.should_cluster_reject_node && machine.state == NodeState::Up
        };
        self.machines.iter().filter(is_unfenced).map(|machine| machine.id).collect()
    }

    /// Returns whether a majority of the Raft voters would survive the loss of `region`. Without that
    /// majority, the lost nodes could never be removed or replaced.
    pub(super) fn would_quorum_survive_region_loss(&self, region: usize) -> bool {
        let voters = desired_voters(&self.raft.committed_state().nodes, 5);
        let machines = voters.iter().filter_map(|voter| self.raft.node_of_replica(*voter));
        let lost = machines.filter(|node| {
            self.machines.get(usize::from(node.0)).is_none_or(|machine| machine.region_index == region)
        });
        2 * lost.count() < voters.len()
    }
}

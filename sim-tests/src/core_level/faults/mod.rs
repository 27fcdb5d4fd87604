//! Starts and ends the plan's faults, and tracks whether each fault had an effect.

mod cluster;
mod disk;
mod drain;
mod effects;
mod network;
mod overload;
mod poison;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sojourn_node::membership::ClusterState;
use sojourn_node::session::ReplicaId;
use sojourn_node::store::SimDisk;

use self::effects::ExpectedEffect;
use self::poison::LogEntryCorruptionTracker;
pub(super) use self::poison::{FORGED_ENTRY_MARKER_ATTRIBUTE, contains_forged_entry_marker};
use super::SimulatedWorld;
use crate::internal::plan::{Fault, NodeId, Plan, PlannedFault};
use crate::internal::record::{NodeState, RunEvent};

/// The state of the plan's faults. Each fault is identified by its index in the plan.
pub(super) struct FaultTracker {
    planned_faults: Vec<PlannedFault>,
    /// The indexes of the faults that have started and not yet ended.
    active_fault_indexes: BTreeSet<usize>,
    started_fault_indexes: BTreeSet<usize>,
    /// The indexes of the faults that have had an effect on a node or a message.
    faults_with_observed_effect: BTreeSet<usize>,
    /// The effect that each injected fault is expected to have on a node, by fault index. An entry is removed
    /// once its effect is observed.
    expected_effects_by_fault: BTreeMap<usize, ExpectedEffect>,
    disk_backups_by_fault: BTreeMap<usize, DiskBackup>,
    /// The nodes that each `RegionLost` fault destroyed.
    lost_nodes_by_fault: BTreeMap<usize, Vec<NodeId>>,
    cloned_nodes_by_fault: BTreeMap<usize, NodeId>,
    /// The replica that each drain fault is draining. When the fault ends, the replica is reactivated unless
    /// it was removed.
    drained_replicas_by_fault: BTreeMap<usize, ReplicaId>,
    log_entry_corruption_faults: LogEntryCorruptionTracker,
}

/// A copy of a node's disk and cluster state. A `BackupRestored` fault takes the copy when it starts, and
/// restores the copy when it ends.
struct DiskBackup {
    node: NodeId,
    disk: SimDisk,
    cluster_state: Option<Arc<ClusterState>>,
}

impl FaultTracker {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            planned_faults: plan.faults.clone(),
            active_fault_indexes: BTreeSet::new(),
            started_fault_indexes: BTreeSet::new(),
            faults_with_observed_effect: BTreeSet::new(),
            expected_effects_by_fault: BTreeMap::new(),
            disk_backups_by_fault: BTreeMap::new(),
            lost_nodes_by_fault: BTreeMap::new(),
            cloned_nodes_by_fault: BTreeMap::new(),
            drained_replicas_by_fault: BTreeMap::new(),
            log_entry_corruption_faults: LogEntryCorruptionTracker::default(),
        }
    }

    fn planned_fault(&self, fault_index: usize) -> Option<Fault> {
        self.planned_faults.get(fault_index).map(|planned| planned.fault.clone())
    }
}

impl SimulatedWorld {
    /// Schedules the start and the end of every planned fault. The planned times are relative to this call.
    pub(super) fn schedule_faults(&mut self) {
        for (fault_index, planned) in self.fault_tracker.planned_faults.clone().into_iter().enumerate() {
            let at_us = planned.start_at_ms * 1_000;
            let duration_us = planned.lasts_ms * 1_000;
            self.schedule_after_us(at_us, move |world| {
                world.begin_fault(fault_index);
                world.schedule_after_us(duration_us, move |world| world.end_fault(fault_index));
            });
        }
    }

    fn begin_fault(&mut self, fault_index: usize) {
        let Some(fault) = self.fault_tracker.planned_fault(fault_index) else { return };
        if !self.can_inject_fault(&fault) {
            return;
        }
        let class = fault.class();
        self.fault_tracker.active_fault_indexes.insert(fault_index);
        self.fault_tracker.started_fault_indexes.insert(fault_index);
        self.record_event(RunEvent::FaultStarted { fault_index, class });
        self.inject_fault(fault_index, fault);
    }

    /// Ends a fault if it is active.
    pub(super) fn end_fault(&mut self, fault_index: usize) {
        let Some(fault) = self
            .fault_tracker
            .planned_fault(fault_index)
            .filter(|_| self.fault_tracker.active_fault_indexes.contains(&fault_index))
        else {
            return;
        };
        // Check for effects first, because reverting the fault can erase the evidence.
        self.check_fault_effects();
        self.fault_tracker.active_fault_indexes.remove(&fault_index);
        let class = fault.class();
        self.revert_fault(fault_index, fault);
        self.record_event(RunEvent::FaultEnded { fault_index, class });
    }

    /// Ends all active faults.
    pub(super) fn end_all_faults(&mut self) {
        for fault_index in self.fault_tracker.active_fault_indexes.clone() {
            self.end_fault(fault_index);
        }
    }

    /// Records that a fault had an effect. Only the first call for each fault is recorded.
    pub(super) fn record_fault_had_effect(&mut self, fault_index: usize) {
        let Some(fault) = self.fault_tracker.planned_fault(fault_index) else { return };
        if self.fault_tracker.started_fault_indexes.contains(&fault_index)
            && self.fault_tracker.faults_with_observed_effect.insert(fault_index)
        {
            self.fault_tracker.expected_effects_by_fault.remove(&fault_index);
            self.record_event(RunEvent::FaultTookEffect { fault_index, class: fault.class() });
        }
    }

    /// Returns whether `fault` can be injected in the cluster's current state. For example, the node that it
    /// targets must be running.
    fn can_inject_fault(&mut self, fault: &Fault) -> bool {
        match fault {
            Fault::RegionLost { region } => self.would_quorum_survive_region_loss(usize::from(*region)),
            Fault::RegionPowerLoss { region } => {
                !self.running_nodes_in_region(usize::from(*region)).is_empty()
            }
            Fault::DrainNode { node } | Fault::RetireNode { node } => self.can_drain_node(*node),
            _ => fault.target_node().is_none_or(|node| {
                self.machine_mut(node)
                    .is_some_and(|machine| machine.is_running_and_unpaused() && !machine.is_decommissioned)
            }),
        }
    }

    /// Returns the nodes of `region` that are running and not paused.
    fn running_nodes_in_region(&self, region: usize) -> Vec<NodeId> {
        let up = self
            .machines
            .iter()
            .filter(|machine| machine.region_index == region && machine.is_running_and_unpaused());
        up.map(|machine| machine.id).collect()
    }

    fn inject_fault(&mut self, fault_index: usize, fault: Fault) {
        match fault {
            Fault::PowerLoss { node, torn } => self.inject_power_loss(fault_index, vec![node], torn),
            Fault::LongOutage { node } => {
                self.inject_power_loss(fault_index, vec![node], false);
                self.overflow_replication_logs(fault_index);
            }
            Fault::RegionPowerLoss { region } => {
                let nodes = self.running_nodes_in_region(usize::from(region));
                self.inject_power_loss(fault_index, nodes, false);
            }
            Fault::ZoneLoss { node } => {
                let mut nodes = self.plan.shape.nodes_in_same_zone(node);
                nodes.retain(|node| {
                    self.machine_mut(*node).is_some_and(|machine| machine.is_running_and_unpaused())
                });
                self.inject_power_loss(fault_index, nodes, false);
            }
            Fault::Pause { node } => self.pause_node(node),
            Fault::ClockDrift { node, ppm } => {
                self.inject_clock_fault(fault_index, node, |clock| clock.set_drift_ppm(ppm))
            }
            Fault::ClockStep { node, by_ms } => {
                self.inject_clock_fault(fault_index, node, |clock| clock.shift_wall_clock(by_ms))
            }
            Fault::BootClockBack { node, by_ms } => {
                self.simulate_power_loss(node, false);
                let by_ms = i64::try_from(by_ms).unwrap_or(i64::MAX);
                self.inject_clock_fault(fault_index, node, |clock| clock.shift_wall_clock(-by_ms));
                self.start_node(node);
            }
            Fault::RollingRestart => self.schedule_rolling_restart(fault_index),
            fault => {
                if !self.inject_network_fault(fault_index, &fault)
                    && !self.inject_disk_fault(fault_index, &fault)
                {
                    self.inject_cluster_fault(fault_index, &fault);
                }
            }
        }
    }

    fn revert_fault(&mut self, fault_index: usize, fault: Fault) {
        match fault {
            Fault::PowerLoss { node, .. } | Fault::LongOutage { node } => self.start_node(node),
            Fault::RegionPowerLoss { region } => {
                let region_machines =
                    self.machines.iter().filter(|machine| machine.region_index == usize::from(region));
                let down: Vec<NodeId> = region_machines.map(|machine| machine.id).collect();
                for node in down {
                    self.start_node_if_down(node);
                }
            }
            Fault::ZoneLoss { node } => {
                self.plan
                    .shape
                    .nodes_in_same_zone(node)
                    .into_iter()
                    .for_each(|node| self.start_node_if_down(node));
            }
            Fault::Pause { node } => {
                if self.machine_mut(node).is_some_and(|machine| !machine.actions_awaiting_resume.is_empty()) {
                    self.record_fault_had_effect(fault_index);
                }
                self.resume_node(node);
            }
            Fault::ClockDrift { node, .. } => self.revert_clock_fault(node, |clock| clock.set_drift_ppm(0)),
            Fault::ClockStep { node, by_ms } => {
                self.revert_clock_fault(node, |clock| clock.shift_wall_clock(-by_ms))
            }
            Fault::BootClockBack { node, by_ms } => {
                let by_ms = i64::try_from(by_ms).unwrap_or(i64::MAX);
                self.revert_clock_fault(node, |clock| clock.shift_wall_clock(by_ms));
            }
            fault => {
                if !self.revert_network_fault(fault_index, &fault)
                    && !self.revert_disk_fault(fault_index, &fault)
                {
                    self.revert_cluster_fault(fault_index, &fault);
                }
            }
        }
    }

    fn inject_power_loss(&mut self, fault_index: usize, nodes: Vec<NodeId>, torn: bool) {
        for node in nodes {
            self.simulate_power_loss(node, torn);
        }
        self.record_fault_had_effect(fault_index);
    }

    fn start_node_if_down(&mut self, node: NodeId) {
        if self.machine_mut(node).is_some_and(|machine| machine.state == NodeState::Down) {
            self.start_node(node);
        }
    }

    fn inject_clock_fault(
        &mut self,
        fault_index: usize,
        node: NodeId,
        adjust: impl FnOnce(&super::clock::NodeClock),
    ) {
        let Some(machine) = self.machine_mut(node) else { return };
        adjust(&machine.clock);
        machine.clock.set_fault_active(true);
        self.fault_tracker
            .expected_effects_by_fault
            .insert(fault_index, ExpectedEffect::FaultyClockRead(node));
    }

    fn revert_clock_fault(&mut self, node: NodeId, adjust: impl FnOnce(&super::clock::NodeClock)) {
        let Some(machine) = self.machine_mut(node) else { return };
        adjust(&machine.clock);
        machine.clock.set_fault_active(false);
    }

    fn schedule_rolling_restart(&mut self, fault_index: usize) {
        let duration_ms =
            self.fault_tracker.planned_faults.get(fault_index).map_or(0, |planned| planned.lasts_ms);
        let nodes: Vec<NodeId> = self.machines.iter().map(|machine| machine.id).collect();
        let step_us = duration_ms * 1_000 / (nodes.len() as u64 + 1);
        for (position, node) in (0..).zip(nodes) {
            self.schedule_after_us(step_us * position, move |world| {
                if world.machine_mut(node).is_some_and(|machine| machine.is_running_and_unpaused()) {
                    world.record_fault_had_effect(fault_index);
                    world.restart_node_gracefully(node);
                }
            });
        }
    }
}

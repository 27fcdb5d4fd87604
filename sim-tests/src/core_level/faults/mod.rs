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
use self::poison::Poisoner;
pub(super) use self::poison::{POISON_ATTRIBUTE, is_poisoned};
use super::world::World;
use crate::plan::{Fault, NodeId, Plan, PlannedFault};
use crate::record::{NodeState, RunEvent};

/// The state of the plan's faults. Each fault is identified by its index in the plan.
pub(super) struct FaultTracker {
    planned: Vec<PlannedFault>,
    /// The indexes of the faults that have started and not yet ended.
    active: BTreeSet<usize>,
    started: BTreeSet<usize>,
    /// The indexes of the faults that have had an effect on a node or a message.
    observed: BTreeSet<usize>,
    /// For each fault that has had no effect yet, the condition that would show an effect. The key is the
    /// fault's index.
    pending_effects: BTreeMap<usize, ExpectedEffect>,
    backups: BTreeMap<usize, DiskBackup>,
    /// The nodes that each `RegionLost` fault destroyed.
    lost_nodes: BTreeMap<usize, Vec<NodeId>>,
    cloned_nodes: BTreeMap<usize, NodeId>,
    /// The replica that each drain fault is draining. When the fault ends, the replica is reactivated unless
    /// it was removed.
    drained_replicas: BTreeMap<usize, ReplicaId>,
    poisoner: Poisoner,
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
            planned: plan.faults.clone(),
            active: BTreeSet::new(),
            started: BTreeSet::new(),
            observed: BTreeSet::new(),
            pending_effects: BTreeMap::new(),
            backups: BTreeMap::new(),
            lost_nodes: BTreeMap::new(),
            cloned_nodes: BTreeMap::new(),
            drained_replicas: BTreeMap::new(),
            poisoner: Poisoner::default(),
        }
    }

    fn planned_fault(&self, fault_index: usize) -> Option<Fault> {
        self.planned.get(fault_index).map(|planned| planned.fault.clone())
    }
}

impl World {
    /// Schedules the start and the end of every fault in the plan. The plan's times count from the moment of
    /// this call.
    pub(super) fn schedule_faults(&mut self) {
        for (fault_index, planned) in self.faults.planned.clone().into_iter().enumerate() {
            let at_us = planned.at_ms * 1_000;
            let duration_us = planned.lasts_ms * 1_000;
            self.schedule_after_us(at_us, move |world| {
                world.begin_fault(fault_index);
                world.schedule_after_us(duration_us, move |world| world.end_fault(fault_index));
            });
        }
    }

    fn begin_fault(&mut self, fault_index: usize) {
        let Some(fault) = self.faults.planned_fault(fault_index) else { return };
        if !self.can_inject(&fault) {
            return;
        }
        let class = fault.class();
        self.faults.active.insert(fault_index);
        self.faults.started.insert(fault_index);
        self.record(RunEvent::FaultStarted { fault: fault_index, class });
        self.inject_fault(fault_index, fault);
    }

    /// Ends a fault if it is active.
    pub(super) fn end_fault(&mut self, fault_index: usize) {
        let Some(fault) =
            self.faults.planned_fault(fault_index).filter(|_| self.faults.active.contains(&fault_index))
        else {
            return;
        };
        // Check for effects first, because reverting the fault can erase the evidence.
        self.check_fault_effects();
        self.faults.active.remove(&fault_index);
        let class = fault.class();
        self.revert_fault(fault_index, fault);
        self.record(RunEvent::FaultEnded { fault: fault_index, class });
    }

    /// Ends all active faults.
    pub(super) fn end_all_faults(&mut self) {
        for fault_index in self.faults.active.clone() {
            self.end_fault(fault_index);
        }
    }

    /// Records that a fault had an effect. Only the first call for each fault is recorded.
    pub(super) fn mark_fault_observed(&mut self, fault_index: usize) {
        let Some(fault) = self.faults.planned_fault(fault_index) else { return };
        if self.faults.started.contains(&fault_index) && self.faults.observed.insert(fault_index) {
            self.faults.pending_effects.remove(&fault_index);
            self.record(RunEvent::FaultObserved { fault: fault_index, class: fault.class() });
        }
    }

    /// Returns whether `fault` can be injected in the cluster's current state. For example, the node that it
    /// targets must be running.
    fn can_inject(&mut self, fault: &Fault) -> bool {
        match fault {
            Fault::RegionLost { region } => self.can_lose_region(usize::from(*region)),
            Fault::RegionPowerLoss { region } => {
                !self.running_nodes_in_region(usize::from(*region)).is_empty()
            }
            Fault::DrainNode { node } | Fault::RetireNode { node } => self.can_drain(*node),
            _ => fault.node().is_none_or(|node| {
                self.machine(node).is_some_and(|machine| machine.is_up() && !machine.is_retired)
            }),
        }
    }

    /// Returns the nodes of `region` that are running and not paused.
    fn running_nodes_in_region(&self, region: usize) -> Vec<NodeId> {
        let up = self.nodes.iter().filter(|machine| machine.region == region && machine.is_up());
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
                nodes.retain(|node| self.machine(*node).is_some_and(|machine| machine.is_up()));
                self.inject_power_loss(fault_index, nodes, false);
            }
            Fault::Pause { node } => self.pause(node),
            Fault::ClockDrift { node, ppm } => {
                self.inject_clock_fault(fault_index, node, |clock| clock.set_drift_ppm(ppm))
            }
            Fault::ClockStep { node, by_ms } => {
                self.inject_clock_fault(fault_index, node, |clock| clock.step(by_ms))
            }
            Fault::BootClockBack { node, by_ms } => {
                self.cut_power(node, false);
                let by_ms = i64::try_from(by_ms).unwrap_or(i64::MAX);
                self.inject_clock_fault(fault_index, node, |clock| clock.step(-by_ms));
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
                    self.nodes.iter().filter(|machine| machine.region == usize::from(region));
                let down: Vec<NodeId> = region_machines.map(|machine| machine.id).collect();
                for node in down {
                    self.start_if_down(node);
                }
            }
            Fault::ZoneLoss { node } => {
                self.plan
                    .shape
                    .nodes_in_same_zone(node)
                    .into_iter()
                    .for_each(|node| self.start_if_down(node));
            }
            Fault::Pause { node } => {
                if self.machine(node).is_some_and(|machine| !machine.deferred_actions.is_empty()) {
                    self.mark_fault_observed(fault_index);
                }
                self.resume(node);
            }
            Fault::ClockDrift { node, .. } => self.revert_clock_fault(node, |clock| clock.set_drift_ppm(0)),
            Fault::ClockStep { node, by_ms } => self.revert_clock_fault(node, |clock| clock.step(-by_ms)),
            Fault::BootClockBack { node, by_ms } => {
                let by_ms = i64::try_from(by_ms).unwrap_or(i64::MAX);
                self.revert_clock_fault(node, |clock| clock.step(by_ms));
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
            self.cut_power(node, torn);
        }
        self.mark_fault_observed(fault_index);
    }

    fn start_if_down(&mut self, node: NodeId) {
        if self.machine(node).is_some_and(|machine| machine.state == NodeState::Down) {
            self.start_node(node);
        }
    }

    fn inject_clock_fault(
        &mut self,
        fault_index: usize,
        node: NodeId,
        adjust: impl FnOnce(&super::clock::NodeClock),
    ) {
        let Some(machine) = self.machine(node) else { return };
        adjust(&machine.clock);
        machine.clock.set_faulted(true);
        self.faults.pending_effects.insert(fault_index, ExpectedEffect::ClockRead(node));
    }

    fn revert_clock_fault(&mut self, node: NodeId, adjust: impl FnOnce(&super::clock::NodeClock)) {
        let Some(machine) = self.machine(node) else { return };
        adjust(&machine.clock);
        machine.clock.set_faulted(false);
    }

    fn schedule_rolling_restart(&mut self, fault_index: usize) {
        let duration_ms = self.faults.planned.get(fault_index).map_or(0, |planned| planned.lasts_ms);
        let nodes: Vec<NodeId> = self.nodes.iter().map(|machine| machine.id).collect();
        let step_us = duration_ms * 1_000 / (nodes.len() as u64 + 1);
        for (position, node) in (0..).zip(nodes) {
            self.schedule_after_us(step_us * position, move |world| {
                if world.machine(node).is_some_and(|machine| machine.is_up()) {
                    world.mark_fault_observed(fault_index);
                    world.restart(node);
                }
            });
        }
    }
}

//! Faults that affect a node's power, process or clock.

use std::sync::Arc;

use sojourn_node::store::Crash;

use super::super::node::{ProcessState, SimNode};
use super::super::world::SimulatedWorld;
use super::active_fault::{ActiveFault, FaultFromClosures, FaultProgress, MaybeActiveFault};
use super::network::links_between;
use crate::env::LinkEffect;
use crate::internal::plan::{Fault, NodeId};
use crate::internal::record::NodeState;
use crate::run_error::SimulationAborted;

/// How long a rolling restart waits for one node to stop and become ready again, before it continues with the
/// next node.
const NODE_RESTART_TIMEOUT_US: u64 = 30_000_000;

pub(super) fn inject_host_fault(
    world: &mut SimulatedWorld,
    fault_index: usize,
    fault: &Fault,
) -> MaybeActiveFault {
    match fault {
        Fault::PowerLoss { node, torn } => {
            let seed = world.plan.seed.wrapping_add(fault_index as u64);
            let crash = if *torn { Crash::Torn { seed } } else { Crash::Clean };
            let node = world.reserve_node_for_fault(*node)?;
            inject_power_loss(world, vec![node], crash)
        }
        Fault::LongOutage { node } => {
            let node = world.reserve_node_for_fault(*node)?;
            inject_power_loss(world, vec![node], Crash::Clean)
        }
        Fault::RegionPowerLoss { region } => {
            let region_nodes = world.nodes_in_region(usize::from(*region));
            let claimed: Vec<_> =
                region_nodes.iter().filter_map(|node| world.reserve_node_for_fault(node.id)).collect();
            if claimed.is_empty() { None } else { inject_power_loss(world, claimed, Crash::Clean) }
        }
        Fault::ZoneLoss { node } => {
            let zone = world.plan.shape.nodes_in_same_zone(*node);
            let claimed: Vec<_> =
                zone.into_iter().filter_map(|node| world.reserve_node_for_fault(node)).collect();
            if claimed.is_empty() { None } else { inject_power_loss(world, claimed, Crash::Clean) }
        }
        Fault::Pause { node } => inject_pause(world, fault_index, *node),
        Fault::ClockDrift { node, ppm } => {
            let node = world.node(*node)?;
            node.clock.set_drift_ppm(*ppm);
            let skewed_node = node.clone();
            Some(Box::new(FaultFromClosures {
                check_if_fault_took_effect: move |_: &SimulatedWorld| {
                    skewed_node.clock.was_read_since_skew_changed()
                        && skewed_node.clock.offset_ms() != skewed_node.planned_clock_offset_ms
                },
                revert_fn: move |_: &mut SimulatedWorld| {
                    node.clock.set_offset_ms(node.planned_clock_offset_ms)
                },
            }))
        }
        Fault::ClockStep { node, by_ms } => inject_clock_step(world, *node, *by_ms),
        Fault::BootClockBack { node, by_ms } => {
            let node = world.reserve_node_for_fault(*node)?;
            world.cut_power(&node, Crash::Clean);
            node.clock.shift_wall_clock(i64::try_from(*by_ms).map_or(0, |by_ms| -by_ms));
            world.start_node(&node);
            let skewed_node = node.clone();
            Some(Box::new(FaultFromClosures {
                check_if_fault_took_effect: move |_: &SimulatedWorld| {
                    skewed_node.clock.was_read_since_skew_changed()
                },
                revert_fn: move |world: &mut SimulatedWorld| {
                    node.clock.set_offset_ms(node.planned_clock_offset_ms);
                    world.nodes_in_use_by_active_faults.remove(&node.id);
                },
            }))
        }
        Fault::RollingRestart => Some(Box::new(RollingRestartFault {
            remaining_nodes: world.member_nodes().iter().map(|node| node.id).collect(),
            node_being_restarted: None,
            restarted_node_count: 0,
        })),
        _ => None,
    }
}

fn inject_clock_step(world: &SimulatedWorld, node: NodeId, by_ms: i64) -> MaybeActiveFault {
    let node = world.node(node)?;
    node.clock.shift_wall_clock(by_ms);
    let skewed_node = node.clone();
    Some(Box::new(FaultFromClosures {
        check_if_fault_took_effect: move |_: &SimulatedWorld| skewed_node.clock.was_read_since_skew_changed(),
        revert_fn: move |_: &mut SimulatedWorld| node.clock.set_offset_ms(node.planned_clock_offset_ms),
    }))
}

/// Cuts the power of `nodes`, and restarts them when the fault ends. The caller must have reserved the nodes
/// with `reserve_node_for_fault`.
pub(super) fn inject_power_loss(
    world: &mut SimulatedWorld,
    nodes: Vec<Arc<SimNode>>,
    crash: Crash,
) -> MaybeActiveFault {
    nodes.iter().for_each(|node| world.cut_power(node, crash));
    Some(Box::new(FaultFromClosures {
        check_if_fault_took_effect: |_: &SimulatedWorld| true,
        revert_fn: move |world: &mut SimulatedWorld| {
            for node in &nodes {
                world.start_node(node);
                world.nodes_in_use_by_active_faults.remove(&node.id);
            }
        },
    }))
}

fn inject_pause(world: &mut SimulatedWorld, fault_index: usize, node: NodeId) -> MaybeActiveFault {
    let node = world.reserve_node_for_fault(node)?;
    let others: Vec<_> = world.all_hosts().into_iter().filter(|host| *host != node.host).collect();
    world.fault_layer.add_link_effect(
        fault_index,
        &links_between(&[node.host], &others),
        LinkEffect::HoldUntilFaultEnds,
    );
    node.freezer.set_frozen(true);
    node.set_state(NodeState::Paused);
    let frozen = node.clone();
    Some(Box::new(FaultFromClosures {
        check_if_fault_took_effect: move |_: &SimulatedWorld| frozen.freezer.did_any_task_wait_on_freeze(),
        revert_fn: move |world: &mut SimulatedWorld| {
            node.freezer.set_frozen(false);
            node.set_state(NodeState::Unready);
            world.nodes_in_use_by_active_faults.remove(&node.id);
        },
    }))
}

/// Restarts all members gracefully, one at a time.
struct RollingRestartFault {
    remaining_nodes: Vec<NodeId>,
    /// The restart in progress: the node, its `start_count` before the restart, and the time of the shutdown
    /// request in microseconds.
    node_being_restarted: Option<(Arc<SimNode>, u32, u64)>,
    restarted_node_count: u32,
}

impl ActiveFault for RollingRestartFault {
    fn has_had_effect(&self, _: &SimulatedWorld) -> bool {
        self.restarted_node_count > 0
    }

    fn advance(&mut self, world: &mut SimulatedWorld, _: bool) -> Result<FaultProgress, SimulationAborted> {
        let Some((node, start_count, since_us)) = self.node_being_restarted.take() else {
            if self.remaining_nodes.is_empty() {
                return Ok(FaultProgress::Finished);
            }
            let next = self.remaining_nodes.remove(0);
            if let Some(node) =
                world.reserve_node_for_fault(next).filter(|node| node.state() != NodeState::Removed)
            {
                node.request_shutdown();
                self.node_being_restarted = Some((node.clone(), node.process_start_count(), world.now_us()));
            }
            return Ok(FaultProgress::Active);
        };
        let has_timed_out = world.now_us() > since_us + NODE_RESTART_TIMEOUT_US;
        if node.process_start_count() == start_count
            && (node.process_state() != ProcessState::Running || has_timed_out)
        {
            world.start_node(&node);
            self.restarted_node_count += 1;
        }
        let is_ready_again = node.process_start_count() > start_count && node.state() == NodeState::Up;
        if is_ready_again || has_timed_out {
            world.nodes_in_use_by_active_faults.remove(&node.id);
        } else {
            self.node_being_restarted = Some((node, start_count, since_us));
        }
        Ok(FaultProgress::Active)
    }
}

//! A node returns after it was switched off for longer than tombstones are normally kept.
//!
//! The months pass before the workload starts, so that its sessions do not all expire. Such a run starts with the
//! nodes' clocks in the past, and then skips to the usual date.

use sojourn_node::store::Crash;

use super::super::blackboard::AbsenceStage;
use super::super::world::SimulatedWorld;
use super::active_fault::{FaultFromClosures, MaybeActiveFault};
use super::weeks::{WEEKS_MS, has_weeks};
use crate::internal::plan::{Fault, NodeId};
use crate::internal::record::RunEvent;
use crate::run_error::SimulationAborted;

const ABSENCE_MS: u64 = 120 * 24 * 3_600_000;
/// Long enough for a region to fail over, and for a write to reach every running replica's disk.
const SETTLE_MS: u64 = 3_000;
/// Long enough for the nodes of a random plan to confirm their clocks, and then collect garbage.
const GARBAGE_COLLECTION_MS: u64 = 12_000;

/// Moves the nodes' clocks into the past if the plan skips time. Call this before the first step.
pub(in crate::full_level) fn backdate_clocks(world: &SimulatedWorld) {
    let absence_ms = if absent_nodes(world).is_empty() { 0 } else { ABSENCE_MS };
    let weeks_ms = if has_weeks(&world.plan) { WEEKS_MS } else { 0 };
    world.nodes().iter().for_each(|node| node.clock.backdate(absence_ms + weeks_ms));
}

/// Switches off the nodes that the plan has absent, deletes keys that they store, and skips to the present.
pub(in crate::full_level) fn pass_absence(world: &mut SimulatedWorld) -> Result<(), SimulationAborted> {
    let absent = absent_nodes(world);
    if absent.is_empty() {
        return Ok(());
    }
    world.shared_state.absence_stage.send_replace(AbsenceStage::CreateKeys);
    run_for(world, SETTLE_MS)?;
    for node in absent {
        if let Some(node) = world.reserve_node_for_fault(node) {
            world.cut_power(&node, Crash::Clean);
        }
    }
    run_for(world, SETTLE_MS)?;
    world.shared_state.absence_stage.send_replace(AbsenceStage::DeleteKeys);
    run_for(world, SETTLE_MS)?;
    world.nodes().iter().for_each(|node| node.clock.skip(ABSENCE_MS));
    world.recorder.record(RunEvent::TimeSkipped { by_ms: ABSENCE_MS });
    run_for(world, GARBAGE_COLLECTION_MS)
}

/// Returns the fault that switches `node` back on when it ends.
pub(super) fn inject_return(world: &SimulatedWorld, node: NodeId) -> MaybeActiveFault {
    let node = world.node(node).filter(|node| !node.is_running())?;
    Some(Box::new(FaultFromClosures {
        check_if_fault_took_effect: |_: &SimulatedWorld| true,
        revert_fn: move |world: &mut SimulatedWorld| {
            world.start_node(&node);
            world.nodes_in_use_by_active_faults.remove(&node.id);
        },
    }))
}

fn absent_nodes(world: &SimulatedWorld) -> Vec<NodeId> {
    let faults = world.plan.faults.iter().map(|planned| &planned.fault);
    faults.filter(|fault| matches!(fault, Fault::LongAbsence { .. })).filter_map(Fault::target_node).collect()
}

fn run_for(world: &mut SimulatedWorld, duration_ms: u64) -> Result<(), SimulationAborted> {
    let until_us = world.now_us() + duration_ms * 1_000;
    while world.now_us() < until_us {
        world.step()?;
    }
    Ok(())
}

//! G11: slow or stalled disks in a whole region make no node unready.
//!
//! No node crashes in such a run, so I3 and I28 excuse no lost write, and I17 requires service to return.

use super::Invariant;
use crate::internal::plan::{Fault, Plan, PlannedFault, SimulationDetailLevel};
use crate::internal::record::{NodeState, RunEvent};
use crate::oracle::Oracle;

#[derive(Default)]
pub(crate) struct RegionalStressInvariant {
    is_stressed: bool,
}

impl Invariant for RegionalStressInvariant {
    fn id(&self) -> &'static str {
        "G11"
    }

    fn check_event(&mut self, _: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::FaultStarted { .. } => self.is_stressed = has_only_regional_stress(oracle.plan()),
            RunEvent::FaultEnded { .. } => self.is_stressed = false,
            RunEvent::NodeStateChanged { node, state } if self.is_stressed && *state != NodeState::Up => {
                return Err(format!(
                    "{node} stopped serving, although all disks of a region were equally slow"
                ));
            }
            _ => {}
        }
        Ok(())
    }
}

fn has_only_regional_stress(plan: &Plan) -> bool {
    let hits_whole_region = |planned: &PlannedFault| {
        let Fault::SlowDisk { node, by_ms } = planned.fault else { return false };
        let Some((region, _)) = plan.shape.region_and_zone_of_node(node) else { return false };
        plan.shape.nodes_with_regions().filter(|(_, it)| *it == region).all(|(node, _)| {
            plan.faults.contains(&PlannedFault { fault: Fault::SlowDisk { node, by_ms }, ..*planned })
        })
    };
    // The core level has no in-sync sets.
    plan.level == SimulationDetailLevel::FullStack && plan.faults.iter().all(hits_whole_region)
}

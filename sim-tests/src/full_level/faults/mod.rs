//! Starts and ends the plan's faults, and records whether each fault had an effect.

mod absence;
mod active_fault;
mod address_change;
mod disk;
mod drain;
mod fencing;
mod inject;
mod key_rotation;
mod membership;
mod network;
mod power;
mod restore;
mod weeks;

use std::collections::VecDeque;

pub(super) use self::absence::{backdate_clocks, pass_absence};
use self::active_fault::{ActiveFault, FaultProgress};
pub(super) use self::weeks::{has_weeks, pass_weeks};
use super::world::SimulatedWorld;
use crate::internal::plan::{FaultClass, Plan, PlannedFault};
use crate::internal::record::RunEvent;
use crate::run_error::SimulationAborted;

const REMOVAL_RETRY_MS: u64 = 500;

/// Starts, advances and ends the plan's faults as simulated time passes.
pub(super) struct FaultScheduler {
    pending_faults: VecDeque<(usize, PlannedFault)>,
    running_faults: Vec<RunningFault>,
}

struct RunningFault {
    fault_index: usize,
    class: FaultClass,
    ends_at_us: u64,
    has_recorded_fault_effect: bool,
    /// Whether the fault's planned duration has elapsed. The fault may still need more simulation steps to
    /// clean up.
    has_duration_elapsed: bool,
    active_fault: Box<dyn ActiveFault>,
}

impl FaultScheduler {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut planned: Vec<_> = plan.faults.iter().cloned().enumerate().collect();
        planned.sort_by_key(|(fault_index, planned)| (planned.start_at_ms, *fault_index));
        Self { pending_faults: planned.into(), running_faults: Vec::new() }
    }

    /// Starts the faults whose start time has come, advances or ends the active faults, and records which of
    /// them have had an effect. Start times are relative to `chaos_start_us`.
    pub(super) fn advance_faults(
        &mut self,
        world: &mut SimulatedWorld,
        chaos_start_us: u64,
    ) -> Result<(), SimulationAborted> {
        let now_us = world.now_us();
        while let Some((_, next)) = self
            .pending_faults
            .front()
            .filter(|(_, next)| chaos_start_us + next.start_at_ms * 1_000 <= now_us)
        {
            let ends_at_us = chaos_start_us + (next.start_at_ms + next.lasts_ms) * 1_000;
            let Some((fault_index, planned)) = self.pending_faults.pop_front() else { break };
            if let Some(active_fault) = inject::inject_fault(world, fault_index, &planned.fault)? {
                let class = planned.fault.class();
                world.recorder.record(RunEvent::FaultStarted { fault_index, class });
                let has_recorded_fault_effect = false;
                let has_duration_elapsed = false;
                self.running_faults.push(RunningFault {
                    fault_index,
                    class,
                    ends_at_us,
                    has_recorded_fault_effect,
                    has_duration_elapsed,
                    active_fault,
                });
            } else if planned.fault.class() == FaultClass::RemoveNode
                && planned.start_at_ms + REMOVAL_RETRY_MS < world.plan.chaos_duration_ms
            {
                // Few plans have a removal, so it waits for a node that another fault is still using.
                let start_at_ms = planned.start_at_ms + REMOVAL_RETRY_MS;
                let retry = PlannedFault {
                    start_at_ms,
                    lasts_ms: planned.lasts_ms.saturating_sub(REMOVAL_RETRY_MS),
                    ..planned
                };
                let position =
                    self.pending_faults.partition_point(|(_, next)| next.start_at_ms <= start_at_ms);
                self.pending_faults.insert(position, (fault_index, retry));
            }
        }
        let observed_faults = world.fault_layer.take_faults_with_observed_effect();
        for running in &mut self.running_faults {
            if !running.has_recorded_fault_effect
                && (observed_faults.contains(&running.fault_index)
                    || running.active_fault.has_had_effect(world))
            {
                running.has_recorded_fault_effect = true;
                world.recorder.record(RunEvent::FaultTookEffect {
                    fault_index: running.fault_index,
                    class: running.class,
                });
            }
            running.has_duration_elapsed |= running.ends_at_us <= now_us;
        }
        let mut still_active = Vec::new();
        for mut running in std::mem::take(&mut self.running_faults) {
            if running.active_fault.advance(world, running.has_duration_elapsed)? == FaultProgress::Active {
                still_active.push(running);
                continue;
            }
            // Some faults, such as a restore, take effect only in their final step.
            if !running.has_recorded_fault_effect && running.active_fault.has_had_effect(world) {
                world.recorder.record(RunEvent::FaultTookEffect {
                    fault_index: running.fault_index,
                    class: running.class,
                });
            }
            world.fault_layer.clear_fault(running.fault_index);
            world
                .recorder
                .record(RunEvent::FaultEnded { fault_index: running.fault_index, class: running.class });
        }
        self.running_faults = still_active;
        world.restart_failed_nodes();
        Ok(())
    }

    /// Moves the end time of all active faults to now, and cancels the faults that have not started. The
    /// active faults clean up in later simulation steps.
    pub(super) fn end_all_faults(&mut self, world: &SimulatedWorld) {
        self.pending_faults.clear();
        self.running_faults.iter_mut().for_each(|running| running.ends_at_us = world.now_us());
    }

    /// Returns whether all started faults have ended.
    pub(super) fn have_all_faults_ended(&self) -> bool {
        self.running_faults.is_empty()
    }
}

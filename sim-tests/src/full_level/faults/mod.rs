//! Starts and ends the plan's faults, and records whether each fault had an effect.

mod acting;
mod disk;
mod drain;
mod fencing;
mod membership;
mod moving;
mod network;
mod power;
mod restore;

use std::collections::VecDeque;

use self::acting::{Acting, Progress};
use super::world::World;
use crate::plan::{FaultClass, Plan, PlannedFault};
use crate::record::Happening;
use crate::run::RunError;

/// Starts, advances and ends the plan's faults as simulated time passes.
pub(super) struct Faults {
    planned: VecDeque<(usize, PlannedFault)>,
    acting: Vec<Running>,
}

struct Running {
    number: usize,
    class: FaultClass,
    ends_us: u64,
    is_observed: bool,
    /// Whether the fault's time is over. The fault can need more ticks to clean up.
    is_ending: bool,
    acting: Box<dyn Acting>,
}

impl Faults {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut planned: Vec<_> = plan.faults.iter().cloned().enumerate().collect();
        planned.sort_by_key(|(number, planned)| (planned.at_ms, *number));
        Self { planned: planned.into(), acting: Vec::new() }
    }

    /// Starts the faults that are due, records their effects, and advances or ends the active ones.
    /// `chaos_start_us` is the origin of the plan's times.
    pub(super) fn go_on(&mut self, world: &mut World, began_us: u64) -> Result<(), RunError> {
        let now_us = world.now_us();
        while let Some((_, next)) =
            self.planned.front().filter(|(_, next)| began_us + next.at_ms * 1_000 <= now_us)
        {
            let ends_us = began_us + (next.at_ms + next.lasts_ms) * 1_000;
            let Some((number, planned)) = self.planned.pop_front() else { break };
            if let Some(acting) = acting::begin(world, number, &planned.fault)? {
                let class = planned.fault.class();
                world.tale.tell(Happening::FaultBegan { fault: number, class });
                let (is_observed, is_ending) = (false, false);
                self.acting.push(Running { number, class, ends_us, is_observed, is_ending, acting });
            }
        }
        let felt = world.wire.take_observed();
        for running in &mut self.acting {
            if !running.is_observed && (felt.contains(&running.number) || running.acting.is_felt(world)) {
                running.is_observed = true;
                world.tale.tell(Happening::FaultObserved { fault: running.number, class: running.class });
            }
            running.is_ending |= running.ends_us <= now_us;
        }
        let mut left = Vec::new();
        for mut running in std::mem::take(&mut self.acting) {
            if running.acting.go_on(world, running.is_ending)? == Progress::GoesOn {
                left.push(running);
                continue;
            }
            // Some faults, such as a restore, take effect only in their final step.
            if !running.is_observed && running.acting.is_felt(world) {
                world.tale.tell(Happening::FaultObserved { fault: running.number, class: running.class });
            }
            world.wire.relieve(running.number);
            world.tale.tell(Happening::FaultEnded { fault: running.number, class: running.class });
        }
        self.acting = left;
        world.revive();
        Ok(())
    }

    /// Tells all active faults to end, and cancels those that have not started.
    pub(super) fn end_all(&mut self, world: &World) {
        self.planned.clear();
        self.acting.iter_mut().for_each(|running| running.ends_us = world.now_us());
    }

    /// Returns whether all started faults have ended.
    pub(super) fn is_over(&self) -> bool {
        self.acting.is_empty()
    }
}

//! Lets two weeks pass before the workload starts, with a few requests on each day and outages that last for days.
//!
//! As for a long absence, the nodes' clocks start in the past. Each night skips ahead in steps, so that the nodes prove
//! that they are in sync, collect records, and run their daily scans.

use std::sync::Arc;

use sojourn_node::env::{Rng, SeedableRng, StdRng};
use sojourn_node::store::Crash;

use super::super::blackboard::{Day, DayKind};
use super::super::node::SimNode;
use super::super::world::SimulatedWorld;
use super::network::links_between;
use crate::env::LinkEffect;
use crate::internal::plan::Plan;
use crate::internal::record::{NodeState, RunEvent};
use crate::internal::scenarios::redis_growth::WEEKS;
use crate::run_error::SimulationAborted;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// Exceeds the time that all nights skip.
pub(super) const WEEKS_MS: u64 = 18 * DAY_MS;
/// Longer than the marker of a Redis logout is normally kept.
const CLUSTER_OUTAGE_MS: u64 = 4 * DAY_MS;
/// Shorter than a proof that all replicas are in sync remains valid.
const SKIP_BEFORE_SCAN_MS: u64 = 40 * MINUTE_MS;
const SKIP_FOR_PROOF_MS: u64 = 130_000;
/// Long enough for two polls of the proof, or for one poll and a sweep.
const BACKGROUND_WORK_MS: u64 = 12_000;
const SETTLE_MS: u64 = 5_000;
const WAIT_MS_MAX: u64 = 120_000;
/// No planned fault has this index.
const PARTITION_FAULT_INDEX: usize = usize::MAX;

pub(in crate::full_level) fn has_weeks(plan: &Plan) -> bool {
    plan.scenario.as_deref() == Some(WEEKS.name)
}

pub(in crate::full_level) fn pass_weeks(world: &mut SimulatedWorld) -> Result<(), SimulationAborted> {
    if !has_weeks(&world.plan) {
        return Ok(());
    }
    let mut rng = StdRng::seed_from_u64(world.plan.seed);
    let nodes = world.nodes();
    let mut random_node = || nodes[rng.random_range(0..nodes.len())].clone();
    let restored = random_node();
    let absent = random_node();
    let mut calendar = Calendar { world, day_number: 0, skipped_ms: 0 };
    calendar.pass_day(DayKind::Connected)?;
    let snapshot = restored.disk.lock().copy();
    calendar.pass_night(DAY_MS, &[])?;
    for is_absence in if calendar.world.plan.seed.is_multiple_of(2) { [true, false] } else { [false, true] } {
        if is_absence {
            calendar.pass_absence(&absent)?;
        } else {
            calendar.pass_partition_and_outage()?;
        }
        calendar.pass_day(DayKind::Connected)?;
        calendar.pass_night(DAY_MS, &[])?;
    }
    calendar.pass_day(DayKind::Connected)?;
    calendar.world.cut_power(&restored, Crash::Clean);
    *restored.disk.lock() = snapshot;
    calendar.pass_night(DAY_MS, &[restored])?;
    for kind in [DayKind::Connected, DayKind::Quiet] {
        calendar.pass_day(kind)?;
        calendar.pass_night(DAY_MS, &[])?;
    }
    calendar.pass_night(WEEKS_MS - SKIP_FOR_PROOF_MS - calendar.skipped_ms, &[])?;
    calendar.pass_day(DayKind::Last)
}

struct Calendar<'a> {
    world: &'a mut SimulatedWorld,
    day_number: usize,
    skipped_ms: u64,
}

impl Calendar<'_> {
    fn pass_absence(&mut self, node: &Arc<SimNode>) -> Result<(), SimulationAborted> {
        self.world.cut_power(node, Crash::Clean);
        self.run_for(SETTLE_MS)?;
        for returning in [&[][..], std::slice::from_ref(node)] {
            self.pass_day(DayKind::Connected)?;
            self.pass_night(DAY_MS, returning)?;
        }
        Ok(())
    }

    /// The outage keeps the scans from seeing what the regions did during the partition.
    fn pass_partition_and_outage(&mut self) -> Result<(), SimulationAborted> {
        let hosts = |region| self.world.nodes_in_region(region).iter().map(|it| it.host).collect::<Vec<_>>();
        let links = links_between(&hosts(0), &hosts(1));
        self.world.fault_layer.add_link_effect(PARTITION_FAULT_INDEX, &links, LinkEffect::Drop);
        self.run_for(SETTLE_MS)?;
        self.pass_day(DayKind::Partitioned)?;
        self.world.fault_layer.clear_fault(PARTITION_FAULT_INDEX);
        self.run_for(BACKGROUND_WORK_MS)?;
        let nodes = self.world.nodes();
        nodes.iter().for_each(|node| self.world.cut_power(node, Crash::Clean));
        self.pass_night(CLUSTER_OUTAGE_MS, &nodes)
    }

    fn pass_day(&mut self, kind: DayKind) -> Result<(), SimulationAborted> {
        self.world.shared_state.day.send_replace(Some(Day { number: self.day_number, kind }));
        self.day_number += 1;
        self.run_until("the day's requests", |world| world.shared_state.day.borrow().is_none())?;
        self.run_for(SETTLE_MS)
    }

    fn pass_night(&mut self, duration_ms: u64, returning: &[Arc<SimNode>]) -> Result<(), SimulationAborted> {
        self.skip(duration_ms - SKIP_BEFORE_SCAN_MS);
        returning.iter().for_each(|node| self.world.start_node(node));
        self.run_until("a restart", |_| returning.iter().all(|node| node.state() == NodeState::Up))?;
        for skip_ms in [SKIP_FOR_PROOF_MS, SKIP_BEFORE_SCAN_MS] {
            self.run_for(BACKGROUND_WORK_MS)?;
            self.skip(skip_ms);
        }
        self.run_for(SETTLE_MS)
    }

    fn skip(&mut self, by_ms: u64) {
        self.skipped_ms += by_ms;
        self.world.nodes().iter().for_each(|node| node.clock.skip(by_ms));
        self.world.recorder.record(RunEvent::TimeSkipped { by_ms });
    }

    fn run_for(&mut self, duration_ms: u64) -> Result<(), SimulationAborted> {
        let until_us = self.world.now_us() + duration_ms * 1_000;
        self.run_until("a pause", |world| world.now_us() >= until_us)
    }

    fn run_until(
        &mut self,
        what: &str,
        is_done: impl Fn(&SimulatedWorld) -> bool,
    ) -> Result<(), SimulationAborted> {
        let deadline_us = self.world.now_us() + WAIT_MS_MAX * 1_000;
        while !is_done(self.world) && !self.world.recorder.has_violation() {
            if self.world.now_us() > deadline_us {
                let detail = format!("{what} did not finish on day {}", self.day_number);
                self.world.recorder.record(RunEvent::ViolationDetected { invariant: "I17", detail });
            }
            self.world.restart_failed_nodes();
            self.world.step()?;
        }
        Ok(())
    }
}

//! Generates the workload of Redis clients.
//!
//! The load is light, so it is concentrated in bursts in which several nodes contend for one key. Most bursts
//! occur near the start or end of a fault.

use super::super::redis::{Command, Family, Key, SLOTS, Step, Task};
use super::super::{Fault, Level, Plan, PlannedFault};
use super::dice::{Dice, Stream};

/// Scenarios with this prefix have Redis clients, as all random full-level plans do.
const SCENARIO_PREFIX: &str = "redis-";
/// The interval at which the workload switches to new keys. A fault that voids a guarantee for a key voids it
/// for the rest of the run.
const KEY_LIFETIME_MS: u64 = 12_000;
/// The time window in which all writers of a burst start, in milliseconds.
const BURST_MS: u64 = 15;

const FAMILIES: &[(Family, u64)] = &[
    (Family::Text, 5),
    (Family::Hash, 3),
    (Family::Set, 1),
    (Family::Counter, 3),
    (Family::Lock, 2),
    (Family::Pair, 3),
];

/// Generates the Redis workload of a plan, sorted by start time.
///
/// The workload is derived from the plan's seed, regions and faults. Each fault has its own random number
/// generator, so a shrunk plan keeps the tasks around its remaining faults.
#[must_use]
pub fn redis_steps(plan: &Plan) -> Vec<Step> {
    if !has_redis_workload(plan) {
        return Vec::new();
    }
    let mut steps = Workload::new(plan, 0).background();
    for planned in &plan.faults {
        steps.extend(Workload::new(plan, planned.at_ms + 1).around(planned));
    }
    steps.retain(|step| step.at_ms < plan.chaos_ms);
    steps.sort_by_key(|step| step.at_ms);
    steps
}

/// Returns whether a plan has Redis clients, and so whether [`generate_redis_tasks`] generates any tasks.
#[must_use]
pub fn has_redis_workload(plan: &Plan) -> bool {
    plan.level == Level::Full && plan.scenario.as_ref().is_none_or(|name| name.starts_with(SCENARIO_PREFIX))
}

struct Workload<'a> {
    plan: &'a Plan,
    dice: Dice,
    steps: Vec<Step>,
}

impl<'a> Workload<'a> {
    fn new(plan: &'a Plan, salt: u64) -> Self {
        let dice = Dice::new(plan.version, plan.seed ^ (salt << 32), plan.level, Stream::Redis);
        Self { plan, dice, steps: Vec::new() }
    }

    /// Generates the bursts and logout races that run throughout the chaos phase, regardless of faults.
    fn background(mut self) -> Vec<Step> {
        let mut at_ms = 0;
        while at_ms < self.plan.chaos_ms {
            at_ms += self.dice.between(300, 1_700);
            let region = self.region();
            match self.dice.between(1, 10) {
                1..=2 => self.logout_race(at_ms, region),
                3..=5 => {
                    let family = self.dice.pick_or(&[Family::Text, Family::Hash, Family::Set], Family::Text);
                    let key = Key { family, home: None, number: at_ms / KEY_LIFETIME_MS };
                    let other = self.region();
                    self.burst(at_ms, region, key);
                    self.burst(at_ms, other, key);
                }
                _ => {
                    let key = self.regional_key(at_ms, region);
                    self.burst(at_ms, region, key);
                }
            }
        }
        self.steps
    }

    /// Generates tasks that use one key just before a fault, during the failover, and as the fault ends.
    fn around(mut self, planned: &PlannedFault) -> Vec<Step> {
        let start_ms = planned.at_ms;
        let end_ms = start_ms + planned.lasts_ms;
        let region = self.region_of(&planned.fault);
        let key = self.regional_key(start_ms, region);
        let during_ms = start_ms + self.dice.between(20, planned.lasts_ms.min(1_200));
        self.burst(during_ms, region, key);
        if matches!(planned.fault, Fault::RegionCut { .. }) {
            self.logout_race(start_ms.saturating_sub(600), region);
        }
        let is_minor = matches!(
            planned.fault,
            Fault::OneWay { .. } | Fault::Clog { .. } | Fault::Delay { .. } | Fault::ClockDrift { .. }
        );
        if !is_minor {
            let before_ms = start_ms.saturating_sub(self.dice.between(10, 80));
            self.burst(before_ms, region, key);
            // Send a read to each of three nodes just before the fault ends, so that a paused node finds one
            // waiting when it resumes.
            for node in 0..3 {
                let task = Task::Pipeline(vec![(key, Command::Read)]);
                self.steps.push(Step { at_ms: end_ms.saturating_sub(30), region, node, task });
            }
            let after_ms = end_ms + self.dice.spread(10, 2_000);
            self.burst(after_ms, region, key);
        }
        self.steps
    }

    fn region(&mut self) -> usize {
        self.dice.between(0, self.plan.shape.regions.len() as u64 - 1) as usize
    }

    /// Returns the region that a fault targets, or a random region if the fault names no single region or
    /// node.
    fn region_of(&mut self, fault: &Fault) -> usize {
        if let Fault::RegionCut { region, .. } | Fault::AddNode { region } | Fault::Overload { region } =
            fault
        {
            return usize::from(*region);
        }
        let placed = self.plan.shape.placed().find(|(node, _)| Some(*node) == fault.node());
        placed.map_or_else(|| self.region(), |(_, region)| region)
    }

    fn regional_key(&mut self, at_ms: u64, region: usize) -> Key {
        let family = self.dice.weighted(FAMILIES).unwrap_or(Family::Text);
        Key { family, home: Some(region), number: at_ms / KEY_LIFETIME_MS }
    }

    fn push(&mut self, at_ms: u64, region: usize, task: Task) {
        // 60 is a multiple of every region size, so each node is equally likely to be selected.
        let node = self.dice.between(0, 59) as usize;
        self.steps.push(Step { at_ms, region, node, task });
    }

    fn burst(&mut self, at_ms: u64, region: usize, key: Key) {
        let writers = if key.home.is_some() { 2 } else { 1 };
        for _ in 0..writers {
            let start_ms = at_ms + self.dice.between(0, BURST_MS);
            let task = self.task(key);
            self.push(start_ms, region, task);
        }
        let read_ms = at_ms + self.dice.spread(10, 300);
        self.push(read_ms, region, Task::Pipeline(vec![(key, Command::Read)]));
    }

    fn task(&mut self, key: Key) -> Task {
        match key.family {
            Family::Lock => Task::Lock(key, self.dice.spread(10, 400)),
            Family::Pair if self.dice.percent(50) => Task::Transfer(key),
            _ => {
                let mut commands = vec![(key, self.write(key))];
                if self.dice.percent(30) {
                    let counter = Key { family: Family::Counter, ..key };
                    commands.extend(key.home.map(|_| (counter, Command::Increment)));
                    commands.push((key, self.write(key)));
                    commands.push((key, Command::Read));
                }
                Task::Pipeline(commands)
            }
        }
    }

    fn write(&mut self, key: Key) -> Command {
        let slot = self.dice.between(0, u64::from(SLOTS) - 1) as u8;
        let roll = self.dice.between(1, 100);
        match (key.family, roll) {
            (Family::Counter, _) => Command::Increment,
            (Family::Pair, ..=50) => Command::TransferInMulti,
            (Family::Pair, _) => Command::TransferInScript,
            (Family::Hash | Family::Set, ..=70) => Command::Put(slot),
            (Family::Hash | Family::Set, ..=90) => Command::Remove(slot),
            (Family::Hash | Family::Set, _) | (_, ..=15) => Command::Delete,
            (_, ..=30) => Command::Take,
            (_, ..=50) => Command::Swap,
            (_, ..=60) => Command::SetIfAbsent(None),
            (_, ..=72) if key.home.is_some() => Command::Set(Some(self.dice.between(1_200, 3_000))),
            _ => Command::Set(None),
        }
    }

    /// Schedules a login, a slow web request in any region, a logout that races with that request's save, and
    /// a later request.
    fn logout_race(&mut self, at_ms: u64, region: usize) {
        let family = self.dice.pick_or(&[Family::ExpressSession, Family::PhpSession], Family::PhpSession);
        let key = Key { family, home: None, number: at_ms };
        let other = if self.dice.percent(50) { region } else { self.region() };
        let save_ms = self.dice.between(200, 800);
        let logout_ms = at_ms + self.dice.between(500, 900);
        self.push(at_ms, region, Task::Pipeline(vec![(key, Command::Set(None))]));
        self.push(at_ms + 400, other, Task::WebRequest(key, save_ms));
        self.push(logout_ms, region, Task::Pipeline(vec![(key, Command::Delete)]));
        let later = match self.dice.percent(40) {
            true => Task::WebRequest(key, 10),
            false => Task::Pipeline(vec![(key, Command::Read)]),
        };
        self.push(at_ms + 1_500, region, later);
    }
}

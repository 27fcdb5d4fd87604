//! Generates the workload of Redis clients.
//!
//! The load is light, so it is concentrated in bursts in which several nodes contend for one key. Most bursts
//! occur near the start or end of a fault.

use std::collections::BTreeSet;

use super::super::redis::{
    ELEMENTS_PER_HASH_OR_SET, KeyKind, RedisClientTask, ScheduledRedisTask, WorkloadCommand, WorkloadKey,
};
use super::super::{Fault, Plan, PlannedFault, SimulationDetailLevel};
use super::rng::{PlanRng, RngStream};

/// A predefined scenario has Redis clients if its name starts with this prefix.
pub(crate) const REDIS_SCENARIO_PREFIX: &str = "redis-";
/// The interval at which the workload switches to new keys. Fresh keys keep the checks effective, because a
/// key that a fault has affected may be exempt from some checks for the rest of the run.
const NEW_KEY_INTERVAL_MS: u64 = 12_000;
/// When several clients write one key concurrently, each starts after a random delay of up to this many
/// milliseconds.
const WRITER_START_JITTER_MS_MAX: u64 = 15;

const KEY_KIND_WEIGHTS: &[(KeyKind, u64)] = &[
    (KeyKind::Text, 5),
    (KeyKind::Hash, 3),
    (KeyKind::Set, 1),
    (KeyKind::Counter, 3),
    (KeyKind::Lock, 2),
    (KeyKind::AtomicKeyPair, 3),
    (KeyKind::SortedSet, 2),
    (KeyKind::SyncedText, 1),
    (KeyKind::FlushedText, 1),
];

/// Generates the Redis workload of a plan, sorted by start time.
///
/// The workload is derived from the plan's seed, regions and faults. Each fault has its own random number
/// generator, so removing one fault from a plan does not change the tasks around the other faults.
#[must_use]
pub fn generate_redis_tasks(plan: &Plan) -> Vec<ScheduledRedisTask> {
    if !has_redis_workload(plan) {
        return Vec::new();
    }
    let mut tasks = RedisTaskGenerator::new(plan, 0).generate_background_tasks();
    let mut fresh_keys = BTreeSet::new();
    for planned in &plan.faults {
        let mut generator =
            RedisTaskGenerator { fresh_keys, ..RedisTaskGenerator::new(plan, planned.start_at_ms + 1) };
        generator.schedule_tasks_around_fault(planned);
        tasks.extend(generator.tasks);
        fresh_keys = generator.fresh_keys;
    }
    tasks.extend(RedisTaskGenerator::new(plan, u64::from(u32::MAX)).generate_steady_tasks());
    tasks.retain(|scheduled| scheduled.at_ms < plan.chaos_duration_ms);
    tasks.sort_by_key(|scheduled| scheduled.at_ms);
    tasks
}

/// Returns whether a plan has Redis clients, and so whether [`generate_redis_tasks`] generates any tasks.
#[must_use]
pub fn has_redis_workload(plan: &Plan) -> bool {
    plan.level == SimulationDetailLevel::FullStack
        && plan.scenario.as_ref().is_none_or(|name| name.starts_with(REDIS_SCENARIO_PREFIX))
}

pub(super) struct RedisTaskGenerator<'a> {
    pub(super) plan: &'a Plan,
    pub(super) rng: PlanRng,
    /// The keys that belong to one fault.
    pub(super) fresh_keys: BTreeSet<WorkloadKey>,
    tasks: Vec<ScheduledRedisTask>,
}

impl<'a> RedisTaskGenerator<'a> {
    fn new(plan: &'a Plan, salt: u64) -> Self {
        let rng = PlanRng::new(plan.version, plan.seed ^ (salt << 32), plan.level, RngStream::RedisWorkload);
        Self { plan, rng, fresh_keys: BTreeSet::new(), tasks: Vec::new() }
    }

    /// Generates the Redis client tasks that are spread over the whole workload, independently of faults.
    /// They are concurrent writes to one key, and session deletes (logouts) that race with session saves.
    fn generate_background_tasks(mut self) -> Vec<ScheduledRedisTask> {
        let mut at_ms = 0;
        while at_ms < self.plan.chaos_duration_ms {
            at_ms += self.rng.sample_uniform(300, 1_700);
            let region = self.pick_region();
            match self.rng.sample_uniform(1, 10) {
                1..=2 => self.schedule_logout_racing_with_save(at_ms, region),
                3..=5 => {
                    let kind = self.rng.pick_or(&[KeyKind::Text, KeyKind::Hash, KeyKind::Set], KeyKind::Text);
                    let key = WorkloadKey {
                        kind,
                        sole_writer_region: None,
                        number_within_kind: at_ms / NEW_KEY_INTERVAL_MS,
                    };
                    let other = self.pick_region();
                    self.schedule_writes_then_read(at_ms, region, key);
                    self.schedule_writes_then_read(at_ms, other, key);
                }
                _ => {
                    let key = self.pick_single_region_key(at_ms, region);
                    self.schedule_writes_then_read(at_ms, region, key);
                }
            }
        }
        if self.plan.shape.redis_web_users_per_region == 0 {
            let key = WorkloadKey {
                kind: KeyKind::FlushedText,
                sole_writer_region: Some(0),
                number_within_kind: 1,
            };
            let commands = [WorkloadCommand::Set(None), WorkloadCommand::FlushAll, WorkloadCommand::Read];
            self.schedule_task(0, 0, RedisClientTask::AfterFinalReads(commands.map(|it| (key, it)).into()));
        }
        self.tasks
    }

    /// Generates bursts at a fixed interval, so that some run long after a fault has started.
    fn generate_steady_tasks(mut self) -> Vec<ScheduledRedisTask> {
        for region in 0..self.plan.shape.regions.len() {
            let Some(interval_ms) = self.plan.shape.steady_load_interval_in_region(region) else { continue };
            for at_ms in (0..self.plan.chaos_duration_ms).step_by(interval_ms as usize) {
                let key = self.pick_single_region_key(at_ms, region);
                self.schedule_writes_then_read(at_ms, region, key);
            }
        }
        self.tasks
    }

    /// Generates Redis client tasks that all use one key, timed around a fault: just before it starts,
    /// shortly after it starts, and when it ends.
    fn schedule_tasks_around_fault(&mut self, planned: &PlannedFault) {
        let start_ms = planned.start_at_ms;
        let end_ms = start_ms + planned.lasts_ms;
        let region_index = self.pick_region_for_fault(&planned.fault);
        let key = self.pick_single_region_key(start_ms, region_index);
        let during_ms = start_ms + self.rng.sample_uniform(20, planned.lasts_ms.min(1_200));
        self.schedule_writes_then_read(during_ms, region_index, key);
        if matches!(planned.fault, Fault::RegionCut { .. }) {
            self.schedule_logout_racing_with_save(start_ms.saturating_sub(600), region_index);
        }
        let is_minor = matches!(
            planned.fault,
            Fault::OneWay { .. } | Fault::Clog { .. } | Fault::Delay { .. } | Fault::ClockDrift { .. }
        );
        if !is_minor {
            let before_ms = start_ms.saturating_sub(self.rng.sample_uniform(10, 80));
            self.schedule_writes_then_read(before_ms, region_index, key);
            // Send a read to each of three nodes just before the fault ends, so that a paused node finds one
            // waiting when it resumes.
            for target_node_index in 0..3 {
                let task = RedisClientTask::Pipeline(vec![(key, WorkloadCommand::Read)]);
                self.tasks.push(ScheduledRedisTask {
                    at_ms: end_ms.saturating_sub(30),
                    region_index,
                    target_node_index,
                    task,
                });
            }
            let after_ms = end_ms + self.rng.sample_log_uniform(10, 2_000);
            self.schedule_writes_then_read(after_ms, region_index, key);
            self.schedule_interrupted_commits(planned, region_index);
        }
    }

    fn pick_region(&mut self) -> usize {
        self.rng.sample_uniform(0, self.plan.shape.regions.len() as u64 - 1) as usize
    }

    /// Picks the region in which Redis clients run during `fault`. This is the region of the fault's target
    /// node, or the region that the fault isolates, overloads or adds a node to. For all other faults, it is
    /// a random region.
    fn pick_region_for_fault(&mut self, fault: &Fault) -> usize {
        if let Fault::RegionCut { region, .. } | Fault::AddNode { region } | Fault::Overload { region } =
            fault
        {
            return usize::from(*region);
        }
        let node_and_region =
            self.plan.shape.nodes_with_regions().find(|(node, _)| Some(*node) == fault.target_node());
        node_and_region.map_or_else(|| self.pick_region(), |(_, region)| region)
    }

    fn pick_single_region_key(&mut self, at_ms: u64, region: usize) -> WorkloadKey {
        let kind = self.rng.pick_weighted(KEY_KIND_WEIGHTS).unwrap_or(KeyKind::Text);
        // A flush would also delete the earlier keys of the region's database.
        let number_within_kind = if kind == KeyKind::FlushedText { 0 } else { at_ms / NEW_KEY_INTERVAL_MS };
        WorkloadKey { kind, sole_writer_region: Some(region), number_within_kind }
    }

    pub(super) fn schedule_task(&mut self, at_ms: u64, region_index: usize, task: RedisClientTask) {
        // 60 is a multiple of every region size, so each node is equally likely to be selected.
        let target_node_index = self.rng.sample_uniform(0, 59) as usize;
        self.tasks.push(ScheduledRedisTask { at_ms, region_index, target_node_index, task });
    }

    fn schedule_writes_then_read(&mut self, at_ms: u64, region: usize, key: WorkloadKey) {
        let writers = if key.sole_writer_region.is_some() { 2 } else { 1 };
        match key.kind {
            KeyKind::AtomicKeyPair => self.schedule_task(at_ms, region, RedisClientTask::PollTwoKeys(key)),
            KeyKind::SortedSet if self.rng.gen_bool_with_percent_chance(70) => {
                let fill = RedisClientTask::Pipeline(vec![(key, WorkloadCommand::AddFillerMembers)]);
                self.schedule_task(at_ms.saturating_sub(60), region, fill);
            }
            _ => {}
        }
        for _ in 0..writers {
            let start_ms = at_ms + self.rng.sample_uniform(0, WRITER_START_JITTER_MS_MAX);
            let task = self.pick_task(key);
            self.schedule_task(start_ms, region, task);
        }
        let read_ms = at_ms + self.rng.sample_log_uniform(10, 300);
        self.schedule_task(read_ms, region, RedisClientTask::Pipeline(vec![(key, WorkloadCommand::Read)]));
    }

    fn pick_task(&mut self, key: WorkloadKey) -> RedisClientTask {
        match key.kind {
            KeyKind::Lock => RedisClientTask::HoldLock(key, self.rng.sample_log_uniform(10, 400)),
            KeyKind::AtomicKeyPair if self.rng.gen_bool_with_percent_chance(50) => {
                RedisClientTask::SetTwoKeysWithWatch(key)
            }
            _ => {
                let mut commands = vec![(key, self.pick_write_command(key))];
                if key.kind != KeyKind::FlushedText && self.rng.gen_bool_with_percent_chance(30) {
                    let counter = WorkloadKey { kind: KeyKind::Counter, ..key };
                    commands.extend(key.sole_writer_region.map(|_| (counter, WorkloadCommand::Increment)));
                    commands.push((key, self.pick_write_command(key)));
                    commands.push((key, WorkloadCommand::Read));
                }
                RedisClientTask::Pipeline(commands)
            }
        }
    }

    pub(super) fn pick_write_command(&mut self, key: WorkloadKey) -> WorkloadCommand {
        let slot = self.rng.sample_uniform(0, u64::from(ELEMENTS_PER_HASH_OR_SET) - 1) as u8;
        let roll = self.rng.sample_uniform(1, 100);
        match (key.kind, roll) {
            (KeyKind::Counter, _) => WorkloadCommand::Increment,
            (KeyKind::AtomicKeyPair, ..=50) => WorkloadCommand::SetTwoKeysInTransaction,
            (KeyKind::AtomicKeyPair, _) => WorkloadCommand::SetTwoKeysInScript,
            (KeyKind::FlushedText, ..=35) => WorkloadCommand::FlushDatabase,
            (KeyKind::FlushedText, _) => WorkloadCommand::Set(None),
            (KeyKind::Hash | KeyKind::Set, ..=70) | (KeyKind::SortedSet, ..=55) => {
                WorkloadCommand::PutFieldOrMember(slot)
            }
            (KeyKind::Hash | KeyKind::Set, ..=90) | (KeyKind::SortedSet, ..=95) => {
                WorkloadCommand::RemoveFieldOrMember(slot)
            }
            (KeyKind::Hash | KeyKind::Set | KeyKind::SortedSet, _) | (_, ..=15) => WorkloadCommand::Delete,
            (_, ..=30) => WorkloadCommand::GetDel,
            (_, ..=50) => WorkloadCommand::GetSet,
            (_, ..=60) => WorkloadCommand::SetIfAbsent(None),
            (_, ..=72) if key.sole_writer_region.is_some() => {
                WorkloadCommand::Set(Some(self.rng.sample_uniform(1_200, 3_000)))
            }
            _ => WorkloadCommand::Set(None),
        }
    }

    /// Schedules a race between a logout and a session save. One client creates a session, and a slow web
    /// request in any region reads it and later saves it. The session is deleted at about the time of that
    /// save, and a final request reads it.
    fn schedule_logout_racing_with_save(&mut self, at_ms: u64, region: usize) {
        let kind = self.rng.pick_or(&[KeyKind::ExpressSession, KeyKind::PhpSession], KeyKind::PhpSession);
        let key = WorkloadKey { kind, sole_writer_region: None, number_within_kind: at_ms };
        let other = if self.rng.gen_bool_with_percent_chance(50) { region } else { self.pick_region() };
        let save_ms = self.rng.sample_uniform(200, 800);
        let logout_ms = at_ms + self.rng.sample_uniform(500, 900);
        self.schedule_task(at_ms, region, RedisClientTask::Pipeline(vec![(key, WorkloadCommand::Set(None))]));
        // One refresh finds the session, and the other races with its logout.
        for refresh_ms in [at_ms + 200, logout_ms + self.rng.sample_uniform(0, 6) - 3] {
            let refresh = RedisClientTask::Pipeline(vec![(key, WorkloadCommand::RefreshTtl)]);
            self.schedule_task(refresh_ms, region, refresh);
        }
        self.schedule_task(at_ms + 400, other, RedisClientTask::WebRequest(key, save_ms));
        self.schedule_task(
            logout_ms,
            region,
            RedisClientTask::Pipeline(vec![(key, WorkloadCommand::Delete)]),
        );
        let later = match self.rng.gen_bool_with_percent_chance(40) {
            true => RedisClientTask::WebRequest(key, 10),
            false => RedisClientTask::Pipeline(vec![(key, WorkloadCommand::Read)]),
        };
        self.schedule_task(at_ms + 1_500, region, later);
    }
}

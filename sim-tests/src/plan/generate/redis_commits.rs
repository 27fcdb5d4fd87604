//! Generates Redis commits that are in flight when a fault starts, and the commands that reveal their outcomes.

use super::super::PlannedFault;
use super::super::redis::{KeyKind, RedisClientTask, WorkloadCommand, WorkloadKey};
use super::redis::RedisTaskGenerator;

/// Each key of a kind has another owner, and its commit another head start.
const KEYS_PER_KIND: u64 = 3;
/// This scenario has few faults, and some of their victims must be both a lock's owner and its client's node.
const LOCK_SCENARIO: &str = "redis-late-commits";
const LOCKS_IN_SCENARIO: u64 = 64;
/// Nodes that restart together first wait for the others.
const RESTART_MS: u64 = 6_000;
/// About the duration of a commit, in which each message takes one tick of the simulation.
const HEAD_START_MS_MAX: u64 = 80;
const PREPARATION_MS: u64 = 200;
/// By then, a region has replaced a failed node, and that node's locks have expired.
const FAILOVER_MS: u64 = 3_500;

impl RedisTaskGenerator<'_> {
    pub(super) fn schedule_interrupted_commits(&mut self, planned: &PlannedFault, region: usize) {
        let fault_ms = planned.start_at_ms;
        let Some(prepared_ms) = fault_ms.checked_sub(PREPARATION_MS) else { return };
        let kinds = [KeyKind::AtomicKeyPair, KeyKind::RenamedKey, KeyKind::Lock, KeyKind::SyncedText];
        let is_lock_scenario = self.plan.scenario.as_deref() == Some(LOCK_SCENARIO);
        let key_count = |kind| match kind {
            KeyKind::Lock if is_lock_scenario => LOCKS_IN_SCENARIO,
            // Each write makes its owner sync the earlier ones.
            KeyKind::SyncedText => 1,
            _ => KEYS_PER_KIND,
        };
        for (kind, index) in
            kinds.into_iter().flat_map(|kind| (0..key_count(kind)).map(move |index| (kind, index)))
        {
            let key = WorkloadKey {
                kind,
                sole_writer_region: Some(region),
                number_within_kind: fault_ms * key_count(kind) + index,
            };
            // Another fault may start at the same time.
            if !self.fresh_keys.insert(key) {
                continue;
            }
            let single = |command| RedisClientTask::Pipeline(vec![(key, command)]);
            let head_start_ms = self.rng.sample_uniform(0, HEAD_START_MS_MAX);
            let (at_ms, task) = match kind {
                KeyKind::AtomicKeyPair => {
                    // The others still have their leases then, and perhaps only one of the writes.
                    for (after_ms, side) in [(20, 0), (70, 1), (120, 0)] {
                        self.schedule_task(
                            fault_ms + after_ms,
                            region,
                            single(WorkloadCommand::ReadOneOfTwoKeys(side)),
                        );
                    }
                    (fault_ms - head_start_ms, single(self.pick_write_command(key)))
                }
                KeyKind::RenamedKey => {
                    self.schedule_task(prepared_ms, region, single(WorkloadCommand::Set(None)));
                    (fault_ms - head_start_ms, single(WorkloadCommand::Rename(0)))
                }
                KeyKind::Lock => {
                    self.schedule_task(
                        fault_ms + FAILOVER_MS - 300,
                        region,
                        single(WorkloadCommand::SetIfAbsent(None)),
                    );
                    // A partitioned owner keeps its leases for a moment, but an unacknowledged write holds up later releases.
                    let hold_ms = match is_lock_scenario {
                        true => PREPARATION_MS + head_start_ms,
                        false => PREPARATION_MS + HEAD_START_MS_MAX / 4 - head_start_ms,
                    };
                    (prepared_ms, RedisClientTask::HoldLock(key, hold_ms))
                }
                _ => {
                    (fault_ms - HEAD_START_MS_MAX / 2 - head_start_ms / 2, single(WorkloadCommand::Set(None)))
                }
            };
            self.schedule_task(at_ms, region, task);
            let read_after_ms = if kind == KeyKind::SyncedText { RESTART_MS } else { FAILOVER_MS };
            self.schedule_task(fault_ms + read_after_ms, region, single(WorkloadCommand::Read));
        }
    }
}

//! Generates Redis commits that are in flight when a fault starts, and the commands that reveal their outcomes.

use super::super::PlannedFault;
use super::super::redis::{KeyKind, RedisClientTask, WorkloadCommand, WorkloadKey};
use super::redis::RedisTaskGenerator;

/// Each key of a kind has another owner, and its commit another head start.
const KEYS_PER_KIND: u64 = 3;
/// About the duration of a commit.
const HEAD_START_MS_MAX: u64 = 12;
const PREPARATION_MS: u64 = 200;
/// By then, a region has replaced a failed node, and that node's locks have expired.
const FAILOVER_MS: u64 = 3_500;

impl RedisTaskGenerator<'_> {
    pub(super) fn schedule_interrupted_commits(&mut self, planned: &PlannedFault, region: usize) {
        let fault_ms = planned.start_at_ms;
        let Some(prepared_ms) = fault_ms.checked_sub(PREPARATION_MS) else { return };
        let kinds = [KeyKind::AtomicKeyPair, KeyKind::RenamedKey, KeyKind::Lock, KeyKind::SyncedText];
        for (kind, index) in
            kinds.into_iter().flat_map(|kind| (0..KEYS_PER_KIND).map(move |index| (kind, index)))
        {
            let key = WorkloadKey {
                kind,
                sole_writer_region: Some(region),
                number_within_kind: fault_ms * KEYS_PER_KIND + index,
            };
            // Another fault may start at the same time.
            if !self.fresh_keys.insert(key) {
                continue;
            }
            let single = |command| RedisClientTask::Pipeline(vec![(key, command)]);
            let head_start_ms = self.rng.sample_uniform(0, HEAD_START_MS_MAX);
            let (at_ms, task) = match kind {
                KeyKind::AtomicKeyPair => (fault_ms - head_start_ms, single(self.pick_write_command(key))),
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
                    (prepared_ms, RedisClientTask::HoldLock(key, PREPARATION_MS - head_start_ms))
                }
                _ => (fault_ms - 2 * head_start_ms, single(WorkloadCommand::Set(None))),
            };
            self.schedule_task(at_ms, region, task);
            self.schedule_task(fault_ms + FAILOVER_MS, region, single(WorkloadCommand::Read));
        }
    }
}

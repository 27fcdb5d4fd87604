//! Prunes a record's tombstones in a write of its own. The caller must hold the partition's lock.

use sojourn_model::command::Command;
use sojourn_model::session::pruning::EntryCounts;
use sojourn_model::session::{Key, RedisKeyGeneration, SessionView};
use sojourn_model::step::{SessionCommandError, WriteFormat};

use super::ExecuteOptions;
use crate::engine::EngineError;
use crate::engine::partition::PartitionState;
use crate::engine::partition::deltas::ChangedRecordParts;
use crate::engine::partition::idempotency::WriteOutcome;
use crate::engine::shared::EngineShared;

impl EngineShared {
    /// Applies a command, and prunes the record if it has many tombstones or they would make the command fail.
    pub(super) fn prune_and_apply_command(
        &self,
        partition: &mut PartitionState,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
        now_ms: u64,
    ) -> Result<WriteOutcome, EngineError> {
        let adds_tombstones = command.changes().is_some_and(|changes| {
            !changes.remove_attributes.is_empty()
                || changes.change_sets.iter().any(|set| !set.remove.is_empty())
        });
        if adds_tombstones {
            self.prune(partition, key, now_ms, EntryCounts::is_worth_pruning)?;
        }
        let outcome = self.apply_command(partition, key, command, options, now_ms);
        let is_full = matches!(outcome, Err(EngineError::Refused(SessionCommandError::LimitExceeded { .. })));
        if is_full && self.prune(partition, key, now_ms, |counts| counts.removed > 0)? {
            return self.apply_command(partition, key, command, options, now_ms);
        }
        outcome
    }

    /// Returns whether any tombstone was dropped.
    fn prune(
        &self,
        partition: &mut PartitionState,
        key: Key,
        now_ms: u64,
        is_due: impl Fn(EntryCounts) -> bool,
    ) -> Result<bool, EngineError> {
        let Some(record) = partition.cached_record(&key).cloned() else { return Ok(false) };
        // A Redis key is compacted by starting a new generation instead.
        let is_due = SessionView::open(&record, &self.decode_limits).is_ok_and(|view| {
            view.redis_key_generation() == RedisKeyGeneration::NONE && view.count_entries().is_ok_and(is_due)
        });
        // A record that awaits repair lacks writes that the partition has received.
        if !is_due
            || partition.incomplete_record_keys().contains(&key)
            || self.format_switch.select() == WriteFormat::V7
        {
            return Ok(false);
        }
        let mut session = self.decode_stored_session(&record)?;
        let Some(fragment) = session.prune(|dot| partition.received_dots.has_applied_all_up_to(dot, now_ms))
        else {
            return Ok(false);
        };
        let fragment = fragment.encode();
        let options = ExecuteOptions::default();
        let write = self.create_pending_write(self.next_dot(partition), key, &options, now_ms);
        self.append_write_to_log(partition, &write, &fragment)?;
        partition.replace_record(
            key,
            Some(&record),
            Some(session.encode()),
            false,
            ChangedRecordParts::WholeRecord,
        );
        self.recent_local_commits.push(|| write.to_log_entry(fragment));
        Ok(true)
    }
}

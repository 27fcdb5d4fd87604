//! Prunes a record's tombstones in a write of its own. The caller must hold the partition's lock.

use sojourn_model::command::Command;
use sojourn_model::internal::login_history;
use sojourn_model::session::pruning::EntryCounts;
use sojourn_model::session::{Key, SessionView};
use sojourn_model::step::SessionCommandError;

use crate::engine::EngineError;
use crate::engine::partition::PartitionState;
use crate::engine::partition::deltas::ChangedRecordParts;
use crate::engine::shared::EngineShared;

/// The record size from which every write to a Redis key checks for tombstones, not only a removal.
const LARGE_KEY_BYTES: usize = 32 << 10;
/// The record size from which a Redis key is pruned even of a few tombstones, whose names must then be long.
const NEARLY_FULL_KEY_BYTES: usize = 1_280 << 10;

impl EngineShared {
    /// Applies a command with `apply`, and prunes the record if it has many tombstones or they would make that fail.
    pub(super) fn prune_and_apply<T>(
        &self,
        partition: &mut PartitionState,
        key: Key,
        command: &Command,
        now_ms: u64,
        apply: impl Fn(&mut PartitionState) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let adds_tombstones = command.changes().is_some_and(|changes| {
            !changes.remove_attributes.is_empty()
                || changes.change_sets.iter().any(|set| !set.remove.is_empty())
        });
        // A Redis key that reaches its limits is rewritten, which loses concurrent writes, so it is pruned early.
        let key_bytes = match command {
            Command::WriteRedisKey(write) if !write.changes.is_empty() => {
                partition.cached_record(&key).map_or(0, |record| record.len())
            }
            _ => 0,
        };
        if key_bytes > NEARLY_FULL_KEY_BYTES {
            self.prune(partition, key, now_ms, |counts| counts.removed > 0)?;
        } else if adds_tombstones || key_bytes > LARGE_KEY_BYTES {
            self.prune(partition, key, now_ms, EntryCounts::is_worth_pruning)?;
        }
        let outcome = apply(partition);
        let is_full = matches!(outcome, Err(EngineError::Refused(SessionCommandError::LimitExceeded { .. })));
        if is_full && self.prune(partition, key, now_ms, |counts| counts.removed > 0)? {
            return apply(partition);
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
        let is_due = SessionView::open(&record, &self.decode_limits)
            .and_then(|view| view.count_entries())
            .is_ok_and(is_due);
        // A record that awaits repair lacks writes that the partition has received.
        if !is_due || partition.incomplete_record_keys().contains(&key) {
            return Ok(false);
        }
        let mut session = self.decode_stored_session(&record)?;
        let kept = if key.is_session() { Vec::new() } else { login_history::writes_to_keep(&session) };
        let Some(fragment) = session
            .prune(|dot| !kept.contains(&dot) && partition.received_dots.has_applied_all_up_to(dot, now_ms))
        else {
            return Ok(false);
        };
        self.replicate_maintenance_write(partition, key, fragment.encode())?;
        partition.replace_record(
            key,
            Some(&record),
            Some(session.encode()),
            false,
            ChangedRecordParts::WholeRecord,
        );
        Ok(true)
    }
}

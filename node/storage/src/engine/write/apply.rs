//! Applies a local command to its record, through a patch or a full step, and appends it to the log. The
//! caller must hold the partition's lock.

use bytes::Bytes;
use sojourn_model::command::{Command, Reply};
use sojourn_model::session::hlc::from_wall_ms;
use sojourn_model::session::{AttributeRef, Dot, Key, SessionView, SkippedCounts, Stamp};
use sojourn_model::step::{OverwriteOutcome, StepContext, overwritten_attributes, try_overwrite};
use sojourn_model::validate::limits::check_encoded_size;

use super::ExecuteOptions;
use crate::engine::error::EngineError;
use crate::engine::log::{EntryView, LogEntry};
use crate::engine::partition::PartitionState;
use crate::engine::partition::deltas::ChangeScope;
use crate::engine::partition::idempotency::WriteOutcome;
use crate::engine::shared::Shared;

/// A write that has been assigned its unique ID and timestamp, but is not logged yet.
struct PendingWrite<'w> {
    key: Key,
    options: &'w ExecuteOptions,
    ctx: StepContext<'w>,
}

impl PendingWrite<'_> {
    fn to_log_entry(&self, fragment: Bytes) -> LogEntry {
        let Dot { origin, seq } = self.ctx.dot;
        let ExecuteOptions { ack, trace, .. } = self.options;
        LogEntry { origin, seq, key: self.key, ack: *ack, fragment, trace: trace.clone() }
    }
}

impl Shared {
    /// Applies a command to its record, which must be cached or known not to exist.
    pub(super) fn apply_command(
        &self,
        partition: &mut PartitionState,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
        now_ms: u64,
    ) -> Result<WriteOutcome, EngineError> {
        // The dot is consumed only when the write is logged, so a rejected command leaves no gap in the
        // sequence numbers.
        let write = self.begin_write(self.next_dot(partition), key, options, now_ms);
        if let (Some(record), Some(attributes)) =
            (partition.cached_state(&key), overwritten_attributes(command))
            && let Ok(view) = SessionView::open(record, &self.decode_limits)
            && let Some(overwrite) = try_overwrite(view, &attributes, command, &write.ctx)
        {
            return self.apply_overwrite(partition, &write, overwrite, &attributes, command);
        }
        self.apply_step(partition, &write, command)
    }

    fn next_dot(&self, partition: &PartitionState) -> Dot {
        let origin = self.origin();
        Dot { origin, seq: partition.last_assigned_seq(&origin) + 1 }
    }

    fn begin_write<'w>(
        &'w self,
        dot: Dot,
        key: Key,
        options: &'w ExecuteOptions,
        now_ms: u64,
    ) -> PendingWrite<'w> {
        let configured = self.config.limits_of(key.partition(self.config.partition_count));
        let limits = options.limits.as_deref().unwrap_or(configured);
        let stamp = Stamp { hlc: self.next_timestamp(now_ms), origin: dot.origin };
        let unread = SkippedCounts::default();
        PendingWrite {
            key,
            options,
            ctx: StepContext { dot, stamp, now_ms, shown: options.shown, limits, unread },
        }
    }

    /// Logs and applies an update that only overwrites attributes, by patching the record's bytes. If
    /// `verify_excerpts` is set, also runs `command` on the fully decoded session and compares the results.
    fn apply_overwrite(
        &self,
        partition: &mut PartitionState,
        write: &PendingWrite<'_>,
        overwrite: OverwriteOutcome,
        attributes: &[AttributeRef<'_>],
        command: &Command,
    ) -> Result<WriteOutcome, EngineError> {
        let PendingWrite { key, ctx, .. } = write;
        let expected = self
            .config
            .verify_excerpts
            .then(|| self.expected_record_and_fragment(partition.cached_state(key)?, command, ctx));
        let OverwriteOutcome::Patch(patch) = overwrite else {
            assert!(
                expected.flatten().is_none(),
                "an update that produced no patch changes the whole session"
            );
            return Ok(WriteOutcome { reply: Reply::Updated, dot: None, block: None });
        };
        let block = self.append_write_to_log(partition, write, patch.fragment())?;
        partition.patch_record(*key, &patch, attributes.iter().map(|attribute| attribute.name));
        let fragment = || Bytes::copy_from_slice(patch.fragment());
        let mut actual = || Some((partition.cached_state(key)?.clone(), fragment()));
        assert!(expected.is_none_or(|it| it == actual()), "patching differs from changing the whole session");
        self.commits.push(|| write.to_log_entry(fragment()));
        Ok(WriteOutcome { reply: Reply::Updated, dot: Some(ctx.dot), block: Some(block) })
    }

    fn apply_step(
        &self,
        partition: &mut PartitionState,
        write: &PendingWrite<'_>,
        command: &Command,
    ) -> Result<WriteOutcome, EngineError> {
        let &PendingWrite { key, ref ctx, .. } = write;
        let old_record = partition.cached_state(&key).cloned();
        let (step, state) = self.run_step(old_record.as_ref(), command, ctx)?;
        let Some(fragment) = step.fragment else {
            return Ok(WriteOutcome { reply: step.reply, dot: None, block: None });
        };
        check_encoded_size(state.len(), ctx.limits)?;
        let changed = ChangeScope::for_write(&fragment, old_record.as_ref(), self.config.base_bytes_min);
        // A create or a revocation replicates its entire state, so reuse the bytes that are already encoded.
        let fragment = if fragment == step.state { state.clone() } else { fragment.encode() };
        let block = self.append_write_to_log(partition, write, &fragment)?;
        partition.replace_record(key, old_record.as_ref(), Some(state), !step.state.complete, changed);
        if let Some(old_record) = old_record.filter(|_| step.state.has_ended()) {
            self.ended_cache.insert(key, old_record, None);
        }
        self.commits.push(|| write.to_log_entry(fragment));
        Ok(WriteOutcome { reply: step.reply, dot: Some(ctx.dot), block: Some(block) })
    }

    /// Appends a write to the log, and returns the number of its block.
    ///
    /// This is the last step of a commit that can fail, and a failure appends nothing. The record in memory
    /// therefore changes if and only if the write is logged.
    fn append_write_to_log(
        &self,
        partition: &mut PartitionState,
        write: &PendingWrite<'_>,
        fragment: &[u8],
    ) -> Result<u64, EngineError> {
        let &PendingWrite { key, options, ctx: StepContext { dot, stamp, now_ms, .. } } = write;
        let entry = EntryView { origin: dot.origin, seq: dot.seq, key, ack: options.ack, fragment };
        let hlc_max = self
            .timestamp_lead_max_ms()
            .map_or(u64::MAX, |ahead_ms| from_wall_ms(now_ms.saturating_add(ahead_ms)));
        let block = self.log.append(entry, stamp.hlc, hlc_max)?;
        partition.vectors.add(dot);
        partition.log_index.add(dot, block);
        partition.record_logged_block(block);
        Ok(block)
    }
}

//! Applies a local command to its record, through a patch or a full step, and appends it to the log. The
//! caller must hold the partition's lock.

use bytes::Bytes;
use sojourn_model::command::{Command, Reply};
use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_model::session::{AttributeRef, Dot, Key, SessionView, Stamp, UndecodedSessionFieldCounts};
use sojourn_model::step::{
    AttributeOverwriteOutcome, StepContext, StepOutput, overwritten_attributes, try_overwrite_attributes,
};
use sojourn_model::validate::limits::{check_encoded_size, check_total_entries};

use super::ExecuteOptions;
use crate::engine::error::EngineError;
use crate::engine::log::{LogEntry, LogEntryView};
use crate::engine::partition::PartitionState;
use crate::engine::partition::deltas::ChangedRecordParts;
use crate::engine::partition::idempotency::WriteOutcome;
use crate::engine::shared::EngineShared;

/// A write that has been assigned its unique ID and timestamp, but is not logged yet.
pub(super) struct PendingWrite<'w> {
    record_key: Key,
    options: &'w ExecuteOptions,
    step_context: StepContext<'w>,
    is_lazy: bool,
}

impl PendingWrite<'_> {
    /// Lets the write's replication wait for another write.
    pub(super) fn into_lazy(self) -> Self {
        Self { is_lazy: true, ..self }
    }

    pub(super) fn with_timestamp(mut self, hlc: u64) -> Self {
        self.step_context.stamp.hlc = hlc;
        self
    }

    pub(super) fn dot(&self) -> Dot {
        self.step_context.dot
    }

    pub(super) fn to_log_entry(&self, fragment: Bytes) -> LogEntry {
        let Dot { origin, seq } = self.step_context.dot;
        let ExecuteOptions { ack, trace, .. } = self.options;
        LogEntry { origin, seq, key: self.record_key, ack: *ack, fragment, trace: trace.clone() }
    }
}

/// What a command would do to its record.
pub(super) struct EvaluatedWrite {
    step: StepOutput,
    /// The new record and the content of the log entry, unless the command changes nothing.
    pub(super) change: Option<(Bytes, Bytes)>,
}

impl EngineShared {
    /// Applies a command to its record, which must be cached or known not to exist.
    pub(super) fn apply_pending_write(
        &self,
        partition: &mut PartitionState,
        write: &PendingWrite<'_>,
        command: &Command,
    ) -> Result<WriteOutcome, EngineError> {
        if let (Some(record), Some(attributes)) =
            (partition.cached_record(&write.record_key), overwritten_attributes(command))
            && let Ok(view) = SessionView::open(record, &self.decode_limits)
            && let Some(overwrite) = try_overwrite_attributes(view, &attributes, command, &write.step_context)
        {
            return self.apply_attribute_overwrite(partition, write, overwrite, &attributes, command);
        }
        self.apply_command_to_decoded_session(partition, write, command)
    }

    /// Logs and replicates a fragment that no client has requested. The caller must then apply it to the record.
    pub(in crate::engine) fn replicate_maintenance_write(
        &self,
        partition: &mut PartitionState,
        key: Key,
        fragment: Bytes,
    ) -> Result<(), EngineError> {
        let options = ExecuteOptions::default();
        let write =
            self.create_pending_write(self.next_dot(partition), key, &options, self.maintenance_time_ms());
        self.append_write_to_log(partition, &write, &fragment)?;
        self.publish_write(&write, || fragment);
        Ok(())
    }

    /// A wrong wall clock must not advance the hybrid logical clock.
    pub(super) fn maintenance_time_ms(&self) -> u64 {
        self.trusted_wall_ms().unwrap_or_else(|_| self.hybrid_clock.lock().last_timestamp() >> 16)
    }

    pub(super) fn publish_write(&self, write: &PendingWrite<'_>, fragment: impl FnOnce() -> Bytes) {
        let entry = || write.to_log_entry(fragment());
        if write.is_lazy {
            self.recent_local_commits.push_lazily(entry)
        } else {
            self.recent_local_commits.push(entry)
        }
    }

    /// The dot is consumed only when the write is logged, so a rejected command leaves no gap in the sequence numbers.
    pub(in crate::engine) fn next_dot(&self, partition: &PartitionState) -> Dot {
        let origin = self.local_origin();
        Dot { origin, seq: partition.last_assigned_seq(&origin) + 1 }
    }

    pub(super) fn create_pending_write<'w>(
        &'w self,
        dot: Dot,
        record_key: Key,
        options: &'w ExecuteOptions,
        now_ms: u64,
    ) -> PendingWrite<'w> {
        let configured = self.config.limits_for_partition(record_key.partition(self.config.partition_count));
        let limits = options.limits.as_deref().unwrap_or(configured);
        let stamp = Stamp { hlc: self.next_timestamp(now_ms), origin: dot.origin };
        let unread = UndecodedSessionFieldCounts::default();
        PendingWrite {
            record_key,
            options,
            step_context: StepContext { dot, stamp, now_ms, shown: options.shown, limits, unread },
            is_lazy: false,
        }
    }

    /// Logs and applies an update that only overwrites attributes, by patching the record's bytes. If the
    /// `verify_excerpts` test setting is on, also runs `command` on the fully decoded session, and panics if
    /// the results differ.
    fn apply_attribute_overwrite(
        &self,
        partition: &mut PartitionState,
        write: &PendingWrite<'_>,
        overwrite: AttributeOverwriteOutcome,
        attributes: &[AttributeRef<'_>],
        command: &Command,
    ) -> Result<WriteOutcome, EngineError> {
        let PendingWrite { record_key, step_context, .. } = write;
        let expected = self.config.verify_excerpts.then(|| {
            self.recompute_write_for_verification(partition.cached_record(record_key)?, command, step_context)
        });
        let reply = |partition: &mut PartitionState| match (command, partition.cached_record(record_key)) {
            (Command::Touch, Some(record)) => SessionView::open(record, &self.decode_limits)
                .map_or(Reply::Updated, |view| Reply::Touched { expires_at_ms: view.expires_at_ms() }),
            _ => Reply::Updated,
        };
        let AttributeOverwriteOutcome::RecordChanged(patch) = overwrite else {
            assert!(
                expected.flatten().is_none(),
                "an update that produced no patch changes the whole session"
            );
            return Ok(WriteOutcome { reply: reply(partition), dot: None, log_block_number: None });
        };
        let block = self.append_write_to_log(partition, write, patch.encoded_fragment())?;
        partition.patch_cached_attributes(
            *record_key,
            &patch,
            attributes.iter().map(|attribute| attribute.name),
        );
        self.queue_if_patch_may_end_sessions(*record_key);
        let fragment = || Bytes::copy_from_slice(patch.encoded_fragment());
        let mut actual = || Some((partition.cached_record(record_key)?.clone(), fragment()));
        assert!(expected.is_none_or(|it| it == actual()), "patching differs from changing the whole session");
        self.publish_write(write, fragment);
        Ok(WriteOutcome {
            reply: reply(partition),
            dot: Some(step_context.dot),
            log_block_number: Some(block),
        })
    }

    /// Runs the full step, and checks the limits.
    pub(super) fn evaluate_pending_write(
        &self,
        old_record: Option<&Bytes>,
        PendingWrite { step_context, .. }: &PendingWrite<'_>,
        command: &Command,
    ) -> Result<EvaluatedWrite, EngineError> {
        let (step, state) = self.evaluate_command(old_record, command, step_context)?;
        let Some(fragment) = &step.fragment else { return Ok(EvaluatedWrite { step, change: None }) };
        check_encoded_size(state.len(), step_context.limits)?;
        if command.changes().is_some_and(|changes| changes.change_sets.iter().any(|set| !set.add.is_empty()))
        {
            check_total_entries(&state, &self.decode_limits)?;
        }
        // A create or a revocation replicates its entire state, so reuse the bytes that are already encoded.
        let encoded = if *fragment == step.state { state.clone() } else { fragment.encode() };
        let entry = self
            .describe_ended_session(old_record, fragment, &encoded, step_context.now_ms)
            .unwrap_or(encoded);
        Ok(EvaluatedWrite { step, change: Some((state, entry)) })
    }

    fn apply_command_to_decoded_session(
        &self,
        partition: &mut PartitionState,
        write: &PendingWrite<'_>,
        command: &Command,
    ) -> Result<WriteOutcome, EngineError> {
        let &PendingWrite { record_key, ref step_context, .. } = write;
        let old_record = partition.cached_record(&record_key).cloned();
        let EvaluatedWrite { step, change } =
            self.evaluate_pending_write(old_record.as_ref(), write, command)?;
        let Some((decoded, (state, fragment))) = step.fragment.zip(change) else {
            return Ok(WriteOutcome { reply: step.reply, dot: None, log_block_number: None });
        };
        let changed =
            ChangedRecordParts::for_write(&decoded, old_record.as_ref(), self.config.base_bytes_min);
        let block = self.append_write_to_log(partition, write, &fragment)?;
        self.queue_if_it_may_end_sessions(record_key, &state);
        partition.replace_record(record_key, old_record.as_ref(), Some(state), !step.state.complete, changed);
        if let Some(old_record) = old_record.filter(|_| step.state.has_ended()) {
            self.ended_session_cache.insert(record_key, old_record, None);
        }
        self.publish_write(write, || fragment);
        Ok(WriteOutcome { reply: step.reply, dot: Some(step_context.dot), log_block_number: Some(block) })
    }

    /// Appends a write to the replication log, and returns the number of the log block that contains it.
    ///
    /// This is the last step of a commit that can fail, and on failure the log is unchanged. The in-memory
    /// record is therefore updated if and only if the write is logged.
    pub(super) fn append_write_to_log(
        &self,
        partition: &mut PartitionState,
        write: &PendingWrite<'_>,
        encoded_change: &[u8],
    ) -> Result<u64, EngineError> {
        let &PendingWrite {
            record_key, options, step_context: StepContext { dot, stamp, now_ms, .. }, ..
        } = write;
        let entry = LogEntryView {
            origin: dot.origin,
            seq: dot.seq,
            record_key,
            needs_replica_confirmation: options.ack,
            encoded_change,
        };
        let hlc_max = self
            .future_timestamp_tolerance_ms()
            .map_or(u64::MAX, |ahead_ms| timestamp_from_wall_ms(now_ms.saturating_add(ahead_ms)));
        self.write_pacing.local.add_logged_bytes(entry.memory_bytes());
        let block = self.log.append(entry, stamp.hlc, hlc_max)?;
        partition.received_dots.add(dot);
        partition.log_entry_locations.add_entry(dot, block);
        partition.retain_block_until_checkpoint(block);
        Ok(block)
    }
}

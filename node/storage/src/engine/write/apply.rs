//! Applies a local command to its record, through a patch or a full step, and appends it to the log. The
//! caller must hold the partition's lock.

use bytes::Bytes;
use sojourn_model::command::{Command, Reply};
use sojourn_model::session::hlc::from_wall_ms;
use sojourn_model::session::{AttributeRef, Dot, Key, SessionView, Stamp, Unread};
use sojourn_model::step::{Overwrite, StepContext, overwrite, overwritten};
use sojourn_model::validate::limits::check_encoded;

use super::ExecuteOptions;
use crate::engine::error::EngineError;
use crate::engine::log::{EntryView, LogEntry};
use crate::engine::partition::PartitionState;
use crate::engine::partition::deltas::Changed;
use crate::engine::partition::idempotency::Outcome;
use crate::engine::shared::Shared;

/// A write that has been assigned its dot and timestamp, but is not logged yet.
struct Write<'w> {
    key: Key,
    options: &'w ExecuteOptions,
    ctx: StepContext<'w>,
}

impl Write<'_> {
    fn entry(&self, fragment: Bytes) -> LogEntry {
        let (Dot { origin, seq }, ExecuteOptions { ack, trace, .. }) = (self.ctx.dot, self.options);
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
    ) -> Result<Outcome, EngineError> {
        // The dot is consumed only when the write is logged, so a rejected command leaves no gap in the
        // sequence numbers.
        let write = self.begin_write(self.next_dot(partition), key, options, now_ms);
        if let (Some(record), Some(attributes)) = (partition.cached(&key), overwritten(command))
            && let Ok(view) = SessionView::open(record, &self.decode)
            && let Some(overwrite) = overwrite(view, &attributes, command, &write.ctx)
        {
            return self.apply_overwrite(partition, &write, overwrite, &attributes, command);
        }
        self.apply_step(partition, &write, command)
    }

    fn next_dot(&self, partition: &PartitionState) -> Dot {
        let origin = self.origin();
        Dot { origin, seq: partition.last_given(&origin) + 1 }
    }

    fn begin_write<'w>(&'w self, dot: Dot, key: Key, options: &'w ExecuteOptions, now_ms: u64) -> Write<'w> {
        let configured = self.config.limits_of(key.partition(self.config.partition_count));
        let limits = options.limits.as_deref().unwrap_or(configured);
        let (stamp, unread) = (Stamp { hlc: self.stamp(now_ms), origin: dot.origin }, Unread::default());
        Write { key, options, ctx: StepContext { dot, stamp, now_ms, shown: options.shown, limits, unread } }
    }

    /// Logs and applies the result of the overwrite fast path. If `verify_excerpts` is set, also runs
    /// `command` on the fully decoded session and compares the results.
    fn apply_overwrite(
        &self,
        partition: &mut PartitionState,
        write: &Write<'_>,
        overwrite: Overwrite,
        attributes: &[AttributeRef<'_>],
        command: &Command,
    ) -> Result<Outcome, EngineError> {
        let Write { key, ctx, .. } = write;
        let expected =
            self.config.verify_excerpts.then(|| self.encoded_change(partition.cached(key)?, command, ctx));
        let Overwrite::Patch(patch) = overwrite else {
            assert!(
                expected.flatten().is_none(),
                "an update that produced no patch changes the whole session"
            );
            return Ok(Outcome { reply: Reply::Updated, dot: None, block: None });
        };
        let block = self.log_write(partition, write, patch.fragment())?;
        partition.patch(*key, &patch, attributes.iter().map(|attribute| attribute.name));
        let fragment = || Bytes::copy_from_slice(patch.fragment());
        let mut made = || Some((partition.cached(key)?.clone(), fragment()));
        assert!(expected.is_none_or(|it| it == made()), "patching differs from changing the whole session");
        self.commits.push(|| write.entry(fragment()));
        Ok(Outcome { reply: Reply::Updated, dot: Some(ctx.dot), block: Some(block) })
    }

    fn apply_step(
        &self,
        partition: &mut PartitionState,
        write: &Write<'_>,
        command: &Command,
    ) -> Result<Outcome, EngineError> {
        let &Write { key, ref ctx, .. } = write;
        let held = partition.cached(&key).cloned();
        let (step, state) = self.change(held.as_ref(), command, ctx)?;
        let Some(fragment) = step.fragment else {
            return Ok(Outcome { reply: step.reply, dot: None, block: None });
        };
        check_encoded(state.len(), ctx.limits)?;
        let changed = Changed::by(&fragment, held.as_ref(), self.config.base_bytes_min);
        // A create or a revocation replicates its entire state, so reuse the bytes that are already encoded.
        let fragment = if fragment == step.state { state.clone() } else { fragment.encode() };
        let block = self.log_write(partition, write, &fragment)?;
        partition.replace(key, held.as_ref(), Some(state), !step.state.complete, changed);
        if let Some(held) = held.filter(|_| step.state.has_ended()) {
            self.ended_cache.remember(key, held, None);
        }
        self.commits.push(|| write.entry(fragment));
        Ok(Outcome { reply: step.reply, dot: Some(ctx.dot), block: Some(block) })
    }

    /// Appends a write to the log, and returns the number of its block.
    ///
    /// This is the last fallible step of a commit, and a failure appends nothing. So memory and the log
    /// always change together.
    fn log_write(
        &self,
        partition: &mut PartitionState,
        write: &Write<'_>,
        fragment: &[u8],
    ) -> Result<u64, EngineError> {
        let &Write { key, options, ctx: StepContext { dot, stamp, now_ms, .. } } = write;
        let entry = EntryView { origin: dot.origin, seq: dot.seq, key, ack: options.ack, fragment };
        let hlc_max =
            self.ahead_max_ms().map_or(u64::MAX, |ahead_ms| from_wall_ms(now_ms.saturating_add(ahead_ms)));
        let block = self.log.append(entry, stamp.hlc, hlc_max)?;
        partition.vectors.add(dot);
        partition.index.add(dot, block);
        partition.logged(block);
        Ok(block)
    }
}

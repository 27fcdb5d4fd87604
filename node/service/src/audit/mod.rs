//! The tamper-evident audit log. Each line records which client did what to which session.

mod chain;
mod file;
pub(crate) mod record;
pub(crate) mod verify;
mod writer;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_base::env::{Clock, Environment};
use sojourn_base::status::{Failure, Reason};
use sojourn_proto::cluster::v1::AuditLogFailure;
use tokio::sync::mpsc;

pub use record::AuditEntry;
pub use sojourn_config::{AuditConfig, AuditFailureAction};
pub use verify::{VerifiedLog, VerifyError, verify};

#[doc(hidden)]
pub use crate::compat::audit::*;

use self::chain::HashChain;
use self::file::AuditFileWriter;
use self::record::{AuditRecord, ChangedValues};
use self::writer::{GapMarker, WriterState, write_queued_records};

/// The maximum number of entries that are queued for writing. Further entries are dropped and counted.
const QUEUED_ENTRIES_MAX: usize = 1 << 16;
/// The maximum total size of the queued entries' values. Further entries are queued without theirs.
const QUEUED_VALUE_BYTES_MAX: usize = 16 << 20;

/// A handle to the audit log. It queues entries for a background thread, so requests never wait for the disk.
pub struct AuditLog {
    queue: mpsc::Sender<AuditRecord>,
    writer_state: Arc<WriterState>,
    write_failure_policy: AuditFailureAction,
    clock: Arc<dyn Clock>,
}

impl AuditLog {
    /// Opens the audit log for appending. `key` is the secret that authenticates the lines, and `node` is the
    /// node name that each line includes.
    ///
    /// # Errors
    /// Fails if the file cannot be read or written, or if it does not end with an audit log entry.
    pub fn open(
        config: &AuditConfig,
        key: [u8; 32],
        node: &str,
        env: &Environment,
    ) -> Result<Arc<Self>, String> {
        let file = AuditFileWriter::open(config, HashChain::new(key, node))?;
        let (queue, receiver) = mpsc::channel(QUEUED_ENTRIES_MAX);
        let state = Arc::new(WriterState {
            lost_line_count: u64::from(file.has_removed_torn_line).into(),
            lost_line_total: u64::from(file.has_removed_torn_line).into(),
            ..WriterState::default()
        });
        let writer_state = state.clone();
        let clock = env.clock.clone();
        let marker = GapMarker::for_log(&config.file);
        if let Some(since_ms) = marker.since_ms() {
            // The queue is still empty.
            let _ = queue.try_send(AuditRecord::gap_across_restart(since_ms, clock.wall_ms()));
        }
        env.spawn.blocking(Box::new(move || {
            write_queued_records(receiver, file, &marker, &writer_state, &*clock)
        }));
        Ok(Arc::new(Self {
            queue,
            writer_state: state,
            write_failure_policy: config.on_failure,
            clock: env.clock.clone(),
        }))
    }

    /// Checks that a request that must be audited may proceed. One that only removes access needs no check.
    ///
    /// # Errors
    /// Fails if the audit log cannot be written and `audit.on_failure` is `refuse`.
    pub fn enforce_write_failure_policy(&self) -> Result<(), Failure> {
        if self.rejects_requests() {
            let message =
                "the request was rejected because this node cannot write its audit log (audit.on_failure)";
            return Err(Failure::new(Reason::AuditFailed, message));
        }
        Ok(())
    }

    /// Authenticates all entries that are recorded from now on with `key`.
    pub(crate) fn set_key(&self, key: [u8; 32]) {
        *self.writer_state.next_key.lock() = Some(key);
    }

    pub(crate) fn rejects_requests(&self) -> bool {
        self.write_failure_policy == AuditFailureAction::Refuse
            && self.writer_state.is_failing.load(Ordering::Relaxed)
    }

    /// Unstable. Returns why the log cannot be written, or `None` if it can.
    #[doc(hidden)]
    #[must_use]
    pub fn failure(&self) -> Option<AuditLogFailure> {
        let (since_ms, error) = self.writer_state.failure.lock().clone()?;
        let rejects_requests = self.write_failure_policy == AuditFailureAction::Refuse;
        Some(AuditLogFailure { since_ms, error, rejects_requests })
    }

    /// Unstable. Returns the number of lines that were lost since the log was opened.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_line_total(&self) -> u64 {
        self.writer_state.lost_line_total.load(Ordering::Relaxed)
    }

    /// Counts a denied request that gets no audit entry, because its client has exceeded the rate limit on
    /// logged denials. The next audit entry reports the count.
    pub fn count_unlogged_denial(&self) {
        self.writer_state.unlogged_denial_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Timestamps an entry and queues it for writing. If the queue is full, the entry is dropped and counted
    /// as lost.
    pub fn record(&self, entry: AuditEntry) {
        self.record_change(entry, None);
    }

    /// Like [`Self::record`], with the values of a settings change.
    pub(crate) fn record_change(&self, entry: AuditEntry, values: Option<ChangedValues>) {
        let state = &self.writer_state;
        let at_ms = self.clock.wall_ms();
        let Ok(slot) = self.queue.try_reserve() else {
            state.lost_line_count.fetch_add(1, Ordering::Relaxed);
            state.lost_line_total.fetch_add(1, Ordering::Relaxed);
            return state.begin_gap(at_ms, "its disk does not keep up");
        };
        let unlogged_denial_count = state.unlogged_denial_count.swap(0, Ordering::Relaxed);
        let bytes_left =
            QUEUED_VALUE_BYTES_MAX.saturating_sub(state.queued_value_bytes.load(Ordering::Relaxed));
        let record =
            AuditRecord::new(AuditEntry { at_ms, unlogged_denial_count, ..entry }, values, bytes_left);
        state.queued_value_bytes.fetch_add(record.value_bytes(), Ordering::Relaxed);
        slot.send(record);
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        // Write a final line, so that the count of omitted denials is not lost.
        if self.writer_state.unlogged_denial_count.load(Ordering::Relaxed) > 0 {
            self.record(AuditEntry::default());
        }
    }
}

#[cfg(test)]
mod tests;

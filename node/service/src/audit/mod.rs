//! The tamper-evident audit log. Each line records which client did what to which session.

mod chain;
mod file;
pub(crate) mod verify;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use sojourn_base::env::{Clock, Environment};
use sojourn_base::status::{Failure, Reason};
use tokio::sync::mpsc;

pub use chain::AuditEntry;
pub use sojourn_config::{AuditConfig, AuditFailureAction};
pub use verify::{VerifiedLog, VerifyError, verify};

#[doc(hidden)]
pub use crate::compat::audit::*;

use self::chain::HashChain;
use self::file::AuditFileWriter;

/// The maximum number of entries that are queued for writing. Further entries are dropped and counted.
const QUEUED_ENTRIES_MAX: usize = 1 << 16;
/// The maximum number of queued entries that are written in one batch.
const BATCH_ENTRIES_MAX: usize = 1_024;
/// How long to wait before retrying a failed write.
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// A handle to the audit log. It queues entries for a background thread, so requests never wait for the disk.
pub struct AuditLog {
    queue: mpsc::Sender<AuditEntry>,
    writer_state: Arc<WriterState>,
    write_failure_policy: AuditFailureAction,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct WriterState {
    /// A rotated key that the writer has not switched to yet.
    next_key: parking_lot::Mutex<Option<[u8; 32]>>,
    is_failing: AtomicBool,
    lost_line_count: AtomicU64,
    unlogged_denial_count: AtomicU64,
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
            ..WriterState::default()
        });
        let writer_state = state.clone();
        let clock = env.clock.clone();
        env.spawn.blocking(Box::new(move || run_audit_log_writer(receiver, file, &writer_state, &*clock)));
        Ok(Arc::new(Self {
            queue,
            writer_state: state,
            write_failure_policy: config.on_failure,
            clock: env.clock.clone(),
        }))
    }

    /// Checks that a request that must be audited may proceed.
    ///
    /// # Errors
    /// Fails if the audit log cannot be written and `audit.on_failure` is `refuse`.
    pub fn enforce_write_failure_policy(&self) -> Result<(), Failure> {
        if self.write_failure_policy == AuditFailureAction::Refuse
            && self.writer_state.is_failing.load(Ordering::Relaxed)
        {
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

    /// Counts a denied request that gets no audit entry, because its client has exceeded the rate limit on
    /// logged denials. The next audit entry reports the count.
    pub fn count_unlogged_denial(&self) {
        self.writer_state.unlogged_denial_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Timestamps an entry and queues it for writing. If the queue is full, the entry is dropped and counted
    /// as lost.
    pub fn record(&self, entry: AuditEntry) {
        let unlogged_denial_count = self.writer_state.unlogged_denial_count.swap(0, Ordering::Relaxed);
        let entry = AuditEntry { at_ms: self.clock.wall_ms(), unlogged_denial_count, ..entry };
        if self.queue.try_send(entry).is_err() {
            self.writer_state.lost_line_count.fetch_add(1, Ordering::Relaxed);
            self.writer_state.is_failing.store(true, Ordering::Relaxed);
        }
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

/// Writes queued entries in batches, and retries failed writes, until the `AuditLog` is dropped.
fn run_audit_log_writer(
    mut receiver: mpsc::Receiver<AuditEntry>,
    mut file: AuditFileWriter,
    state: &WriterState,
    clock: &dyn Clock,
) {
    let mut entries = Vec::new();
    while let Some(first) = receiver.blocking_recv() {
        entries.push(first);
        while entries.len() < BATCH_ENTRIES_MAX
            && let Ok(next) = receiver.try_recv()
        {
            entries.push(next);
        }
        let lost = state.lost_line_count.swap(0, Ordering::Relaxed);
        if lost > 0 {
            entries.push(AuditEntry { at_ms: clock.wall_ms(), lost, ..AuditEntry::default() });
        }
        if let Some(key) = state.next_key.lock().take() {
            file.set_key(key);
        }
        while let Err(error) = file.append(&entries) {
            if !state.is_failing.swap(true, Ordering::Relaxed) {
                sojourn_base::error!(%error, "cannot write the audit log");
            }
            // The `AuditLog` has been dropped, so stop retrying instead of blocking the shutdown.
            if receiver.is_closed() {
                return;
            }
            std::thread::sleep(WRITE_RETRY_DELAY);
        }
        entries.clear();
        if state.is_failing.swap(false, Ordering::Relaxed) {
            sojourn_base::info!("the audit log is writable again");
        }
    }
}

#[cfg(test)]
mod tests;

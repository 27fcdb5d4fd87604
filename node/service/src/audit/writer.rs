//! Writes queued lines in the background, and tracks the gaps during which that fails.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use sojourn_base::env::Clock;
use tokio::sync::mpsc;

use super::file::AuditFileWriter;
use super::record::AuditRecord;

/// The maximum number of queued entries that are written in one batch.
const BATCH_ENTRIES_MAX: usize = 1_024;
/// How long to wait before retrying a failed write.
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// What the writer shares with the requests.
#[derive(Default)]
pub(super) struct WriterState {
    /// A rotated key that the writer has not switched to yet.
    pub(super) next_key: Mutex<Option<[u8; 32]>>,
    /// Whether `failure` is set. Requests read this instead of taking the lock.
    pub(super) is_failing: AtomicBool,
    /// When the current gap began, and its first error.
    pub(super) failure: Mutex<Option<(u64, String)>>,
    /// The lost lines that no line has reported yet.
    pub(super) lost_line_count: AtomicU64,
    pub(super) lost_line_total: AtomicU64,
    pub(super) unlogged_denial_count: AtomicU64,
    pub(super) queued_value_bytes: AtomicUsize,
}

impl WriterState {
    pub(super) fn begin_gap(&self, now_ms: u64, error: impl std::fmt::Display) {
        let mut failure = self.failure.lock();
        if failure.is_none() {
            sojourn_base::error!(%error, "cannot write the audit log");
            *failure = Some((now_ms, error.to_string()));
            self.is_failing.store(true, Ordering::Relaxed);
        }
    }

    fn end_gap(&self) {
        let mut failure = self.failure.lock();
        *failure = None;
        self.is_failing.store(false, Ordering::Relaxed);
        sojourn_base::info!("the audit log is writable again");
    }
}

/// A file that exists during a gap, so that the gap is reported even if the node stops first. It is empty, because
/// a full disk usually still has room for that. Without it, only the node's own log has the gap.
pub(super) struct GapMarker(PathBuf);

impl GapMarker {
    pub(super) fn for_log(log: &Path) -> Self {
        let mut name = log.as_os_str().to_owned();
        name.push(".gap");
        Self(name.into())
    }

    /// Returns when the marker was created, if it exists.
    pub(super) fn since_ms(&self) -> Option<u64> {
        let created = self.0.metadata().and_then(|file| file.modified()).ok()?;
        created.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
    }
}

/// Writes queued entries in batches, and retries failed writes, until the `AuditLog` is dropped.
pub(super) fn write_queued_records(
    mut receiver: mpsc::Receiver<AuditRecord>,
    mut file: AuditFileWriter,
    marker: &GapMarker,
    state: &WriterState,
    clock: &dyn Clock,
) {
    let mut records = Vec::new();
    while let Some(first) = receiver.blocking_recv() {
        records.push(first);
        while records.len() < BATCH_ENTRIES_MAX
            && let Ok(next) = receiver.try_recv()
        {
            records.push(next);
        }
        while let Err(error) = append_batch(&mut file, &mut records, state, clock) {
            let _ = File::create_new(&marker.0);
            state.begin_gap(clock.wall_ms(), error);
            // The `AuditLog` has been dropped, so stop retrying instead of blocking the shutdown.
            if receiver.is_closed() {
                let lines = records.len() + receiver.len();
                sojourn_base::error!(
                    lines,
                    "discarding the lines that could not be written to the audit log"
                );
                return;
            }
            std::thread::sleep(WRITE_RETRY_DELAY);
        }
        if records.iter().any(AuditRecord::is_gap) {
            let _ = std::fs::remove_file(&marker.0);
        }
        let value_bytes = records.drain(..).map(|record| record.value_bytes()).sum();
        state.queued_value_bytes.fetch_sub(value_bytes, Ordering::Relaxed);
    }
}

/// Appends `records`. The same write reports any gap, so no gap can end without its line.
fn append_batch(
    file: &mut AuditFileWriter,
    records: &mut Vec<AuditRecord>,
    state: &WriterState,
    clock: &dyn Clock,
) -> std::io::Result<()> {
    if let Some(key) = state.next_key.lock().take() {
        file.set_key(key);
    }
    let count = records.len();
    let since_ms = state.failure.lock().as_ref().map(|(since_ms, _)| *since_ms);
    let lost = state.lost_line_count.load(Ordering::Relaxed);
    if since_ms.is_some() || lost > 0 {
        records.push(AuditRecord::gap(since_ms, clock.wall_ms(), lost));
    }
    file.append(records).inspect_err(|_| records.truncate(count))?;
    state.lost_line_count.fetch_sub(lost, Ordering::Relaxed);
    if since_ms.is_some() {
        state.end_gap();
    }
    Ok(())
}

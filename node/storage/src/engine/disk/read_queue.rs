//! Queues record reads for the blocking threads that perform them.

use std::collections::VecDeque;
use std::time::Duration;

use sojourn_model::session::Key;
use tokio::sync::oneshot;

use crate::engine::partition::StoreReadOutcome;
use crate::store::StoreError;

/// The maximum number of threads that read records concurrently.
const READER_THREADS_MAX: usize = 8;

/// Another reader thread is started when the queue has more than this many reads per running thread.
const QUEUED_READS_PER_THREAD_MAX: usize = 8;

/// The record reads that are waiting for a reader thread.
#[derive(Default)]
pub(in crate::engine) struct DiskReadQueue {
    pub(super) pending_reads: VecDeque<(Key, oneshot::Sender<Result<StoreReadOutcome, StoreError>>)>,
    pub(super) reader_thread_count: usize,
    /// When a read last completed, or the queue stopped being idle.
    progressed_at: Duration,
    /// Whether a merge was postponed since then.
    pub(in crate::engine) delays_merges: bool,
}

impl DiskReadQueue {
    /// Queues a read. Returns true if the caller must start another reader thread.
    pub(super) fn enqueue(
        &mut self,
        key: Key,
        result_sender: oneshot::Sender<Result<StoreReadOutcome, StoreError>>,
        now: Duration,
    ) -> bool {
        if self.reader_thread_count == 0 {
            self.record_progress(now);
        }
        self.pending_reads.push_back((key, result_sender));
        let needs_thread = self.reader_thread_count < READER_THREADS_MAX
            && self.pending_reads.len() > QUEUED_READS_PER_THREAD_MAX * self.reader_thread_count;
        self.reader_thread_count += usize::from(needs_thread);
        needs_thread
    }

    pub(super) fn record_progress(&mut self, now: Duration) {
        self.progressed_at = now;
        self.delays_merges = false;
    }

    pub(in crate::engine) fn stalled_for(&self, now: Duration) -> Duration {
        if self.reader_thread_count == 0 { Duration::ZERO } else { now.saturating_sub(self.progressed_at) }
    }
}

//! Counts the operations that are waiting for the disk, so that the front ends can stop adding more.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::HealthMonitor;

/// The number of waiting reads and stalled writes at which the disk counts as behind. It is enough to keep the
/// disk busy, and a longer queue would only add latency.
const WAITING_OPERATIONS_MAX: usize = 256;

/// The number of record reads, and of writes that are stalled until the log, a checkpoint or a lagging replica
/// makes room.
#[derive(Default)]
pub(in crate::engine) struct DiskBacklog(AtomicUsize);

/// Counts one operation until it is dropped, so a canceled operation stops counting too.
pub(in crate::engine) struct DiskBacklogGuard<'a>(&'a DiskBacklog);

impl DiskBacklog {
    pub(in crate::engine) fn add_operation(&self) -> DiskBacklogGuard<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        DiskBacklogGuard(self)
    }
}

impl Drop for DiskBacklogGuard<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl HealthMonitor {
    /// Returns whether so many operations are waiting for the disk that new requests should be held back.
    #[must_use]
    pub fn has_disk_backlog(&self) -> bool {
        self.shared.disk_backlog.0.load(Ordering::Relaxed) >= WAITING_OPERATIONS_MAX
    }
}

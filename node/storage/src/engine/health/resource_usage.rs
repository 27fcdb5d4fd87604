//! Measures how close the disk and the memory are to being exhausted.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::HealthMonitor;
use crate::engine::shared::EngineShared;
use crate::store::space::percent;

const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(500);
/// The memory that a record needs after its eviction from the cache.
const INDEX_BYTES_PER_RECORD: u64 = 48;
/// That is an estimate, so it stays below the usage at which logins are rejected until the memory is really exhausted.
const ESTIMATED_PERCENT_MAX: u32 = 96;
/// The allocated share of the disk, including the changed records, from which those are written early.
const EARLY_CHECKPOINT_PERCENT: u32 = 70;
/// They, or the log entries since the last early checkpoint, may then take the disk's size divided by this value.
const DIRTY_SPACE_DIVISOR: u64 = 50;

impl HealthMonitor {
    /// Returns how full the disk will be after the next checkpoint.
    #[must_use]
    pub fn disk_percent(&self) -> u32 {
        self.shared.resource_usage.disk_percent.load(Ordering::Relaxed)
    }

    /// Returns the used share of the memory for indexes.
    #[must_use]
    pub fn memory_percent(&self) -> u32 {
        let usage = &self.shared.resource_usage;
        match usage.index_bytes_max.load(Ordering::Relaxed) {
            0 => 0,
            bytes_max => {
                let estimate =
                    percent(usage.record_count.load(Ordering::Relaxed) * INDEX_BYTES_PER_RECORD, bytes_max);
                if usage.is_memory_exhausted.load(Ordering::Relaxed) {
                    estimate
                } else {
                    estimate.min(ESTIMATED_PERCENT_MAX)
                }
            }
        }
    }

    /// Sets the memory that [`Self::memory_percent`] refers to, and whether the process has reached its budget.
    pub fn set_index_memory(&self, bytes: u64, is_exhausted: bool) {
        self.shared.resource_usage.is_memory_exhausted.store(is_exhausted, Ordering::Relaxed);
        self.shared.resource_usage.index_bytes_max.store(bytes, Ordering::Relaxed);
    }
}

pub(in crate::engine) async fn measure_resource_usage(shared: Arc<EngineShared>) {
    let usage = &shared.resource_usage;
    let mut logged_bytes_at_request = 0;
    loop {
        let record_count = shared.partition_states.iter().map(|cell| cell.state.lock().record_count()).sum();
        usage.record_count.store(record_count, Ordering::Relaxed);
        // A failed measurement, for example without a free file descriptor, keeps the previous result.
        if let Ok(Ok(Some(mut space))) = shared.run_blocking(|shared| shared.store.space()).await {
            let dirty_bytes = shared.dirty_bytes.load(Ordering::Relaxed) as u64;
            space.used_bytes += dirty_bytes;
            usage.disk_percent.store(space.used_percent(), Ordering::Relaxed);
            shared.write_pacing.restart(shared.env.clock.monotonic(), space.remaining_bytes());
            // The log cannot shrink until the next checkpoint either.
            let logged_bytes = shared.log.bytes_written_since_startup();
            let pending_bytes = dirty_bytes.max(logged_bytes - logged_bytes_at_request);
            if percent(space.allocated_bytes(), space.capacity_bytes) >= EARLY_CHECKPOINT_PERCENT
                && pending_bytes > space.capacity_bytes / DIRTY_SPACE_DIVISOR
            {
                logged_bytes_at_request = logged_bytes;
                shared.checkpoint_request_notify.notify_one();
            }
        }
        tokio::time::sleep(MEASUREMENT_INTERVAL).await;
    }
}

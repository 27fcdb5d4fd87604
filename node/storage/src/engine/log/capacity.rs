//! Decides how large the log may be, and estimates how long it keeps a write.

use super::capacity_state::RateSample;
use crate::engine::maintenance::Maintenance;
use crate::engine::shared::EngineShared;
use crate::store::space::DiskSpace;

/// Startup reads the whole log, so it grows automatically only up to this size.
const AUTOMATIC_BYTES_MAX: u64 = 2 << 30;
/// The log may use the spare disk space divided by this value. Nodes that share a volume see each other's logs as used.
const SPARE_SPACE_DIVISOR: u64 = 8;
/// The log's indexes may use the cache size divided by this value.
const INDEX_MEMORY_DIVISOR: u64 = 16;
/// The index memory per block, at its peak during startup. Each sync ends a block, so blocks can be tiny.
const INDEX_BYTES_PER_BLOCK: u64 = 192;
/// An entry has about 128 bytes or more, and needs about 4 bytes of index memory.
const LOG_BYTES_PER_INDEX_BYTE: u64 = 32;
/// The log shrinks to keep the disk usage below this, down to the disk's size divided by `SHRUNK_LOG_DIVISOR`.
const DISK_PERCENT_MAX: u64 = 65;
const SHRUNK_LOG_DIVISOR: u64 = 32;
#[derive(Clone, Copy)]
struct Usage {
    log_bytes: u64,
    block_count: u64,
    directory_bytes: u64,
    free_bytes: u64,
}

impl Usage {
    fn automatic_limit_bytes(self, cache_bytes: u64) -> u64 {
        // A purge or a repair needs room for a copy of the database.
        let database_bytes = self.directory_bytes.saturating_sub(self.log_bytes);
        let spare_bytes = self.free_bytes.saturating_add(self.log_bytes).saturating_sub(2 * database_bytes);
        let block_bytes = self.log_bytes.checked_div(self.block_count).unwrap_or(64 << 10);
        let index_bytes_per_block = INDEX_BYTES_PER_BLOCK + block_bytes / LOG_BYTES_PER_INDEX_BYTE;
        let blocks_max = cache_bytes / INDEX_MEMORY_DIVISOR / index_bytes_per_block;
        (spare_bytes / SPARE_SPACE_DIVISOR)
            .min(blocks_max.saturating_mul(block_bytes))
            .min(AUTOMATIC_BYTES_MAX)
    }
}

fn affordable_bytes(space: DiskSpace, log_bytes: u64) -> u64 {
    let other_bytes = space.allocated_bytes().saturating_sub(log_bytes);
    (space.capacity_bytes / 100 * DISK_PERCENT_MAX)
        .saturating_sub(other_bytes)
        .max(space.capacity_bytes / SHRUNK_LOG_DIVISOR)
}

impl Maintenance {
    /// Lets the log exceed `log_disk_bytes_max` while disk space and memory are plentiful. Call this before
    /// starting the workers. Blocks on disk I/O.
    pub fn allow_log_growth(&self) {
        self.shared.log_capacity.lock().may_grow = true;
        self.shared.update_log_limit();
    }

    /// Returns the current size limit of the log on disk.
    #[must_use]
    pub fn log_limit_bytes(&self) -> u64 {
        self.shared.log_capacity.lock().limit_bytes
    }

    /// Returns how long the log keeps a write at the recent write rate. It is below the age limit.
    #[must_use]
    pub fn log_retention_ms(&self) -> u64 {
        let now = self.shared.sample_log_rate();
        self.shared.log_capacity.lock().retention_ms(now)
    }
}

impl EngineShared {
    /// Returns the log's new size limit. Blocks on disk I/O.
    pub(in crate::engine) fn update_log_limit(&self) -> u64 {
        let may_grow = self.log_capacity.lock().may_grow;
        let usage = may_grow.then(|| self.measure_usage()).flatten();
        let space = self.store.space().ok().flatten();
        let log_bytes = self.log.disk_and_unwritten_bytes().0;
        let sample = self.sample_log_rate();
        let mut capacity = self.log_capacity.lock();
        capacity.add_sample(sample);
        if let Some(usage) = usage {
            let automatic_bytes = usage.automatic_limit_bytes(self.config.cache_bytes_max() as u64);
            capacity.limit_bytes = automatic_bytes.max(self.config.log_disk_bytes_max);
        } else if !may_grow {
            capacity.limit_bytes = self.config.log_disk_bytes_max;
        }
        if let Some(space) = space {
            capacity.limit_bytes = capacity.limit_bytes.min(affordable_bytes(space, log_bytes));
        }
        capacity.limit_bytes
    }

    fn sample_log_rate(&self) -> RateSample {
        RateSample { at: self.env.clock.monotonic(), written_bytes: self.log.bytes_written_since_startup() }
    }

    /// A failed measurement, for example without a free file descriptor, only leaves the limit unchanged.
    fn measure_usage(&self) -> Option<Usage> {
        let free_bytes = self.store.free_bytes().ok()??;
        let directory_bytes = self.store.disk_bytes().ok()?;
        let log = self.log.state.lock();
        Some(Usage {
            log_bytes: log.disk_bytes,
            block_count: log.stored_block_sizes.len() as u64,
            directory_bytes,
            free_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn automatic_limit_follows_the_scarcest_resource() {
        let ample =
            Usage { log_bytes: GIB, block_count: 20_000, directory_bytes: 2 * GIB, free_bytes: 100 * GIB };
        assert_eq!(ample.automatic_limit_bytes(4 * GIB), 2 * GIB);
        assert_eq!(Usage { free_bytes: 5 * GIB, ..ample }.automatic_limit_bytes(4 * GIB), GIB / 2);
        assert_eq!(Usage { free_bytes: 0, ..ample }.automatic_limit_bytes(4 * GIB), 0);
        assert!(ample.automatic_limit_bytes(GIB / 8) < GIB / 4);
        assert!(Usage { block_count: 8_000_000, ..ample }.automatic_limit_bytes(4 * GIB) < GIB / 4);
    }

    #[test]
    fn log_does_not_count_on_free_space_inside_the_database() {
        let affordable = |directory_bytes, copy_bytes, reusable_bytes| {
            let space =
                DiskSpace::new(directory_bytes, copy_bytes, reusable_bytes, 32 * GIB - directory_bytes);
            affordable_bytes(space, 0)
        };
        assert_eq!(affordable(30 * GIB, 0, 20 * GIB), GIB);
        assert_eq!(affordable(20 * GIB, 10 * GIB, 0), affordable(10 * GIB, 0, 0));
    }
}

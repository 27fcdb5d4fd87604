//! The engine's settings and their validation.

use serde::{Deserialize, Serialize};
use sojourn_model::session::Partition;
use sojourn_model::session::limits::SessionLimits;

use super::error::EngineError;

/// The engine's limits and intervals. [`EngineConfig::default`] returns the documented defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EngineConfig {
    /// The number of session partitions. It must be a power of two up to 32,768, and cannot change after
    /// bootstrap. The default is 256.
    #[serde(skip)]
    pub partition_count: u32,
    /// The size limits for a session.
    #[serde(skip)]
    pub limits: SessionLimits,
    /// The size limits for the records that store a namespace's policy, or a user's logins and logouts.
    #[serde(skip)]
    pub global_limits: SessionLimits,
    /// The memory limit for cached records, in bytes. Changed records count toward it, but cannot be evicted
    /// until a checkpoint has written them to disk. The default, 0, means 256 MiB.
    ///
    /// `sojournd` interprets this setting differently: it is the memory budget of the whole process, of which
    /// the cache gets a share, and 0 derives the budget from the machine's memory.
    pub cache_bytes_max: usize,
    /// The maximum total size of the records that are waiting for a checkpoint, in bytes. Writes wait when it
    /// is exceeded. The default is 0, which means half of the cache, but at least 64 MiB. `sojournd`
    /// derives a different default from its memory budget.
    pub dirty_bytes_max: usize,
    /// The interval between checkpoints, in milliseconds. The default is 5,000.
    ///
    /// Under write load, a checkpoint may be postponed, but at least one runs every twelve intervals. It is
    /// not postponed once the log has grown by four times the size of the changed records, or by half of
    /// `log_disk_bytes_max`.
    pub checkpoint_interval_ms: u64,
    /// The maximum time for which a `BUFFERED` write stays unsynced, in milliseconds. The default is 100.
    pub sync_interval_ms: u64,
    /// How long a write to the log on disk may take before the node rejects logins and large updates, in
    /// milliseconds. The default is 30,000.
    pub disk_timeout_ms: u64,
    /// The size at which a log block (a batch of log entries that are written together) is full, in bytes.
    /// The default is 64 KiB.
    pub block_bytes_max: usize,
    /// The maximum total size of the log entries that are not yet written to disk, in bytes. Writes wait when
    /// it is exceeded. The default is 32 MiB.
    pub log_pending_bytes_max: usize,
    /// The memory limit for recent log blocks, which are cached for peers that lag slightly, in bytes. The
    /// default is 8 MiB.
    pub log_memory_bytes_max: usize,
    /// The size limit for the log on disk, in bytes. Above the limit, the oldest log blocks are deleted once
    /// a checkpoint has stored their writes. The default is 256 MiB.
    pub log_disk_bytes_max: u64,
    /// The memory limit for the buffer of local writes that replication has not yet picked up for sending, in
    /// bytes. The default is 16 MiB.
    pub feed_bytes_max: usize,
    /// The memory limit for caching the last states of revoked and expired sessions, in bytes. The change
    /// feed reports these states. The default is 16 MiB.
    pub final_bytes_max: usize,
    /// The maximum number of idempotency keys that are remembered per partition.
    ///
    /// The default is 896, which is half the capacity of a hash table with 2,048 buckets. With more keys,
    /// repeated insertions and removals would make the table double its size.
    pub idempotency_items_max: usize,
    /// How long an idempotency key is remembered, in milliseconds. The default is 120,000.
    pub idempotency_window_ms: u64,
    /// The maximum allowed difference between this node's wall clock and its peers' clocks, in milliseconds.
    /// It also limits how far in the future a replicated write's timestamp may be. The default is 500.
    pub clock_offset_max_ms: u64,
    /// The memory limit for deferred writes (remote entries whose timestamps are too far in the future), in
    /// bytes. The default is 4 MiB.
    pub held_bytes_max: usize,
    /// How long to wait before deleting expired data, in milliseconds. The default is 60,000, and
    /// Twice `clock_offset_max_ms` is added to it.
    ///
    /// The wait starts at the absolute deadline for a whole record, and at the idle deadline for an idle
    /// session's content.
    pub removal_margin_ms: u64,
    /// How long the background sweep takes to check every record once for expiry and idleness, in
    /// milliseconds. The default is 600,000.
    pub sweep_interval_ms: u64,
    /// The minimum size of a record for which a checkpoint may write only the changed fields (a delta), in
    /// bytes. Smaller records are written in full, unless they were only touched. The default is 4 KiB.
    #[serde(skip)]
    pub base_bytes_min: usize,
    /// The maximum size of a delta (a record's changed fields, stored separately), as a percentage of the
    /// record's size. If the delta would be larger, the record is written in full. The default is 50.
    #[serde(skip)]
    pub delta_percent_max: usize,
    /// Whether to verify the storage engine's optimizations, and panic on a mismatch. This is slow, and is
    /// meant for tests and simulations.
    ///
    /// - A write that patches a record's bytes, or decodes only part of the record, must give the same result
    ///   as on the fully decoded session.
    /// - If a checkpoint stores only a record's changed fields, a restart must read back the same record.
    #[serde(skip)]
    pub verify_excerpts: bool,
}

impl Default for EngineConfig {
    fn default() -> Self {
        const MIB: usize = 1024 * 1024;
        Self {
            partition_count: 256,
            limits: SessionLimits::default(),
            global_limits: SessionLimits::for_policies_and_principals(),
            cache_bytes_max: 0,
            dirty_bytes_max: 0,
            checkpoint_interval_ms: 5_000,
            sync_interval_ms: 100,
            disk_timeout_ms: 30_000,
            block_bytes_max: 64 * 1024,
            log_pending_bytes_max: 32 * MIB,
            log_memory_bytes_max: 8 * MIB,
            log_disk_bytes_max: 256 * MIB as u64,
            feed_bytes_max: 16 * MIB,
            final_bytes_max: 16 * MIB,
            idempotency_items_max: 896,
            idempotency_window_ms: 120_000,
            clock_offset_max_ms: 500,
            held_bytes_max: 4 * MIB,
            removal_margin_ms: 60_000,
            sweep_interval_ms: 600_000,
            base_bytes_min: 4 * 1024,
            delta_percent_max: 50,
            verify_excerpts: cfg!(debug_assertions),
        }
    }
}

impl EngineConfig {
    /// Returns all session partitions, followed by the global partition, which stores policies and
    /// principals.
    pub fn partitions(&self) -> impl Iterator<Item = Partition> + use<> {
        (0..=self.partition_count).map_while(|number| u16::try_from(number).ok().map(Partition))
    }

    /// Returns the memory limit for cached records, in bytes. If the setting is 0, returns the default of 256
    /// MiB.
    #[must_use]
    pub fn cache_bytes_max(&self) -> usize {
        if self.cache_bytes_max == 0 { 256 << 20 } else { self.cache_bytes_max }
    }

    /// Returns the size limit for records that are waiting for a checkpoint, in bytes. If the setting is 0,
    /// returns half of the cache limit, but at least 64 MiB.
    #[must_use]
    pub fn dirty_bytes_max(&self) -> usize {
        // With a small limit, large sessions would trigger back-to-back checkpoints that each cover only a
        // few changes.
        if self.dirty_bytes_max == 0 {
            (self.cache_bytes_max() / 2).max(64 << 20)
        } else {
            self.dirty_bytes_max
        }
    }

    /// Returns the size limits for the records in `partition`.
    #[must_use]
    pub fn limits_for_partition(&self, partition: Partition) -> &SessionLimits {
        if partition == Partition::global(self.partition_count) { &self.global_limits } else { &self.limits }
    }

    /// Checks that all settings are within their allowed ranges.
    ///
    /// # Errors
    /// Returns [`SessionCommandError::InvalidArgument`](super::StepError::InvalidArgument) with the name of the setting
    /// and its allowed range.
    pub fn validate(&self) -> Result<(), EngineError> {
        let invalid = |field: &'static str, allowed: &str| Err(EngineError::invalid_argument(field, allowed));
        if let Err(error) = self.limits.validate() {
            return invalid("session limits:", &error.to_string());
        }
        if !self.partition_count.is_power_of_two() || self.partition_count > 32_768 {
            return invalid("partition_count", "must be a power of two from 1 to 32768");
        }
        let intervals = [
            ("checkpoint_interval_ms", self.checkpoint_interval_ms),
            ("sync_interval_ms", self.sync_interval_ms),
            ("sweep_interval_ms", self.sweep_interval_ms),
            ("disk_timeout_ms", self.disk_timeout_ms),
        ];
        for (field, interval_ms) in intervals {
            if !(1..=86_400_000).contains(&interval_ms) {
                return invalid(field, "must be from 1 to 86400000 milliseconds");
            }
        }
        if !(1_024..=16 * 1024 * 1024).contains(&self.block_bytes_max) {
            return invalid("block_bytes_max", "must be from 1 KiB to 16 MiB");
        }
        if self.log_pending_bytes_max < self.block_bytes_max {
            return invalid("log_pending_bytes_max", "must be at least block_bytes_max");
        }
        if self.log_disk_bytes_max < 4 * self.block_bytes_max as u64 {
            return invalid("log_disk_bytes_max", "must be at least four blocks of block_bytes_max");
        }
        Ok(())
    }
}

//! Keeps the process within its memory budget (`engine.cache_bytes_max`).
//!
//! The cache and the larger buffers get fixed shares of the budget. The remaining memory cannot be predicted:
//! it depends on the database, the connections and heap fragmentation. The node therefore also watches its
//! resident memory, and lowers the cache limit when that approaches the budget.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::telemetry::{
    available_memory_bytes, cache_bytes_for_memory_budget, default_record_cache_bytes, resident_memory_bytes,
};
use sojourn_base::transport::TransportLimits;
use sojourn_config::internal::Settings;
use sojourn_config::{ApiConfig, HttpConfig, RedisConfig};
use sojourn_replication::ReplicationConfig;
use sojourn_storage::engine::{Engine, EngineConfig};

/// How often resident memory is checked while it is above half of the budget.
const CHECK_INTERVAL_NEAR_BUDGET: Duration = Duration::from_millis(50);
const CHECK_INTERVAL_FAR_FROM_BUDGET: Duration = Duration::from_millis(500);

/// The least memory that is kept free below the budget. It absorbs the short-lived allocations of a checkpoint
/// or a compaction, which are too fast to make room for.
const HEADROOM_BYTES_MIN: usize = 48 << 20;

/// The cache limit never falls below this size, or checkpoints would run back to back.
const CACHE_LIMIT_BYTES_MIN: usize = 16 << 20;

/// The program, the smallest caches of the engine and the database, and the smallest headroom.
const FIXED_BYTES: usize = 112 << 20;
const INDEX_BYTES_MIN: usize = 16 << 20;

/// A waiting request uses about 4 KiB, so this ratio lets all of them use an eighth of the budget.
const BUDGET_BYTES_PER_IN_FLIGHT_REQUEST: usize = 32 << 10;
const IN_FLIGHT_REQUESTS_MIN: usize = 4_096;

/// With these ratios, the connections of one port use at most about a quarter of the budget.
const BUDGET_BYTES_PER_REDIS_CONNECTION: usize = 64 << 10;
const BUDGET_BYTES_PER_HTTP_CONNECTION: usize = 160 << 10;
const BUDGET_BYTES_PER_GRPC_CONNECTION: usize = 256 << 10;
/// A smaller budget does not lower the limits for clients any further.
const RECOMMENDED_BYTES_MIN: usize = 256 << 20;
/// Half of this fits the largest request.
const CLIENT_BUFFER_BYTES_MIN: usize = 64 << 20;

/// The memory that the whole process may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryBudget {
    process_bytes: usize,
}

impl MemoryBudget {
    /// Reads the budget from `engine.cache_bytes_max`, and replaces that setting with the cache's share. Also
    /// lowers the limits that still have their default values, if those are too high for the budget.
    pub(crate) fn divide(
        engine: &mut EngineConfig,
        replication: &mut ReplicationConfig,
        api: &mut ApiConfig,
    ) -> Self {
        let configured = engine.cache_bytes_max;
        let process_bytes = if configured == 0 {
            engine.cache_bytes_max = default_record_cache_bytes();
            // A cgroup's limit also covers kernel memory and file pages that are not written back yet.
            usize::try_from(available_memory_bytes() / 8 * 7).unwrap_or(usize::MAX)
        } else {
            engine.cache_bytes_max = cache_bytes_for_memory_budget(configured);
            configured
        };
        let defaults = EngineConfig::default();
        let shrink = |setting: &mut usize, default: usize, share: usize| {
            lower_if_default(setting, default, share.max(1 << 20));
        };
        let log_pending_share = (process_bytes / 32).max(engine.block_bytes_max);
        shrink(&mut engine.log_pending_bytes_max, defaults.log_pending_bytes_max, log_pending_share);
        shrink(&mut engine.log_memory_bytes_max, defaults.log_memory_bytes_max, process_bytes / 128);
        shrink(&mut engine.feed_bytes_max, defaults.feed_bytes_max, process_bytes / 32);
        shrink(&mut engine.final_bytes_max, defaults.final_bytes_max, process_bytes / 32);
        let defaults = ReplicationConfig::default();
        let send_buffer_share = (process_bytes / 32).max(replication.in_flight_bytes_max);
        shrink(&mut replication.buffer_bytes_max, defaults.buffer_bytes_max, send_buffer_share);
        shrink(&mut replication.forward_bytes_max, defaults.forward_bytes_max, process_bytes / 64);
        let calls_max = (process_bytes / BUDGET_BYTES_PER_IN_FLIGHT_REQUEST).max(IN_FLIGHT_REQUESTS_MIN);
        lower_if_default(&mut api.calls_max, ApiConfig::default().calls_max, calls_max);
        if engine.dirty_bytes_max == 0 {
            engine.dirty_bytes_max = (engine.cache_bytes_max / 4 * 3).max(CACHE_LIMIT_BYTES_MIN);
        }
        Self { process_bytes }
    }

    /// Lowers the limits on connections and their buffers that still have their default values.
    pub(crate) fn limit_clients(self, config: &mut Settings) {
        let bytes = self.process_bytes.max(RECOMMENDED_BYTES_MIN);
        let defaults = TransportLimits::default();
        lower_if_default(
            &mut config.redis.connections_max,
            RedisConfig::default().connections_max,
            bytes / BUDGET_BYTES_PER_REDIS_CONNECTION,
        );
        lower_if_default(
            &mut config.http.connections_max,
            HttpConfig::default().connections_max,
            bytes / BUDGET_BYTES_PER_HTTP_CONNECTION,
        );
        lower_if_default(
            &mut config.transport.connections_max,
            defaults.connections_max,
            bytes / BUDGET_BYTES_PER_GRPC_CONNECTION,
        );
        lower_if_default(
            &mut config.transport.client_buffer_bytes_max,
            defaults.client_buffer_bytes_max,
            CLIENT_BUFFER_BYTES_MIN.max(bytes / 8),
        );
    }

    /// Returns the memory that is left once the cache has shrunk completely. Buffers may use a quarter of the budget.
    fn index_bytes_max(self) -> usize {
        (self.process_bytes / 4 * 3).saturating_sub(FIXED_BYTES).max(INDEX_BYTES_MIN)
    }

    /// Adjusts the engine's cache limit for as long as the future is polled. Has no effect on a system
    /// that does not report resident memory.
    pub(crate) async fn enforce(self, engine: Arc<Engine>) {
        let mut controller = CacheLimitController::new(self.process_bytes);
        let mut has_warned = false;
        loop {
            // The measurement can fail temporarily, for example while the process has no free file descriptor.
            let Some(resident_bytes) = resident_memory_bytes() else {
                tokio::time::sleep(CHECK_INTERVAL_FAR_FROM_BUDGET).await;
                continue;
            };
            let is_exhausted = resident_bytes + HEADROOM_BYTES_MIN / 3 > self.process_bytes;
            engine.monitor().set_index_memory(self.index_bytes_max() as u64, is_exhausted);
            let limit = engine.maintenance().cache_limit_bytes();
            let next_limit = controller.next_limit(limit, engine.maintenance().cache_bytes(), resident_bytes);
            if limit.min(next_limit) < engine.config().cache_bytes_max() {
                let engine = engine.clone();
                // Evicting many records takes too long for a worker thread. This fails only at shutdown.
                let _ = tokio::task::spawn_blocking(move || {
                    engine.maintenance().set_cache_limit_bytes(next_limit);
                    engine.maintenance().evict_ahead();
                })
                .await;
            }
            if resident_bytes > self.process_bytes && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    resident_bytes,
                    budget_bytes = self.process_bytes,
                    "the process exceeds its memory budget; raise engine.cache_bytes_max or the memory limit"
                );
            }
            let is_near = resident_bytes > self.process_bytes / 2;
            let interval = if is_near { CHECK_INTERVAL_NEAR_BUDGET } else { CHECK_INTERVAL_FAR_FROM_BUDGET };
            tokio::time::sleep(interval).await;
        }
    }
}

fn lower_if_default(setting: &mut usize, default: usize, share: usize) {
    if *setting == default {
        *setting = default.min(share);
    }
}

/// Computes cache limits that keep resident memory at or below a target.
struct CacheLimitController {
    target_bytes: usize,
    /// The highest resident memory for which the cache has already been shrunk.
    ///
    /// Eviction frees small blocks all over the heap. Their pages drain only as records are
    /// replaced, so resident memory lags behind. Only further growth may therefore shrink the cache again.
    compensated_bytes: usize,
}

impl CacheLimitController {
    fn new(process_bytes: usize) -> Self {
        let headroom = (process_bytes / 8).max(HEADROOM_BYTES_MIN);
        let target_bytes = process_bytes.saturating_sub(headroom);
        Self { target_bytes, compensated_bytes: target_bytes }
    }

    fn next_limit(&mut self, limit: usize, cache_bytes: usize, resident_bytes: usize) -> usize {
        if resident_bytes > self.compensated_bytes {
            let growth = resident_bytes - self.compensated_bytes;
            self.compensated_bytes = resident_bytes;
            return limit.min(cache_bytes).saturating_sub(growth).max(CACHE_LIMIT_BYTES_MIN.min(limit));
        }
        let spare_bytes = self.target_bytes.saturating_sub(resident_bytes);
        // A brief dip is normal, and must not make the same peak shrink the cache again.
        if spare_bytes > HEADROOM_BYTES_MIN / 4 {
            self.compensated_bytes = self.target_bytes;
        }
        // Grow slowly, and only by memory that the cache has not been offered yet.
        limit.max(limit.saturating_add(spare_bytes / 32).min(cache_bytes + spare_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn small_budget_shrinks_only_default_buffers() {
        let mut small =
            EngineConfig { cache_bytes_max: 256 * MIB, final_bytes_max: 20 * MIB, ..EngineConfig::default() };
        let mut api = ApiConfig::default();
        let mut replication = ReplicationConfig::default();
        MemoryBudget::divide(&mut small, &mut replication, &mut api);
        assert_eq!((replication.buffer_bytes_max, replication.forward_bytes_max), (8 * MIB, 4 * MIB));
        replication.validate().unwrap();
        assert_eq!(api.calls_max, 8_192);
        assert_eq!(small.cache_bytes_max, 128 * MIB);
        assert_eq!((small.log_pending_bytes_max, small.final_bytes_max), (8 * MIB, 20 * MIB));
        assert!(small.dirty_bytes_max() < small.cache_bytes_max);
        small.validate().unwrap();

        let mut large = EngineConfig { cache_bytes_max: 8_192 * MIB, ..EngineConfig::default() };
        let mut replication = ReplicationConfig::default();
        MemoryBudget::divide(&mut large, &mut replication, &mut ApiConfig::default());
        assert_eq!(replication, ReplicationConfig::default());
        assert_eq!(large.log_pending_bytes_max, EngineConfig::default().log_pending_bytes_max);
    }

    #[test]
    fn cache_shrinks_once_for_each_growth_and_recovers() {
        let mut controller = CacheLimitController::new(1_024 * MIB);
        let target = 896 * MIB;
        assert_eq!(controller.next_limit(640 * MIB, 600 * MIB, target), 640 * MIB);
        assert_eq!(controller.next_limit(640 * MIB, 600 * MIB, target + 10 * MIB), 590 * MIB);
        assert_eq!(controller.next_limit(590 * MIB, 590 * MIB, target + 10 * MIB), 590 * MIB);
        assert_eq!(controller.next_limit(590 * MIB, 590 * MIB, target + 15 * MIB), 585 * MIB);
        assert_eq!(controller.next_limit(585 * MIB, 585 * MIB, 2_000 * MIB), CACHE_LIMIT_BYTES_MIN);
        assert_eq!(controller.next_limit(16 * MIB, 16 * MIB, target - 320 * MIB), 26 * MIB);
        assert_eq!(controller.next_limit(26 * MIB, 26 * MIB, target + MIB), 25 * MIB);
    }
}

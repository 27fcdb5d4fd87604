//! Statistics that appear both in a node's metrics and in its status response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sojourn_base::telemetry::{HistogramSnapshot, RequestMethod};
use sojourn_model::session::Partition;
use sojourn_proto::cluster::v1 as pb;
use sojourn_storage::engine::EngineStats;
use sojourn_storage::store::Store;

use super::handler::RequestHandler;

/// How long a statistic waits for a stalled disk. A disk that is only full responds within this time.
const STALLED_DISK_WAIT: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct DiskUsage {
    pub(super) used_bytes: u64,
    pub(super) free_bytes: Option<u64>,
    pub(super) corrupt_databases: u64,
}

impl RequestHandler {
    /// Abandons `query` during a stall, so that the status and the metrics can still report the stall.
    pub(super) async fn unless_disk_stalls<T>(&self, query: impl Future<Output = T>) -> Option<T> {
        let mut query = std::pin::pin!(query);
        loop {
            match tokio::time::timeout(STALLED_DISK_WAIT, &mut query).await {
                Ok(result) => return Some(result),
                Err(_) if self.coordinator.engine.monitor().is_disk_stalled() => return None,
                Err(_) => {}
            }
        }
    }

    pub(super) async fn live_session_count(&self) -> Option<u64> {
        // Each abandoned read would occupy a thread until the stall ends.
        if self.coordinator.engine.monitor().is_disk_stalled() {
            return None;
        }
        self.unless_disk_stalls(self.request_service.estimate_live_sessions()).await?.ok()
    }

    /// Measures the data directory on a blocking thread. What cannot be measured has its default value.
    pub(super) async fn disk_usage(&self, store: &Arc<dyn Store>) -> DiskUsage {
        let store = store.clone();
        let query = move || DiskUsage {
            used_bytes: store.disk_bytes().unwrap_or_default(),
            free_bytes: store.free_bytes().unwrap_or_default(),
            corrupt_databases: store.corrupt_database_count().unwrap_or_default(),
        };
        self.unless_disk_stalls(self.coordinator.env.spawn.run_blocking(query))
            .await
            .flatten()
            .unwrap_or_default()
    }

    /// Returns how far this node may be behind on each region's logouts. With a lag of 2 seconds, it may be
    /// missing the logouts of the last 2 seconds. Each lag is the maximum over this node's partitions, or
    /// `None` if it is unknown for any of them.
    pub(super) fn revocation_lag_by_region(&self) -> BTreeMap<String, Option<Duration>> {
        let now = self.coordinator.env.clock.monotonic();
        let count = u16::try_from(self.coordinator.partition_count).unwrap_or(u16::MAX);
        let mut max_lags: BTreeMap<String, Option<Duration>> = BTreeMap::new();
        // The range is inclusive so that it covers the global partition, whose number equals the partition
        // count.
        for partition in (0..=count)
            .map(Partition)
            .filter(|partition| self.coordinator.router.serves_partition(*partition))
        {
            for (region, as_of) in self.replication.fresh_as_of(partition) {
                let lag = as_of.map(|as_of| now.saturating_sub(as_of));
                let max_lag = max_lags.entry(region).or_insert(Some(Duration::ZERO));
                *max_lag = max_lag.zip(lag).map(|(max_lag, lag)| max_lag.max(lag));
            }
        }
        max_lags
    }

    pub(super) fn encode_revocation_lags(&self) -> Vec<pb::RevocationsAge> {
        let encode = |(region, age): (String, Option<Duration>)| pb::RevocationsAge {
            region,
            age_ms: age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        };
        self.revocation_lag_by_region().into_iter().map(encode).collect()
    }

    pub(super) fn encode_request_latencies(&self) -> Vec<pb::CallDurations> {
        let encode = |HistogramSnapshot { method, succeeded, counts, sum_us }| pb::CallDurations {
            method: String::from(method),
            succeeded,
            counts: counts.to_vec(),
            sum_us,
        };
        self.coordinator.counters.latencies().snapshots().into_iter().map(encode).collect()
    }

    pub(super) fn encode_expiry_and_logout_counts(&self, stats: &EngineStats) -> pb::SessionEnds {
        pb::SessionEnds {
            idle: stats.lapsed_sessions,
            absolute: stats.expired_sessions,
            revoked: self.coordinator.counters.latencies().successes(RequestMethod::Revoke),
        }
    }
}

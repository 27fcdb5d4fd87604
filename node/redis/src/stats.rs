//! The uptime and the cached key counts that `INFO` reports.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::Clock;
use sojourn_base::status::Failure;
use sojourn_service::access::Role;
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::{KeyCount, RedisKeyService};

/// The minimum time for which the key counts in the `INFO` reply are cached. Caching avoids frequent
/// recounts, because many clients send `INFO` each time they connect.
const KEY_COUNT_CACHE_TTL_MIN: Duration = Duration::from_millis(900);
/// Key counts are cached for at least this many times as long as it took to count the keys. With a ratio of
/// 20, the node spends at most 5% of its time counting.
const CACHE_TTL_TO_COUNTING_TIME_RATIO: u32 = 20;

/// The key counts by database number.
type KeyCounts = BTreeMap<usize, KeyCount>;

pub(super) struct ServerInfoStats {
    /// The server's start time on the monotonic clock.
    pub(super) server_started_at: Duration,
    cached_key_counts: Mutex<KeyCounts>,
    /// The monotonic time at which the cached key counts expire. The request that recounts the keys holds
    /// this lock, so that only one recount runs at a time.
    next_refresh_at: tokio::sync::Mutex<Duration>,
}

impl ServerInfoStats {
    pub(super) fn new(server_started_at: Duration) -> Self {
        Self {
            server_started_at,
            cached_key_counts: Mutex::default(),
            next_refresh_at: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the cached key counts, and refreshes them first if they have expired. Returns the old counts
    /// if another request is refreshing them, or if the refresh fails.
    pub(super) async fn key_counts(
        &self,
        clock: &dyn Clock,
        key_service: &RedisKeyService,
        namespace_by_database: &[String],
    ) -> KeyCounts {
        let start = clock.monotonic();
        if let Ok(mut refresh_at) = self.next_refresh_at.try_lock()
            && start >= *refresh_at
        {
            if let Ok(counts) = count_keys(key_service, namespace_by_database).await {
                *self.cached_key_counts.lock() = counts;
            }
            *refresh_at = start
                + KEY_COUNT_CACHE_TTL_MIN
                    .max(clock.monotonic().saturating_sub(start) * CACHE_TTL_TO_COUNTING_TIME_RATIO);
        }
        self.cached_key_counts.lock().clone()
    }
}

async fn count_keys(
    key_service: &RedisKeyService,
    namespace_by_database: &[String],
) -> Result<KeyCounts, Failure> {
    let caller = key_service.internal_caller();
    let in_use = key_service.namespaces_in_sampled_records().await?;
    let mut counts = KeyCounts::new();
    for (database, namespace) in namespace_by_database.iter().enumerate() {
        if database == 0 || in_use.contains(namespace) {
            let permit = RequestPermit::acquire(&caller, "info", Role::Read, namespace)?;
            counts.insert(database, key_service.estimate_key_count(&permit).await?);
        }
    }
    Ok(counts)
}

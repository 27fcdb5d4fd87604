//! The statistics of `INFO` that are not plain counters.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::status::Failure;
use sojourn_service::access::Role;
use sojourn_service::service::Permit;
use sojourn_service::service::keys::KeyCount;

use super::client::Shared;

/// Key counts are reused for at least this long, because many clients send `INFO` on every connect.
const COUNTS_TTL_MIN: Duration = Duration::from_millis(900);
/// Slow counts are reused for this multiple of the time that they took, which bounds their share of the CPU.
const COUNTS_TTL_FACTOR: u32 = 20;

/// By database.
type KeyCounts = BTreeMap<usize, KeyCount>;

pub(super) struct Stats {
    /// On the monotonic clock.
    pub(super) started_at: Duration,
    key_counts: Mutex<KeyCounts>,
    /// When the counts expire. Locked during a refresh.
    refresh_at: tokio::sync::Mutex<Duration>,
}

impl Stats {
    pub(super) fn new(started_at: Duration) -> Self {
        Self { started_at, key_counts: Mutex::default(), refresh_at: tokio::sync::Mutex::default() }
    }

    /// Returns the previous counts while another request refreshes them, or if the refresh fails.
    pub(super) async fn key_counts(&self, shared: &Shared) -> KeyCounts {
        let clock = &shared.env.clock;
        let start = clock.monotonic();
        if let Ok(mut refresh_at) = self.refresh_at.try_lock()
            && start >= *refresh_at
        {
            if let Ok(counts) = count_keys(shared).await {
                *self.key_counts.lock() = counts;
            }
            *refresh_at =
                start + COUNTS_TTL_MIN.max(clock.monotonic().saturating_sub(start) * COUNTS_TTL_FACTOR);
        }
        self.key_counts.lock().clone()
    }
}

async fn count_keys(shared: &Shared) -> Result<KeyCounts, Failure> {
    let caller = shared.keys.internal_caller();
    let in_use = shared.keys.sample_namespaces().await?;
    let mut counts = KeyCounts::new();
    for (database, namespace) in shared.namespaces.iter().enumerate() {
        if database == 0 || in_use.contains(namespace) {
            let permit = Permit::request(&caller, "info", Role::Read, namespace)?;
            counts.insert(database, shared.keys.estimate(&permit).await?);
        }
    }
    Ok(counts)
}

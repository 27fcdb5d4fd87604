//! Simulates disk latency, and counts failed disk operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::env::{Rng, SeedableRng, StdRng};
use sojourn_node::store::{Batch, KeyValuePair, Store, StoreError, Tree};

use crate::internal::plan::LatencyRange;

/// A longer delay is a stall, which ends with its fault.
const UNINTERRUPTED_DELAY_MAX: Duration = Duration::from_secs(1);
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The latency model of a simulated disk.
pub(crate) struct DiskLatencyModel {
    base_latency: LatencyRange,
    rng: Mutex<StdRng>,
    extra_latency_ms: AtomicU64,
    delayed_operation_count: AtomicU64,
}

impl DiskLatencyModel {
    pub(crate) fn new(base_latency: LatencyRange, seed: u64) -> Arc<Self> {
        let rng = Mutex::new(StdRng::seed_from_u64(seed));
        Arc::new(Self {
            base_latency,
            rng,
            extra_latency_ms: AtomicU64::new(0),
            delayed_operation_count: AtomicU64::new(0),
        })
    }

    /// Adds `extra_ms` milliseconds to every later disk operation.
    pub(crate) fn set_extra_latency_ms(&self, extra_ms: u64) {
        self.extra_latency_ms.store(extra_ms, Ordering::Relaxed);
        self.delayed_operation_count.store(0, Ordering::Relaxed);
    }

    /// Returns the number of operations that were delayed since the extra latency was set.
    pub(crate) fn delayed_operation_count(&self) -> u64 {
        self.delayed_operation_count.load(Ordering::Relaxed)
    }

    pub(crate) async fn delay_operation(&self, latency: Duration) {
        let is_faulty = || self.extra_latency_ms.load(Ordering::Relaxed) > 0;
        if latency > UNINTERRUPTED_DELAY_MAX && is_faulty() {
            let recovery = async {
                while is_faulty() {
                    tokio::time::sleep(STALL_CHECK_INTERVAL).await;
                }
            };
            let _ = tokio::time::timeout(latency, recovery).await;
        } else {
            tokio::time::sleep(latency).await;
        }
    }

    pub(crate) fn sample_latency(&self) -> Duration {
        let extra_ms = self.extra_latency_ms.load(Ordering::Relaxed);
        if extra_ms > 0 {
            self.delayed_operation_count.fetch_add(1, Ordering::Relaxed);
        }
        let LatencyRange { latency_us_min, latency_us_max } = self.base_latency;
        let base_us = self.rng.lock().random_range(latency_us_min..=latency_us_max.max(latency_us_min));
        Duration::from_micros(base_us) + Duration::from_millis(extra_ms)
    }
}

/// A `Store` wrapper that counts failed operations.
pub(crate) struct ErrorCountingStore<S> {
    pub(crate) inner: S,
    pub(crate) error_count: Arc<AtomicU64>,
}

impl<S> ErrorCountingStore<S> {
    fn count_if_error<T>(&self, outcome: Result<T, StoreError>) -> Result<T, StoreError> {
        if outcome.is_err() {
            self.error_count.fetch_add(1, Ordering::Relaxed);
        }
        outcome
    }
}

impl<S: Store> Store for ErrorCountingStore<S> {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.count_if_error(self.inner.get(tree, key))
    }

    fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        self.count_if_error(self.inner.apply(batch))
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        to: &[u8],
        items_max: usize,
    ) -> Result<Vec<KeyValuePair>, StoreError> {
        self.count_if_error(self.inner.scan(tree, from, to, items_max))
    }

    fn last_before(&self, tree: Tree, to: &[u8]) -> Result<Option<KeyValuePair>, StoreError> {
        self.count_if_error(self.inner.last_before(tree, to))
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.count_if_error(self.inner.sync())
    }

    fn sync_log(&self) -> Result<(), StoreError> {
        self.count_if_error(self.inner.sync_log())
    }

    fn disk_bytes(&self) -> Result<u64, StoreError> {
        // Errors are not counted here. Only status reports use this value, so the node does not learn of a
        // disk failure from it.
        self.inner.disk_bytes()
    }
}

//! What one client is using at this node: its request rate, its requests in flight and its connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use sojourn_base::rate_limiter::RateLimiter;

#[derive(Default)]
pub(super) struct Usage {
    pub(super) requests: RateLimiter,
    /// Audit lines for denied requests.
    pub(super) denials: RateLimiter,
    pub(super) in_flight: Gauge,
    pub(super) redis_connections: Gauge,
}

#[derive(Default)]
pub(super) struct Gauge(Arc<AtomicU32>);

/// Counts against a client's limit until it is dropped.
pub struct Counted(Arc<AtomicU32>);

impl Gauge {
    /// `None` if the limit is reached.
    pub(super) fn add(&self, limit: u32) -> Option<Counted> {
        let add = |count| (count < limit).then(|| count + 1);
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Counted(self.0.clone()))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

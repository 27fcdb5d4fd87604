//! Tracks one client's usage of this node: its request rate, in-flight requests and connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use sojourn_base::rate_limiter::RateLimiter;

#[derive(Default)]
pub(super) struct PerClientLimiters {
    pub(super) request_rate_limiter: RateLimiter,
    /// Limits how many audit lines the client's denied requests produce.
    pub(super) denial_log_limiter: RateLimiter,
    pub(super) in_flight_requests: ConcurrencyCounter,
    /// Logouts are counted separately, so that other requests cannot get them rejected.
    pub(super) logout_rate_limiter: RateLimiter,
    pub(super) in_flight_logouts: ConcurrencyCounter,
    pub(super) redis_connections: ConcurrencyCounter,
    pub(super) http_connections: ConcurrencyCounter,
}

/// Counts the requests or connections that a client currently has open.
#[derive(Default)]
pub(super) struct ConcurrencyCounter(Arc<AtomicU32>);

/// A guard that counts one request or connection against a client's limit until it is dropped.
pub struct ClientConcurrencyPermit(Arc<AtomicU32>);

impl ConcurrencyCounter {
    /// Increments the count and returns a guard that decrements it on drop. Returns `None` if the count has
    /// reached `limit`.
    pub(super) fn try_acquire(&self, limit: u32) -> Option<ClientConcurrencyPermit> {
        let add = |count| (count < limit).then(|| count + 1);
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(ClientConcurrencyPermit(self.0.clone()))
    }
}

impl Drop for ClientConcurrencyPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

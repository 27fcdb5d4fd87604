//! An estimate of the cluster's wall clock. The client checks expiry against this estimate, because the local
//! wall clock may be wrong.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;

use crate::runtime;

/// The value of `cluster_time_at_client_start_ms` while no node has reported the cluster's time yet.
const CLUSTER_TIME_UNKNOWN: u64 = 0;

/// The cluster's wall clock, as last reported by a node and advanced with the local monotonic clock.
///
/// Any node's time is good enough, because a node stops serving requests when its clock skew exceeds the
/// limit.
pub(crate) struct ClusterClock {
    monotonic_reference_time: Instant,
    /// The cluster's time at `started_at`, in milliseconds since the Unix epoch.
    cluster_time_at_client_start_ms: AtomicU64,
}

impl ClusterClock {
    pub(crate) fn new() -> Self {
        Self {
            monotonic_reference_time: runtime::now(),
            cluster_time_at_client_start_ms: AtomicU64::new(CLUSTER_TIME_UNKNOWN),
        }
    }

    /// Sets the clock to the time that a node reported in a response. Does nothing if `node_time_ms` is 0,
    /// which means that an older node reported no time.
    ///
    /// The reported time is treated as the time at `sent_at`, when the request was sent. The clock therefore
    /// runs ahead by up to the request's latency, and never behind. As a result, the client extends idle
    /// timeouts too early rather than too late.
    pub(crate) fn sync_to_node_time(&self, node_time_ms: u64, sent_at: Instant) {
        if node_time_ms > 0 {
            let started_at_ms = node_time_ms.saturating_sub(self.ms_since_start(sent_at));
            self.cluster_time_at_client_start_ms.store(started_at_ms, Ordering::Relaxed);
        }
    }

    /// Returns the cluster's current time, in milliseconds since the Unix epoch. Falls back to the local wall
    /// clock until a node has reported its time.
    #[cfg(any(feature = "tokens", feature = "web"))]
    pub(crate) fn now_ms(&self) -> u64 {
        self.instant_to_cluster_time_ms(runtime::now())
    }

    /// Returns the cluster's time at `instant`, in milliseconds since the Unix epoch. `instant` must not
    /// precede the creation of this clock.
    pub(crate) fn instant_to_cluster_time_ms(&self, instant: Instant) -> u64 {
        match self.cluster_time_at_client_start_ms.load(Ordering::Relaxed) {
            CLUSTER_TIME_UNKNOWN => runtime::wall_clock_ms(),
            started_at_ms => started_at_ms.saturating_add(self.ms_since_start(instant)),
        }
    }

    fn ms_since_start(&self, instant: Instant) -> u64 {
        let since_start = instant.saturating_duration_since(self.monotonic_reference_time);
        u64::try_from(since_start.as_millis()).unwrap_or(u64::MAX)
    }
}

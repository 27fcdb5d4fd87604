//! The node's settings for Redis keys.

use std::time::Duration;

use sojourn_base::telemetry::TraceSampler;

/// The settings that the released constructors have no parameter for.
#[derive(Clone, Copy, Debug, Default)]
pub struct RedisKeySettings {
    /// Whether a write fails if it misses the quorum of its namespace's policy.
    pub strict_consistency: bool,
    /// Whether a small TTL refresh is answered before it has replicated.
    pub lazy_ttl_refresh: bool,
    /// The wait for a command's start that indicates overload, or zero for no limit.
    pub queue_timeout: Duration,
    /// Selects the commands to trace.
    pub trace_sampler: TraceSampler,
}

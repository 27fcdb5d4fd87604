//! A node's observability: logs, traces, counters, readiness and resource usage.

mod config;
mod counters;
mod events;
mod latency;
mod logs;
mod macros;
mod readiness;
mod redis;
mod resources;
pub mod traces;

pub use config::{LogFormat, TelemetryConfig};
pub use counters::Counters;
pub use events::{LogEvent, LogEvents};
pub use latency::{HistogramSnapshot, LATENCY_BUCKET_BOUNDS_US, LatencyHistograms, Method};
pub use logs::Logs;
#[doc(hidden)]
pub use macros::LogTarget;
pub use readiness::Readiness;
pub use redis::CommandCountBatch;
pub use redis::{CommandStats, ConnectionCounts, RedisCounters, WriteDiscardReason};
pub use resources::{available_cpu_cores, default_record_cache_bytes};
pub use traces::{TraceParent, TraceSampler};
#[doc(hidden)]
pub use tracing;

pub use crate::env::process_cpu_us;
pub use resources::record_cache_bytes_for_budget;

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use {
    self::latency::{Durations, Observed},
    self::resources::record_bytes,
};

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use {self::latency::BOUNDS_US, self::resources::cores, self::traces::Traces};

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
pub use counters::RequestCounters;
pub use events::{LogEvent, LogEventBuffer};
pub use latency::{HistogramSnapshot, LATENCY_BUCKET_BOUNDS_US, LatencyHistograms, RequestMethod};
pub use logs::LoggingHandle;
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use logs::init_logs;
#[doc(hidden)]
pub use macros::LogTarget;
pub use readiness::Readiness;
pub use redis::{CommandCountBatch, CommandStats, ConnectionCounts, RedisCounters, WriteDiscardReason};
pub use resources::{
    available_cpu_cores, available_memory_bytes, cache_bytes_for_memory_budget, default_record_cache_bytes,
    resident_memory_bytes,
};
pub use traces::{TraceParent, TraceSampler};
#[doc(hidden)]
pub use tracing;

pub use crate::env::process_cpu_us;

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use {
    self::counters::Counters,
    self::events::LogEvents,
    self::latency::{BOUNDS_US, Durations, Method, Observed},
    self::logs::Logs,
    self::resources::{cores, record_bytes},
    self::traces::Traces,
};

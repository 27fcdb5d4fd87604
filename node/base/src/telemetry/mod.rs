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

#[doc(hidden)]
pub use crate::compat::telemetry::*;

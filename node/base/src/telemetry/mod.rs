//! A node's observability: logs, traces, counters, readiness and resource usage.

mod config;
mod counters;
mod durations;
mod events;
mod logs;
mod machine;
mod macros;
mod readiness;
mod redis;
pub mod traces;

pub use config::{LogFormat, TelemetryConfig};
pub use counters::Counters;
pub use durations::{BOUNDS_US, Durations, Method, Observed};
pub use events::{LogEvent, LogEvents};
pub use logs::Logs;
pub use machine::{cores, record_bytes};
#[doc(hidden)]
pub use macros::LogTarget;
pub use readiness::Readiness;
pub use redis::CommandTally;
pub use redis::{CommandCount, ConnectionCounts, DiscardRule, RedisCounters};
pub use traces::{TraceParent, Traces};
#[doc(hidden)]
pub use tracing;

pub use crate::env::process_cpu_us;
pub use machine::record_bytes_within;

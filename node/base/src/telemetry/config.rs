//! How a node logs and traces.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::config_error::ConfigError;

/// How a node logs and traces.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TelemetryConfig {
    /// `human` or `json`.
    pub log_format: LogFormat,
    /// What is logged, in `tracing`'s filter syntax, for example `info,sojourn_node::engine=debug`.
    pub log_filter: String,
    /// `http://host:port` or `https://host:port` of an OpenTelemetry collector that takes traces over gRPC.
    /// Default: empty, there is none.
    pub trace_endpoint: String,
    /// The CA of an `https://` collector, PEM. Default: empty, the system's root certificates.
    pub trace_ca_file: PathBuf,
    /// The share of calls that begin a trace if their callers have not begun one, 0 to 1. Default 0.01.
    pub trace_ratio: f64,
}

/// The form of a log line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One readable line.
    #[default]
    Human,
    /// One JSON object a line.
    Json,
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self {
            log_format: LogFormat::Human,
            // Raft calls each failed heartbeat an error. What ends it the node tells, and lost peers too.
            log_filter: "info,openraft=off".to_owned(),
            trace_endpoint: String::new(),
            trace_ca_file: PathBuf::new(),
            trace_ratio: 0.01,
        }
    }
}

impl TelemetryConfig {
    pub fn validate(&self) -> Result<(), ConfigError> {
        ConfigError::check_range("telemetry.trace_ratio", self.trace_ratio, 0.0, 1.0)
    }
}

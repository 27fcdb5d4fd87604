//! The `[telemetry]` section of the node's configuration.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::config_error::ConfigError;

/// The node's logging and tracing settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TelemetryConfig {
    /// The format of log lines: `human` or `json`.
    pub log_format: LogFormat,
    /// The log filter in `tracing`'s syntax, for example `info,sojourn_node::engine=debug`.
    pub log_filter: String,
    /// The `http://host:port` or `https://host:port` address of an OpenTelemetry collector that accepts
    /// traces over gRPC. The default is empty, which disables tracing.
    pub trace_endpoint: String,
    /// The PEM file with the CA of an `https://` collector. The default is empty, which uses the system's
    /// root certificates.
    pub trace_ca_file: PathBuf,
    /// The fraction of requests without a trace context that start a new trace, from 0 to 1. Defaults to
    /// 0.01.
    pub trace_ratio: f64,
}

/// The output format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text, one line per event.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self {
            log_format: LogFormat::Human,
            // openraft logs every failed heartbeat as an error. The node itself logs fatal Raft errors and
            // lost peers.
            log_filter: "info,openraft=off".to_owned(),
            trace_endpoint: String::new(),
            trace_ca_file: PathBuf::new(),
            trace_ratio: 0.01,
        }
    }
}

impl TelemetryConfig {
    /// Checks the telemetry settings. The error names the first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        ConfigError::check_range("telemetry.trace_ratio", self.trace_ratio, 0.0, 1.0)
    }
}

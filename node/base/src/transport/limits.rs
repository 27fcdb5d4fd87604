//! The `[transport]` section of the node's configuration file: connection limits and their defaults.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::config_error::ConfigError;

const WRITE_TIMEOUT_MS_MIN: u64 = 30_000;

/// Limits and timeouts for gRPC connections. Unless stated otherwise, they apply to both clients and nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TransportLimits {
    /// Maximum number of concurrent client connections. Further connections are closed. Connections from
    /// other nodes and from `operators` do not count toward this limit.
    pub connections_max: usize,
    /// Maximum memory for the requests and responses of all gRPC and Redis clients, in bytes. One connection
    /// may use at most half of it.
    pub client_buffer_bytes_max: usize,
    /// The certificate names of the clients that are exempt from `connections_max`, so that other clients
    /// cannot lock them out.
    pub operators: Vec<String>,
    /// Timeout for a TLS handshake, in milliseconds.
    pub handshake_timeout_ms: u64,
    /// Timeout for connecting to another node, in milliseconds.
    pub connect_timeout_ms: u64,
    /// Maximum number of concurrent requests and streams on one connection.
    pub streams_per_connection_max: u32,
    /// Maximum size of a request's headers, in bytes.
    pub header_list_bytes_max: u32,
    /// Maximum size of one request or response message, in bytes.
    pub message_bytes_max: usize,
    /// The HTTP/2 flow-control window of one stream, in bytes.
    pub stream_window_bytes: u32,
    /// The HTTP/2 flow-control window of one connection, in bytes.
    pub connection_window_bytes: u32,
    /// Maximum number of HTTP/2 streams on one connection that the caller has canceled (reset) before the
    /// node has accepted them. This limit protects against rapid reset attacks.
    pub pending_resets_max: usize,
    /// Interval between keepalive pings, in milliseconds.
    pub keepalive_interval_ms: u64,
    /// How long to wait for the response to a keepalive ping before closing the connection, in milliseconds.
    pub keepalive_timeout_ms: u64,
    /// The connection age at which the node asks the caller to reconnect, in milliseconds. 0 disables the
    /// limit.
    pub connection_age_max_ms: u64,
    /// How long in-flight requests have to finish after a connection reaches its maximum age, in
    /// milliseconds.
    pub connection_age_grace_ms: u64,
}

impl Default for TransportLimits {
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            client_buffer_bytes_max: 256 << 20,
            operators: vec!["operator".to_owned()],
            handshake_timeout_ms: 10_000,
            connect_timeout_ms: 5_000,
            streams_per_connection_max: 1_024,
            header_list_bytes_max: 16 * 1024,
            message_bytes_max: 4 * 1024 * 1024,
            stream_window_bytes: 2 * 1024 * 1024,
            connection_window_bytes: 8 * 1024 * 1024,
            pending_resets_max: 64,
            keepalive_interval_ms: 10_000,
            keepalive_timeout_ms: 5_000,
            connection_age_max_ms: 24 * 60 * 60 * 1_000,
            connection_age_grace_ms: 60_000,
        }
    }
}

impl TransportLimits {
    /// Returns the maximum number of concurrent TLS handshakes.
    pub(super) fn concurrent_handshakes_max(&self) -> usize {
        (self.connections_max / 8).clamp(16, 1_024)
    }

    /// Returns how long a write may block on a peer that does not read. It is never shorter than the silence
    /// that the keepalive settings tolerate.
    pub fn write_timeout(&self) -> Duration {
        let silence_ms = self.keepalive_interval_ms.saturating_add(self.keepalive_timeout_ms);
        Duration::from_millis(silence_ms.max(WRITE_TIMEOUT_MS_MIN))
    }

    /// Checks that the limits are within their allowed ranges.
    pub fn validate(&self) -> Result<(), ConfigError> {
        const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
        let durations_ms = [
            ("handshake_timeout_ms", self.handshake_timeout_ms),
            ("connect_timeout_ms", self.connect_timeout_ms),
            ("keepalive_interval_ms", self.keepalive_interval_ms),
            ("keepalive_timeout_ms", self.keepalive_timeout_ms),
        ];
        for (field, value_ms) in durations_ms {
            ConfigError::check_range(&format!("transport.{field}"), value_ms, 1, DAY_MS)?;
        }
        // HTTP/2 windows are 31 bits wide.
        let http2_limits = [
            ("streams_per_connection_max", self.streams_per_connection_max, 1, 1 << 20),
            ("header_list_bytes_max", self.header_list_bytes_max, 1 << 10, 1 << 20),
            ("stream_window_bytes", self.stream_window_bytes, 1 << 16, i32::MAX as u32),
            ("connection_window_bytes", self.connection_window_bytes, 1 << 16, i32::MAX as u32),
        ];
        for (field, value, min, max) in http2_limits {
            ConfigError::check_range(&format!("transport.{field}"), value, min, max)?;
        }
        let sizes = [
            ("connections_max", self.connections_max, 1, 1 << 20),
            ("client_buffer_bytes_max", self.client_buffer_bytes_max, 32 << 20, usize::MAX >> 1),
            ("message_bytes_max", self.message_bytes_max, 1 << 10, 64 << 20),
            ("pending_resets_max", self.pending_resets_max, 1, 1 << 16),
        ];
        for (field, value, min, max) in sizes {
            ConfigError::check_range(&format!("transport.{field}"), value, min, max)?;
        }
        Ok(())
    }
}

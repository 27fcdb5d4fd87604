//! The `[api]` section of the configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sojourn_base::config_error::ConfigError;
use sojourn_base::security::identity::is_valid_name;
use sojourn_model::tokens::TokenAlgorithm;

use crate::redis::invalid_setting_error;
use crate::section::section;

section! {
    /// Every key of `[api]`.
    ApiSettings extends ApiConfig {
        /// Whether the operations port uses TLS.
        health_tls: bool = false,
        /// The PEM file with the certificate chain that the operations port presents instead of the node's. Setting it
        /// enables TLS.
        health_cert_file: PathBuf = PathBuf::new(),
        /// The PEM file with the private key of `health_cert_file`.
        health_key_file: PathBuf = PathBuf::new(),
    }
}

/// Settings for request limits, the change feed, and the HTTP port for health probes and metrics (the
/// operations port).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ApiConfig {
    /// Whether clients may create sessions with their own IDs, such as IDs that a web framework generates.
    /// Default: `false`.
    pub adopted_ids_allowed: bool,
    /// The timeout for a request that has no deadline, in milliseconds. Default: 5,000.
    pub call_timeout_default_ms: u64,
    /// The maximum request timeout, in milliseconds. Longer deadlines are reduced to this value. Default:
    /// 60,000.
    pub call_timeout_max_ms: u64,
    /// The maximum number of requests in flight on one `Pipeline` stream. Further requests wait. Default:
    /// 1,024.
    pub pipeline_calls_max: usize,
    /// The target size of a message on a `Pipeline` stream, which batches several responses, in bytes. The
    /// last response added may take the message over this size. Default: 64 KiB.
    pub pipeline_message_bytes: usize,
    /// The maximum number of requests that may be in flight concurrently on this node. Further requests are
    /// rejected. Default: 65,536.
    pub calls_max: usize,
    /// The maximum number of session IDs in one `BatchGet` request. Default: 256.
    pub batch_get_items_max: usize,
    /// The maximum rate at which this node asks other replicas about session IDs that it does not know, per
    /// second. Further requests for unknown IDs fail with a retryable error. Default: 1,000.
    pub lookups_per_second_max: u32,
    /// The maximum number of concurrent change feed streams. Further streams are rejected. Default: 256.
    pub feed_watches_max: usize,
    /// The target size of a change feed message, which batches several events, in bytes. The last event added
    /// may take the message over this size. Default: 64 KiB.
    pub feed_message_bytes: usize,
    /// How often a change feed scans for expired sessions, in milliseconds. Default: 5,000.
    pub feed_expiry_interval_ms: u64,
    /// How often a change feed that has no events to send updates the client's resume position (cursor), in
    /// milliseconds. The update is sent only if the position has advanced. Default: 10,000.
    pub feed_cursor_interval_ms: u64,
    /// How long a graceful shutdown waits for in-flight requests to finish and for peers to receive the
    /// latest writes, in milliseconds. Default: 5,000.
    pub drain_timeout_ms: u64,
    /// The `host:port` of the operations port, which serves health probes, metrics and the console.
    /// Default: empty, which disables the port.
    pub health_listen: String,
    /// The maximum number of concurrent connections to the HTTP port at `health_listen`. At the limit, a new
    /// connection evicts the one that has been idle longest. Default: 1,024.
    pub http_connections_max: usize,
    /// Additional host names that browsers may use to open the node's web console. Default: none.
    pub console_hosts: Vec<String>,
    /// The file that contains the password for the node's web console. Default: empty, which lets only
    /// API keys log in.
    pub console_password_file: PathBuf,
    /// The clients that may introspect and revoke tokens over HTTP. Maps each client name to its password
    /// file.
    pub token_clients: BTreeMap<String, PathBuf>,
    /// Whether `/metrics` and the web console require a login. If so, only clients that are listed in
    /// `token_clients` and have the `operate` role may read `/metrics`. Default: `false`.
    pub metrics_need_login: bool,
    /// The signing algorithm for access tokens. Default: `EdDSA`.
    pub token_algorithm: TokenAlgorithm,
    /// The `iss` claim of access tokens. Default: empty, which uses `sojourn://` and the cluster ID.
    pub token_issuer: String,
}

impl Default for ApiConfig {
    fn default() -> Self {
        Self {
            adopted_ids_allowed: false,
            call_timeout_default_ms: 5_000,
            call_timeout_max_ms: 60_000,
            pipeline_calls_max: 1_024,
            pipeline_message_bytes: 64 * 1024,
            calls_max: 65_536,
            batch_get_items_max: 256,
            lookups_per_second_max: 1_000,
            feed_watches_max: 256,
            feed_message_bytes: 64 * 1024,
            feed_expiry_interval_ms: 5_000,
            feed_cursor_interval_ms: 10_000,
            drain_timeout_ms: 5_000,
            health_listen: String::new(),
            http_connections_max: 1_024,
            console_hosts: Vec::new(),
            console_password_file: PathBuf::new(),
            token_clients: BTreeMap::new(),
            metrics_need_login: false,
            token_algorithm: TokenAlgorithm::default(),
            token_issuer: String::new(),
        }
    }
}

impl ApiSettings {
    /// Returns whether the operations port presents its own certificate instead of the node's.
    #[must_use]
    pub fn has_own_certificate(&self) -> bool {
        !self.health_cert_file.as_os_str().is_empty()
    }

    /// Returns whether the operations port uses TLS.
    #[must_use]
    pub fn uses_tls(&self) -> bool {
        self.health_tls || self.has_own_certificate()
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.has_own_certificate() == self.health_key_file.as_os_str().is_empty() {
            let allowed = "set if and only if api.health_cert_file is set";
            let actual = sojourn_files::text::display_path(&self.health_key_file);
            return Err(invalid_setting_error("api.health_key_file", &actual, allowed));
        }
        if let Some(client) = self.token_clients.keys().find(|client| !is_valid_name(client)) {
            return Err(ConfigError::OutOfRange {
                field: "api.token_clients".to_owned(),
                actual: format!("{client:?}"),
                allowed: "names of 1 to 64 characters from [a-z0-9_.-]".to_owned(),
            });
        }
        if let Some(host) = self.console_hosts.iter().find(|host| host.contains([':', '/', '*'])) {
            return Err(ConfigError::OutOfRange {
                field: "api.console_hosts".to_owned(),
                actual: format!("{host:?}"),
                allowed: "host names without a scheme, port or wildcard".to_owned(),
            });
        }
        if self.token_issuer.len() > 256 || !self.token_issuer.chars().all(|it| it.is_ascii_graphic()) {
            let allowed = "at most 256 printable ASCII characters without spaces, such as a URL";
            return Err(invalid_setting_error("api.token_issuer", &self.token_issuer, allowed));
        }
        let day_ms = 24 * 60 * 60 * 1_000;
        let check = ConfigError::check_range::<u64>;
        check("api.call_timeout_default_ms", self.call_timeout_default_ms, 1, self.call_timeout_max_ms)?;
        check("api.call_timeout_max_ms", self.call_timeout_max_ms, 1, day_ms)?;
        check("api.drain_timeout_ms", self.drain_timeout_ms, 0, day_ms)?;
        check("api.feed_expiry_interval_ms", self.feed_expiry_interval_ms, 10, day_ms)?;
        check("api.feed_cursor_interval_ms", self.feed_cursor_interval_ms, 10, day_ms)?;
        ConfigError::check_range("api.lookups_per_second_max", self.lookups_per_second_max, 1, 1_000_000)?;
        let check = ConfigError::check_range::<usize>;
        check("api.http_connections_max", self.http_connections_max, 1, 1 << 20)?;
        check("api.feed_watches_max", self.feed_watches_max, 0, 1 << 16)?;
        check("api.feed_message_bytes", self.feed_message_bytes, 1, 1 << 20)?;
        check("api.pipeline_calls_max", self.pipeline_calls_max, 1, 1 << 16)?;
        check("api.pipeline_message_bytes", self.pipeline_message_bytes, 1, 16 << 20)?;
        check("api.calls_max", self.calls_max, 1, 1 << 24)?;
        check("api.batch_get_items_max", self.batch_get_items_max, 1, 256)
    }
}

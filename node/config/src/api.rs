//! Limits of calls.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sojourn_base::config_error::ConfigError;
use sojourn_base::security::identity::valid_name;
use sojourn_model::tokens::TokenAlgorithm;

/// Limits of calls, with their defaults.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ApiConfig {
    /// Take session ids minted by applications' frameworks. Default: no.
    pub adopted_ids_allowed: bool,
    /// How long a call without a deadline may take, in milliseconds.
    pub call_timeout_default_ms: u64,
    /// The longest deadline that is honoured, in milliseconds; longer ones are cut to it.
    pub call_timeout_max_ms: u64,
    /// Calls under way on one `Pipeline` stream; the next one waits.
    pub pipeline_calls_max: usize,
    /// Answers that are put into one message of a `Pipeline`, in bytes, before the last one.
    pub pipeline_message_bytes: usize,
    /// Calls under way in the node that wait for something; further ones are refused.
    pub calls_max: usize,
    /// Ids in one `BatchGet`.
    pub batch_get_items_max: usize,
    /// Ids that are not known here and for which other replicas are asked, a second; callers who show further
    /// ones are told to try again. Default 1 000.
    pub lookups_per_second_max: u32,
    /// Change feeds (`Watch`) at one time; further ones are refused. Default 256.
    pub feed_watches_max: usize,
    /// Events that are put into one message of a feed, in bytes, before the last one. Default 64 KiB.
    pub feed_message_bytes: usize,
    /// How often a feed looks for sessions that have expired, in milliseconds. Default 5 000.
    pub feed_expiry_interval_ms: u64,
    /// How often a feed sends cursors that moved without an event, in milliseconds. Default 10 000.
    pub feed_cursor_interval_ms: u64,
    /// How long a stop waits for calls under way and for other nodes to take what was
    /// written, in milliseconds. Default 5 000.
    pub drain_timeout_ms: u64,
    /// `host:port` that answers plain HTTP with whether the node is alive (`/livez`) and takes calls
    /// (`/readyz`). Default: empty, none does.
    pub health_listen: String,
    /// Connections to `health_listen`. A further one closes the one that has been idle longest. Default 1,024.
    pub http_connections_max: usize,
    /// Further host names under which browsers may open the console. Default: none.
    pub console_hosts: Vec<String>,
    /// A file with the password for the console, the page at `health_listen`. Default: empty, the page shows the
    /// cluster and changes nothing.
    pub console_password_file: PathBuf,
    /// Services that may ask over HTTP whether access tokens are good, each with the file of its password.
    pub token_clients: BTreeMap<String, PathBuf>,
    /// `/metrics` answers only those of them that have the role `operate`, and the console shows nothing before a login.
    /// Default: no, both answer everybody.
    pub metrics_need_login: bool,
    /// How access tokens are signed. Default `EdDSA`.
    pub token_algorithm: TokenAlgorithm,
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
        }
    }
}

impl ApiConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if let Some(client) = self.token_clients.keys().find(|client| !valid_name(client)) {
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

//! The node's configuration file, which contains every limit and default and is validated at startup.
//!
//! Each subsystem defines its own section, and [`Config`] combines them. An unknown key or an out-of-range value is
//! an error that names the setting.
//!
//! Start with [`Config::parse`]. New settings belong in `extended.rs`.

mod access;
mod api;
mod audit;
mod compat;
mod cookie_format;
mod extended;
mod http;
mod node;
mod paths;
mod redis;
mod security_setting;

use std::path::Path;

use serde::{Deserialize, Serialize};
use sojourn_base::security::TlsFiles;
use sojourn_base::telemetry::TelemetryConfig;
use sojourn_base::transport::TransportLimits;
use sojourn_membership::MembershipConfig;
use sojourn_model::session::SessionLimits;
use sojourn_replication::ReplicationConfig;
use sojourn_storage::engine::EngineConfig;
use sojourn_storage::store::StoreConfig;

pub use self::http::{CookieFormat, GatewayConfig, HttpConfig, OidcProviderConfig, is_secure_url};
pub use access::AccessConfig;
pub use api::ApiConfig;
pub use audit::{AUDIT_FILE_COUNT_UPPER_BOUND, AuditConfig, AuditFailureAction};
#[doc(hidden)]
pub use cookie_format::ExtendedCookieFormat;
#[doc(hidden)]
pub use extended::{
    AccessExtensions, ApiExtensions, ConfigExtensions, EngineExtensions, ExtendedConfig, MinorityPolicy,
    RedisExtensions, ReplicationExtensions,
};
pub use node::{KeyFiles, NodeConfig};
pub use redis::{RedisConfig, RedisKeyPrefixConfig, WriteAfterDeleteRule};
#[doc(hidden)]
pub use security_setting::SecuritySetting;
pub use sojourn_base::config_error::ConfigError;

#[doc(hidden)]
pub use crate::compat::*;

/// A node's configuration. A file may omit any setting that has a default.
///
/// This struct has no field for newer settings, such as `replication.minority`. Parsing validates them,
/// but a node that is run from a `Config` uses their defaults. The same applies to `cookie_format = "django"`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The node's identity, addresses and data directory.
    pub node: NodeConfig,
    /// The certificate and key files for mutual TLS.
    pub tls: TlsFiles,
    /// The files that contain the node's secret keys, for encrypting its disk, hashing session IDs and
    /// signing tokens.
    pub keys: KeyFiles,
    /// Connection and HTTP/2 limits on the gRPC port.
    #[serde(default)]
    pub transport: TransportLimits,
    /// Size limits and timeouts for sessions.
    #[serde(default)]
    pub session: SessionLimits,
    /// Settings for memory use, the replication log and checkpoints.
    #[serde(default)]
    pub engine: EngineConfig,
    /// Settings for the on-disk database.
    #[serde(default)]
    pub store: StoreConfig,
    /// Settings for replicating sessions between nodes.
    #[serde(default)]
    pub replication: ReplicationConfig,
    /// Settings for the Raft-based cluster membership.
    #[serde(default)]
    pub membership: MembershipConfig,
    /// Settings for request limits, the change feed, and the HTTP port for health probes and metrics.
    #[serde(default)]
    pub api: ApiConfig,
    /// Access control for clients.
    #[serde(default)]
    pub access: AccessConfig,
    /// The audit log's location, rotation and failure handling.
    #[serde(default)]
    pub audit: AuditConfig,
    /// Settings for the port that serves clients with an API key.
    #[serde(default)]
    pub http: HttpConfig,
    /// Settings for the port that serves Redis clients.
    #[serde(default)]
    pub redis: RedisConfig,
    /// Settings for logging and tracing.
    #[serde(default)]
    pub telemetry: TelemetryConfig,
}

impl Config {
    /// Reads and validates a TOML configuration file.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid. The error names the file, and for an invalid setting also
    /// its value and the allowed values.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        ExtendedConfig::read(path).map(|config| config.base)
    }

    /// Parses and validates a configuration in TOML, expanding `~` and environment variables.
    ///
    /// # Errors
    /// Fails if the text is invalid. For an invalid setting, the error gives its name, its value and the
    /// allowed values.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        ExtendedConfig::parse(text).map(|config| config.base)
    }

    /// Checks that all settings are in range and consistent with each other.
    ///
    /// # Errors
    /// Returns the first invalid setting, with its value and the allowed values.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.node.validate()?;
        self.transport.validate()?;
        add_section_name_to_error("session", self.session.validate())?;
        add_section_name_to_error("engine", self.engine.validate())?;
        add_section_name_to_error("store", self.store.validate())?;
        add_section_name_to_error("replication", self.replication.validate())?;
        add_section_name_to_error("membership", self.membership.validate())?;
        self.api.validate()?;
        ConfigError::check_range("audit.file_bytes_max", self.audit.file_bytes_max, 1 << 20, 1 << 40)?;
        ConfigError::check_range("audit.files_max", self.audit.files_max, 1, AUDIT_FILE_COUNT_UPPER_BOUND)?;
        self.http.validate()?;
        self.redis.validate()?;
        self.telemetry.validate()
    }

    /// Returns a complete TOML configuration with all defaults, and example values for the settings that have
    /// no default.
    #[must_use]
    pub fn default_toml() -> String {
        let example = Self {
            node: NodeConfig::example(),
            tls: TlsFiles {
                cert_file: "node.pem".into(),
                key_file: "node.key".into(),
                ca_file: "ca.pem".into(),
                crl_file: None,
            },
            keys: KeyFiles { cluster_key_file: "cluster.key".into(), ..KeyFiles::default() },
            transport: TransportLimits::default(),
            session: SessionLimits::default(),
            engine: EngineConfig::default(),
            store: StoreConfig::default(),
            replication: ReplicationConfig::default(),
            membership: MembershipConfig::default(),
            api: ApiConfig::default(),
            access: AccessConfig::default(),
            audit: AuditConfig::default(),
            http: HttpConfig::default(),
            redis: RedisConfig::default(),
            telemetry: TelemetryConfig::default(),
        };
        toml::to_string(&example).unwrap_or_default()
    }
}

fn add_section_name_to_error<E: std::fmt::Display>(
    section: &'static str,
    outcome: Result<(), E>,
) -> Result<(), ConfigError> {
    outcome.map_err(|error| ConfigError::Section { section, detail: error.to_string() })
}

#[cfg(test)]
mod tests;

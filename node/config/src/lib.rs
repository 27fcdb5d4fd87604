//! The one configuration of a node: every limit and every default, validated at start.

mod access;
mod api;
mod audit;
mod node;
mod paths;
mod redis;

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

pub use access::AccessConfig;
pub use api::ApiConfig;
pub use audit::{AUDIT_FILES_MAX, AuditConfig, OnFailure};
pub use node::{KeyFiles, NodeConfig};
pub use redis::{AfterDelete, PrefixConfig, RedisConfig};
pub use sojourn_base::config_error::ConfigError;

/// Everything that can be set. A file may leave out what has a default.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Who the node is and where it lives.
    pub node: NodeConfig,
    /// Its certificate.
    pub tls: TlsFiles,
    /// The cluster's key.
    pub keys: KeyFiles,
    /// Limits of connections.
    #[serde(default)]
    pub transport: TransportLimits,
    /// Limits of sessions.
    #[serde(default)]
    pub session: SessionLimits,
    /// Memory, log and checkpoints.
    #[serde(default)]
    pub engine: EngineConfig,
    /// The disk.
    #[serde(default)]
    pub store: StoreConfig,
    /// Between nodes: sessions.
    #[serde(default)]
    pub replication: ReplicationConfig,
    /// Between nodes: who belongs to the cluster.
    #[serde(default)]
    pub membership: MembershipConfig,
    /// Limits of calls.
    #[serde(default)]
    pub api: ApiConfig,
    /// What clients may do.
    #[serde(default)]
    pub access: AccessConfig,
    /// The audit log.
    #[serde(default)]
    pub audit: AuditConfig,
    /// Redis clients.
    #[serde(default)]
    pub redis: RedisConfig,
    /// Logs.
    #[serde(default)]
    pub telemetry: TelemetryConfig,
}

impl Config {
    /// Reads and validates a TOML file.
    ///
    /// # Errors
    /// Names the file, and the field with what was given and what is allowed.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let shown = path.display().to_string();
        let text = sojourn_files::text::read(path)
            .map_err(|error| ConfigError::Unreadable { path: shown.clone(), detail: error.to_string() })?;
        let config = Self::parse(&text).map_err(|error| error.in_file(&shown))?;
        Ok(config)
    }

    /// Parses and validates TOML.
    ///
    /// # Errors
    /// Names the field with what was given and what is allowed.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let mut config: Self = sojourn_base::toml_file::parse(text)?;
        config.expand_home(std::env::home_dir().as_deref())?;
        config.node.fill_in(|name| std::env::var(name).ok())?;
        config.validate()?;
        Ok(config)
    }

    /// Refuses what cannot work.
    ///
    /// # Errors
    /// Names the field with what was given and what is allowed.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.node.validate()?;
        self.transport.validate()?;
        section("session", self.session.validate())?;
        section("engine", self.engine.validate())?;
        section("store", self.store.validate())?;
        section("replication", self.replication.validate())?;
        section("membership", self.membership.validate())?;
        self.api.validate()?;
        ConfigError::check_range("audit.file_bytes_max", self.audit.file_bytes_max, 1 << 20, 1 << 40)?;
        ConfigError::check_range("audit.files_max", self.audit.files_max, 1, AUDIT_FILES_MAX)?;
        self.redis.validate()?;
        self.telemetry.validate()
    }

    /// A complete file with every default, and examples where there is none.
    #[must_use]
    pub fn default_text() -> String {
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
            redis: RedisConfig::default(),
            telemetry: TelemetryConfig::default(),
        };
        toml::to_string(&example).unwrap_or_default()
    }
}

fn section<E: std::fmt::Display>(section: &'static str, outcome: Result<(), E>) -> Result<(), ConfigError> {
    outcome.map_err(|error| ConfigError::Section { section, detail: error.to_string() })
}

#[cfg(test)]
mod tests;

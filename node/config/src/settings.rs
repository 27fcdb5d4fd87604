//! Every setting of a node, and how a file is read and validated.

use std::path::Path;

use serde::{Deserialize, Serialize};
use sojourn_base::security::TlsFiles;
use sojourn_base::telemetry::TelemetryConfig;
use sojourn_base::transport::TransportLimits;
use sojourn_membership::MembershipConfig;
use sojourn_model::session::SessionLimits;
use sojourn_storage::store::StoreConfig;

use crate::access::AccessSettings;
use crate::api::ApiSettings;
use crate::engine::{DAY_MS, EngineSettings};
use crate::http::HttpSettings;
use crate::redis::RedisSettings;
use crate::replication::ReplicationSettings;
use crate::{AUDIT_FILE_COUNT_UPPER_BOUND, AuditConfig, ConfigError, KeyFiles, NodeConfig};

/// A node's configuration. A file may omit any setting that has a default.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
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
    pub engine: EngineSettings,
    /// Settings for the on-disk database.
    #[serde(default)]
    pub store: StoreConfig,
    /// Settings for replicating sessions between nodes.
    #[serde(default)]
    pub replication: ReplicationSettings,
    /// Settings for the Raft-based cluster membership.
    #[serde(default)]
    pub membership: MembershipConfig,
    /// Settings for request limits, the change feed, and the HTTP port for health probes and metrics.
    #[serde(default)]
    pub api: ApiSettings,
    /// Access control for clients.
    #[serde(default)]
    pub access: AccessSettings,
    /// The audit log's location, rotation and failure handling.
    #[serde(default)]
    pub audit: AuditConfig,
    /// Settings for the port that serves clients with an API key.
    #[serde(default)]
    pub http: HttpSettings,
    /// Settings for the port that serves Redis clients.
    #[serde(default)]
    pub redis: RedisSettings,
    /// Settings for logging and tracing.
    #[serde(default)]
    pub telemetry: TelemetryConfig,
}

impl Settings {
    /// Reads and validates a TOML configuration file.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid. The error names the file.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let display_path = path.display().to_string();
        let text = sojourn_files::text::read(path).map_err(|error| ConfigError::Unreadable {
            path: display_path.clone(),
            detail: error.to_string(),
        })?;
        Self::parse(&text).map_err(|error| error.in_file(&display_path))
    }

    /// Parses and validates a configuration in TOML, expanding `~` and environment variables.
    ///
    /// # Errors
    /// Returns the first invalid setting, with its value and the allowed values.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let mut settings: Self = sojourn_base::toml_file::parse(text)?;
        settings.expand_home_directory(std::env::home_dir().as_deref())?;
        settings.node.expand_variables(|name| std::env::var(name).ok())?;
        settings.validate()?;
        Ok(settings)
    }

    /// Checks that all settings are in range and consistent with each other.
    ///
    /// # Errors
    /// Returns the first invalid setting, with its value and the allowed values.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.node.validate()?;
        self.transport.validate()?;
        add_section_name_to_error("session", self.session.validate())?;
        add_section_name_to_error("engine", self.engine.to_config().validate())?;
        ConfigError::check_range("engine.log_age_ms_max", self.engine.log_age_ms_max, 1_000, 3_650 * DAY_MS)?;
        add_section_name_to_error("store", self.store.validate())?;
        add_section_name_to_error("replication", self.replication.validate())?;
        add_section_name_to_error("membership", self.membership.validate())?;
        self.api.validate()?;
        ConfigError::check_range("audit.file_bytes_max", self.audit.file_bytes_max, 1 << 20, 1 << 40)?;
        ConfigError::check_range("audit.files_max", self.audit.files_max, 1, AUDIT_FILE_COUNT_UPPER_BOUND)?;
        self.http.validate()?;
        self.validate_http_advertise()?;
        self.redis.validate()?;
        self.telemetry.validate()
    }

    /// Returns a complete TOML configuration with all defaults, and example values for the settings that have
    /// no default.
    #[must_use]
    pub fn default_toml() -> String {
        toml::to_string(&Self::example()).unwrap_or_default()
    }

    pub(crate) fn example() -> Self {
        Self {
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
            engine: EngineSettings::default(),
            store: StoreConfig::default(),
            replication: ReplicationSettings::default(),
            membership: MembershipConfig::default(),
            api: ApiSettings::default(),
            access: AccessSettings::default(),
            audit: AuditConfig::default(),
            http: HttpSettings::default(),
            redis: RedisSettings::default(),
            telemetry: TelemetryConfig::default(),
        }
    }
}

fn add_section_name_to_error<E: std::fmt::Display>(
    section: &'static str,
    outcome: Result<(), E>,
) -> Result<(), ConfigError> {
    outcome.map_err(|error| ConfigError::Section { section, detail: error.to_string() })
}

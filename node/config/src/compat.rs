//! The released [`Config`] as an adapter for `Settings`, and deprecated names. The crate root re-exports them.

#![allow(deprecated, reason = "deprecated items refer to each other")]

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use sojourn_base::security::{PasswordFile, TlsFiles};
use sojourn_base::telemetry::TelemetryConfig;
use sojourn_base::transport::TransportLimits;
use sojourn_membership::MembershipConfig;
use sojourn_model::session::SessionLimits;
use sojourn_replication::ReplicationConfig;
use sojourn_storage::engine::EngineConfig;
use sojourn_storage::store::StoreConfig;

use crate::engine::EngineSettings;
use crate::http::{CookieEncoding, GatewaySettings, HttpSettings};
use crate::section::Section;
use crate::settings::Settings;
use crate::{
    AccessConfig, ApiConfig, AuditConfig, AuditFailureAction, ConfigError, CookieFormat, GatewayConfig,
    HttpConfig, KeyFiles, NodeConfig, RedisConfig, RedisKeyPrefixConfig, WriteAfterDeleteRule,
};

/// A node's configuration. A file may omit any setting that has a default.
///
/// This struct has no field for newer settings, such as `replication.minority`. Parsing rejects a file that
/// changes one from its default.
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
    /// Fails if the file is unreadable, or like [`Self::parse`]. The error names the file.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        Self::from_settings(Settings::read(path)?).map_err(|error| error.in_file(&path.display().to_string()))
    }

    /// Parses and validates a configuration in TOML, expanding `~` and environment variables.
    ///
    /// # Errors
    /// Names the first setting that is invalid, or that this struct cannot represent.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        Self::from_settings(Settings::parse(text)?)
    }

    /// Checks that all settings are in range and consistent with each other.
    ///
    /// # Errors
    /// Returns the first invalid setting, with its value and the allowed values.
    pub fn validate(&self) -> Result<(), ConfigError> {
        Settings::from(self).validate()
    }

    /// Returns a complete TOML configuration with all defaults, and example values for the settings that have
    /// no default.
    #[must_use]
    pub fn default_toml() -> String {
        Self::from_settings(Settings::example())
            .ok()
            .and_then(|it| toml::to_string(&it).ok())
            .unwrap_or_default()
    }

    /// Returns the Redis password files by user name. The default user has the empty name.
    pub fn redis_password_files(&self) -> BTreeMap<String, PasswordFile> {
        Settings::from(self).redis_password_files()
    }

    /// Returns the password files of the clients that may introspect and revoke access tokens, by client name.
    pub fn token_endpoint_password_files(&self) -> BTreeMap<String, PasswordFile> {
        Settings::from(self).token_endpoint_password_files()
    }

    /// Returns the web console's password file under the empty name, if one is configured.
    pub fn console_password_files(&self) -> BTreeMap<String, PasswordFile> {
        Settings::from(self).console_password_files()
    }

    fn from_settings(settings: Settings) -> Result<Self, ConfigError> {
        // The pattern is exhaustive, so that a new section cannot be dropped silently.
        let Settings {
            node,
            tls,
            keys,
            transport,
            session,
            store,
            membership,
            audit,
            telemetry,
            engine,
            replication,
            api,
            access,
            mut http,
            redis,
        } = settings;
        let gateways = http.gateway.drain(..).map(narrow_gateway).collect::<Result<_, _>>()?;
        let engine = EngineSettings { released: engine.to_config(), log_disk_bytes_max: None, ..engine };
        Ok(Self {
            node,
            tls,
            keys,
            transport,
            session,
            store,
            membership,
            audit,
            telemetry,
            engine: narrow("engine", engine)?,
            replication: narrow("replication", replication)?,
            api: narrow("api", api)?,
            access: narrow("access", access)?,
            http: HttpConfig { gateways, ..narrow("http", http)? },
            redis: narrow("redis", redis)?,
        })
    }
}

impl From<&Config> for Settings {
    fn from(config: &Config) -> Self {
        let mut config = config.clone();
        Self {
            node: config.node,
            tls: config.tls,
            keys: config.keys,
            transport: config.transport,
            session: config.session,
            store: config.store,
            membership: config.membership,
            audit: config.audit,
            telemetry: config.telemetry,
            engine: EngineSettings {
                log_disk_bytes_max: Some(config.engine.log_disk_bytes_max),
                ..widen(config.engine)
            },
            replication: widen(config.replication),
            api: widen(config.api),
            access: widen(config.access),
            http: HttpSettings {
                gateway: config.http.gateways.drain(..).map(widen_gateway).collect(),
                ..widen(config.http)
            },
            redis: widen(config.redis),
        }
    }
}

fn widen<S: Section>(released: S::Released) -> S {
    S::default().with_released(released)
}

fn narrow<S: Section>(section: &'static str, settings: S) -> Result<S::Released, ConfigError> {
    settings.into_released().map_err(|key| ConfigError::Section {
        section,
        detail: format!(
            "`Config` cannot represent this value of {key}; remove the setting, or run the file with sojournd"
        ),
    })
}

fn widen_gateway(gateway: GatewayConfig) -> GatewaySettings {
    let cookie_format = match gateway.cookie_format {
        CookieFormat::Plain => CookieEncoding::Plain,
        CookieFormat::Express => CookieEncoding::Express,
    };
    GatewaySettings { cookie_format, ..widen(gateway) }
}

fn narrow_gateway(mut gateway: GatewaySettings) -> Result<GatewayConfig, ConfigError> {
    if gateway.cookie_format == CookieEncoding::Express {
        gateway.released.cookie_format = CookieFormat::Express;
        gateway.cookie_format = CookieEncoding::Plain;
    }
    narrow("http.gateway", gateway)
}

#[deprecated(note = "renamed to `WriteAfterDeleteRule`")]
#[doc(hidden)]
pub type AfterDelete = WriteAfterDeleteRule;

#[deprecated(note = "renamed to `AuditFailureAction`")]
#[doc(hidden)]
pub type OnFailure = AuditFailureAction;

#[deprecated(note = "renamed to `RedisKeyPrefixConfig`")]
#[doc(hidden)]
pub type PrefixConfig = RedisKeyPrefixConfig;

impl Config {
    #[deprecated(note = "renamed to `default_toml`")]
    #[doc(hidden)]
    pub fn default_text() -> String {
        Self::default_toml()
    }
}

impl NodeConfig {
    #[deprecated(note = "renamed to `advertised_address`")]
    #[doc(hidden)]
    pub fn advertised(&self) -> &str {
        self.advertised_address()
    }

    #[deprecated(note = "renamed to `advertises_wildcard_address`")]
    #[doc(hidden)]
    pub fn advertises_any_address(&self) -> bool {
        self.advertises_wildcard_address()
    }

    #[deprecated(note = "renamed to `is_bootstrap_node`")]
    #[doc(hidden)]
    pub fn founds(&self) -> bool {
        self.is_bootstrap_node()
    }
}

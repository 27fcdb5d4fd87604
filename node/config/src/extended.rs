//! The settings that [`Config`] has no field for.
//!
//! Programs build `Config` and its sections with struct literals, so a new field would break them. A new setting
//! is a field of a non-exhaustive struct in this file instead. In the configuration file, it is an ordinary key
//! of its section. Parsing, the default text and the check of the docs all derive from the serialized defaults,
//! so every field needs a default that TOML can represent.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::cookie_format::{ExtendedCookieFormat, extract_cookie_formats};
use crate::paths::expand_home_directory;
use crate::redis::invalid_setting_error;
use crate::{Config, ConfigError, SecuritySetting};

const DAY_MS: u64 = 86_400_000;

/// Unstable. Every setting of a configuration file.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct ExtendedConfig {
    /// The settings that [`Config`] has a field for.
    pub base: Config,
    /// All other settings.
    pub extensions: ConfigExtensions,
}

/// Unstable. The settings that [`Config`] has no field for, by section.
#[doc(hidden)]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ConfigExtensions {
    /// Further settings in `[engine]`.
    pub engine: EngineExtensions,
    /// Further settings in `[replication]`.
    pub replication: ReplicationExtensions,
    /// Further settings in `[api]`.
    pub api: ApiExtensions,
    /// Further settings in `[access]`.
    pub access: AccessExtensions,
    /// Further settings in `[redis]`.
    pub redis: RedisExtensions,
    /// The cookie formats that override those of the `[[http.gateway]]` entries, by gateway name.
    #[serde(skip)]
    pub cookie_formats: BTreeMap<String, ExtendedCookieFormat>,
}

/// Unstable. Further settings in `[engine]`.
#[doc(hidden)]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct EngineExtensions {
    /// How long log entries, and overwritten or removed data, may stay on a node. Default: 7 days.
    pub log_age_ms_max: u64,
    /// Whether the log may outgrow its default size, because the file does not set `log_disk_bytes_max`.
    #[serde(skip)]
    pub is_log_size_automatic: bool,
}

impl Default for EngineExtensions {
    fn default() -> Self {
        Self { log_age_ms_max: 7 * DAY_MS, is_log_size_automatic: false }
    }
}

/// Unstable. Further settings in `[replication]`.
#[doc(hidden)]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReplicationExtensions {
    /// What the node does when it cannot reach a majority of its region. Default: `serve`.
    pub minority: MinorityPolicy,
}

/// Unstable. Further settings in `[api]`.
#[doc(hidden)]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ApiExtensions {
    /// Whether the operations port uses TLS. Default: `false`.
    pub health_tls: bool,
    /// The PEM file with the certificate chain that the operations port presents. Setting it enables TLS.
    /// Default: empty, which presents the node's certificate.
    pub health_cert_file: PathBuf,
    /// The PEM file with the private key of `health_cert_file`.
    pub health_key_file: PathBuf,
}

impl ApiExtensions {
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

    fn paths_mut(&mut self) -> Vec<(&'static str, &mut PathBuf)> {
        vec![
            ("api.health_cert_file", &mut self.health_cert_file),
            ("api.health_key_file", &mut self.health_key_file),
        ]
    }

    fn validate(&self) -> Result<(), ConfigError> {
        if self.has_own_certificate() == self.health_key_file.as_os_str().is_empty() {
            let allowed = "set if and only if api.health_cert_file is set";
            let actual = sojourn_files::text::display_path(&self.health_key_file);
            return Err(invalid_setting_error("api.health_key_file", &actual, allowed));
        }
        Ok(())
    }
}

/// Unstable. Further settings in `[access]`.
#[doc(hidden)]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct AccessExtensions {
    /// Whether each region has its own `api_keys_file`, so that only the nodes of a region must agree on it.
    /// Default: `false`.
    pub api_keys_are_regional: bool,
    /// The security settings in which this node differs from others on purpose. Default: none.
    pub settings_allowed_to_differ: Vec<SecuritySetting>,
}

/// Unstable. Further settings in `[redis]`.
#[doc(hidden)]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RedisExtensions {
    /// Whether a write fails if it misses the consistency level of its namespace's policy. Default: `false`.
    pub strict_consistency: bool,
    /// Whether a small TTL refresh of a session is answered before it has replicated. Default: `true`.
    pub lazy_ttl_refresh: bool,
    /// How long the commands of several connections may keep waiting before the node rejects late ones. 0 means no limit.
    /// Default: 1,000.
    pub queue_timeout_ms: u32,
}

impl Default for RedisExtensions {
    fn default() -> Self {
        Self { strict_consistency: false, lazy_ttl_refresh: true, queue_timeout_ms: 1_000 }
    }
}

/// Unstable. What a node does when it cannot reach a majority of a region of three or more nodes.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MinorityPolicy {
    /// It keeps serving, unless it learns that a majority is serving without it.
    #[default]
    Serve,
    /// It stops serving until a majority returns, or an operator lets it serve alone.
    Stop,
}

impl From<Config> for ExtendedConfig {
    fn from(base: Config) -> Self {
        Self { base, extensions: ConfigExtensions::default() }
    }
}

impl ExtendedConfig {
    /// Reads and validates a TOML configuration file.
    ///
    /// # Errors
    /// Fails like [`Config::read`].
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
    /// Fails like [`Config::parse`].
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let defaults = default_extensions();
        let has_log_size = Cell::new(false);
        let is_extension = |section: &str, key: &str| {
            has_log_size.set(has_log_size.get() || (section, key) == ("engine", "log_disk_bytes_max"));
            defaults.get(section).and_then(|keys| keys.get(key)).is_some()
        };
        let mut text = text.to_owned();
        let cookie_formats = extract_cookie_formats(&mut text)?;
        let (mut base, extensions): (Config, _) = sojourn_base::toml_file::parse_split(&text, is_extension)?;
        let mut extensions = ConfigExtensions { cookie_formats, ..extensions };
        extensions.engine.is_log_size_automatic = !has_log_size.get();
        let home = std::env::home_dir();
        base.expand_home_directory(home.as_deref())?;
        expand_home_directory(extensions.api.paths_mut(), home.as_deref())?;
        base.node.expand_variables(|name| std::env::var(name).ok())?;
        base.validate()?;
        extensions.api.validate()?;
        ConfigError::check_range(
            "engine.log_age_ms_max",
            extensions.engine.log_age_ms_max,
            1_000,
            3_650 * DAY_MS,
        )?;
        Ok(Self { base, extensions })
    }

    /// Returns [`Config::default_toml`] with the defaults of the extensions added.
    #[must_use]
    pub fn default_toml() -> String {
        // Merging tables instead of text would sort the sections and keys alphabetically.
        default_extensions().iter().fold(Config::default_toml(), |text, (section, keys)| {
            let header = format!("[{section}]\n");
            let keys = toml::to_string(keys).unwrap_or_default();
            text.replacen(&header, &format!("{header}{keys}"), 1)
        })
    }
}

fn default_extensions() -> toml::Table {
    toml::Table::try_from(ConfigExtensions::default()).unwrap_or_default()
}

//! The settings that [`Config`] has no field for.
//!
//! Programs build `Config` and its sections with struct literals, so a new field would break them. A new setting
//! is a field of a non-exhaustive struct in this file instead. In the configuration file, it is an ordinary key
//! of its section. Parsing, the default text and the check of the docs all derive from the serialized defaults,
//! so every field needs a default that TOML can represent.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::cookie_format::{ExtendedCookieFormat, extract_cookie_formats};
use crate::{Config, ConfigError};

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
    /// Further settings in `[replication]`.
    pub replication: ReplicationExtensions,
    /// Further settings in `[redis]`.
    pub redis: RedisExtensions,
    /// The cookie formats that override those of the `[[http.gateway]]` entries, by gateway name.
    #[serde(skip)]
    pub cookie_formats: BTreeMap<String, ExtendedCookieFormat>,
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
        let is_extension =
            |section: &str, key: &str| defaults.get(section).and_then(|keys| keys.get(key)).is_some();
        let mut text = text.to_owned();
        let cookie_formats = extract_cookie_formats(&mut text)?;
        let (mut base, extensions): (Config, _) = sojourn_base::toml_file::parse_split(&text, is_extension)?;
        let extensions = ConfigExtensions { cookie_formats, ..extensions };
        base.expand_home_directory(std::env::home_dir().as_deref())?;
        base.node.expand_variables(|name| std::env::var(name).ok())?;
        base.validate()?;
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

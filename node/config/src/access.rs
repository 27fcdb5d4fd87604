//! The `[access]` section of the configuration.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::section::section;
use crate::security_setting::SecuritySetting;

section! {
    /// Every key of `[access]`.
    AccessSettings extends AccessConfig {
        /// Whether each region has its own `api_keys_file`, so that only the nodes of a region must agree on it.
        api_keys_are_regional: bool = false,
        /// The security settings in which this node differs from others on purpose.
        settings_allowed_to_differ: Vec<SecuritySetting> = Vec::new(),
    }
}

/// Access control settings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AccessConfig {
    /// The path of the grants file, which assigns each client its roles and namespaces. Default: empty, which
    /// gives every client full access.
    pub grants_file: PathBuf,
    /// The path of the file with the hashes of the API keys that the HTTP port accepts. Default: empty.
    pub api_keys_file: PathBuf,
}

impl SecuritySetting {
    /// Returns whether only the nodes of one region must agree. A region may have its own passwords, and a network
    /// that needs more or less protection.
    #[must_use]
    pub fn is_regional(self, access: &AccessSettings) -> bool {
        match self {
            Self::ApiKeys => access.api_keys_are_regional,
            Self::ConsolePassword
            | Self::MetricsLogin
            | Self::OperationsTls
            | Self::RedisPassword
            | Self::RedisTls
            | Self::RedisUsers
            | Self::TokenClients => true,
            _ => false,
        }
    }
}

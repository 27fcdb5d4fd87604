//! The `[access]` section of the configuration.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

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

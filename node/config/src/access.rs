//! What clients may do.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Where the grants are.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AccessConfig {
    /// The file of grants. Default: empty, every client may do everything.
    pub grants_file: PathBuf,
}

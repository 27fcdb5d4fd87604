//! Audit log settings.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The highest value of `audit.files_max`.
pub const AUDIT_FILES_MAX: u32 = 10_000;

/// What becomes of calls that are to be in the log while it cannot be written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnFailure {
    /// They are made; the log says later how many lines it lacks.
    #[default]
    Continue,
    /// They are refused.
    Refuse,
}

/// Where the log is, and how much of it is kept.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditConfig {
    /// The file. Default: empty, there is none.
    pub file: PathBuf,
    /// `continue` or `refuse`. Default: `continue`.
    pub on_failure: OnFailure,
    /// Beyond this a new file is begun, in bytes. Default 100 MiB.
    pub file_bytes_max: u64,
    /// Files that are kept, the newest included. Default 10.
    pub files_max: u32,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self {
            file: PathBuf::new(),
            on_failure: OnFailure::Continue,
            file_bytes_max: 100 << 20,
            files_max: 10,
        }
    }
}

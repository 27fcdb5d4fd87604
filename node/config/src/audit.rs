//! Audit log settings.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The highest allowed value of `audit.files_max`.
pub const AUDIT_FILE_COUNT_UPPER_BOUND: u32 = 10_000;

/// What happens to audited requests while the audit log cannot be written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditFailureAction {
    /// Serve the requests without auditing them. Once the log is writable again, it records how many lines
    /// were lost.
    #[default]
    Continue,
    /// Reject requests that must be audited with `AUDIT_FAILED`, until the audit log is writable again. Requests that
    /// only remove access, such as logouts, are still served.
    Refuse,
}

/// The `[audit]` section: the audit log's location, rotation and failure handling.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditConfig {
    /// The path of the audit log. Default: empty, which disables audit logging.
    pub file: PathBuf,
    /// Whether audited requests are served (`continue`) or rejected (`refuse`) while the log cannot be
    /// written. Default: `continue`.
    pub on_failure: AuditFailureAction,
    /// The size at which the log file is rotated, in bytes. Default: 100 MiB.
    pub file_bytes_max: u64,
    /// The number of log files to keep, including the current one. Default: 10.
    pub files_max: u32,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self {
            file: PathBuf::new(),
            on_failure: AuditFailureAction::Continue,
            file_bytes_max: 100 << 20,
            files_max: 10,
        }
    }
}

//! The CLI's errors and their exit codes.

use std::io;
use std::path::Path;

/// The reason that a command failed. A failed check exits with code 1, and a usage or I/O error with code 2.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// The arguments or input files are invalid.
    #[error("{0}")]
    Usage(String),
    /// A check failed. For example, an invariant was violated or an injected bug was not detected.
    #[error("{0}")]
    CheckFailed(String),
    /// A file could not be read or written.
    #[error("{context}: {source}")]
    Io {
        /// A description of the failed operation, such as `cannot read plan.json`.
        context: String,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl CliError {
    /// Creates an I/O error whose message consists of `action`, the path and the cause.
    pub(crate) fn from_file_error(action: &str, path: &Path, source: io::Error) -> Self {
        Self::Io { context: format!("{action} {}", path.display()), source }
    }

    /// Returns the process exit code for this error.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::CheckFailed(_) => 1,
            Self::Usage(_) | Self::Io { .. } => 2,
        }
    }
}

impl From<sojourn_sim::internal::UnknownNameError> for CliError {
    fn from(unknown: sojourn_sim::internal::UnknownNameError) -> Self {
        Self::Usage(unknown.to_string())
    }
}

//! The crate's error type.

use std::error::Error;
use std::io;
use std::path::Path;

use sojourn_files::text::display_path;

/// Why events cannot be forwarded. No message contains a secret, a value, or the path or query of a webhook's URL.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// The URL, an option or the content of a file is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The destination is unreachable, or rejected a request.
    #[error("{0}")]
    Destination(String),
    /// Another process uses the same cursor.
    #[error("{0}")]
    Locked(String),
    /// A local I/O operation failed.
    #[error("{operation}: {source}")]
    Io {
        /// The failed operation, such as "cannot read FILE".
        operation: String,
        /// The cause.
        source: io::Error,
    },
    /// A node's feed lacks event IDs and state mode.
    #[error("a node runs a release that does not support forwarding; upgrade all nodes first")]
    UpgradeRequired,
    /// The cluster is unreachable, or rejected the subscription.
    #[error(transparent)]
    Feed(#[from] sojourn_client::Error),
}

impl ForwardError {
    pub(crate) fn from_file_error(operation: &str, path: &Path, source: io::Error) -> Self {
        Self::Io { operation: format!("{operation} {}", display_path(path)), source }
    }
}

/// Returns the message of the innermost error. The outer errors of network libraries name only their layer.
pub(crate) fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

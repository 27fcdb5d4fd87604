//! Why a file of an export cannot be used.

use std::io;
use std::path::Path;

use sojourn_toolkit::error::CliError;

/// Why a file of an export cannot be used. It never holds what is in the file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    /// The operating system refused.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// It begins with something else.
    #[error("not a Sojourn export file")]
    Foreign,
    /// It is of another version of the format.
    #[error("unsupported export format version {found}; this release reads version {expected}")]
    Version {
        /// Its version.
        found: u16,
        /// The version that is read.
        expected: u16,
    },
    /// It was sealed under another key.
    #[error("the file was encrypted with another key file")]
    WrongKey,
    /// Its end is missing.
    #[error("the file is truncated")]
    Cut,
    /// A chunk was changed, moved or put in, or the header was.
    #[error("the file is corrupt or was modified")]
    Damaged,
    /// A part is larger than any that is written.
    #[error("the file has a {actual}-byte chunk, which exceeds the limit of {limit} bytes")]
    TooLong {
        /// The most that is read.
        limit: usize,
        /// What it says.
        actual: usize,
    },
    /// A key file holds something else.
    #[error("a key file must contain exactly 64 hexadecimal digits (32 bytes)")]
    MalformedKey,
}

/// The error of a command that has tried `what` with a file.
pub(crate) fn of_file(what: &str, path: &Path, error: FileError) -> CliError {
    match error {
        FileError::Io(error) => CliError::file(what, path, error),
        error => CliError::Failed(format!("{what} {}: {error}", path.display())),
    }
}

//! Errors from reading and writing export files and their key files.

use std::io;
use std::path::Path;

use sojourn_toolkit::error::CliError;

/// An error from reading or writing an export file or a key file. It never includes the file's contents.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportFileError {
    /// An I/O operation failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The file does not start with the export format's magic bytes.
    #[error("not a Sojourn export file")]
    NotAnExport,
    /// The file uses a format version that this release cannot read.
    #[error(
        "unsupported export format version {file_version}; this release reads version {supported_version}"
    )]
    UnsupportedVersion {
        /// The format version of the file.
        file_version: u16,
        /// The format version that this release reads.
        supported_version: u16,
    },
    /// The file was encrypted with a different key.
    #[error("the file was encrypted with another key file")]
    WrongKey,
    /// The file ends before its final chunk is complete.
    #[error("the file is truncated")]
    Truncated,
    /// The header was modified, or a chunk was modified, moved, removed or inserted.
    #[error("the file is corrupt or was modified")]
    Corrupt,
    /// The header or a chunk exceeds its size limit.
    #[error("the file has a {actual_bytes}-byte chunk, which exceeds the limit of {limit_bytes} bytes")]
    SizeLimitExceeded {
        /// The maximum allowed size of the header or chunk, in bytes.
        limit_bytes: usize,
        /// The size of the header or chunk, in bytes.
        actual_bytes: usize,
    },
    /// The key file does not contain exactly 64 hexadecimal digits.
    #[error("a key file must contain exactly 64 hexadecimal digits (32 bytes)")]
    MalformedEncryptionKey,
}

/// Converts an export file error to a `CliError`, prefixed with `description` and the file's path.
pub(crate) fn export_file_error_to_cli_error(
    description: &str,
    path: &Path,
    error: ExportFileError,
) -> CliError {
    match error {
        ExportFileError::Io(error) => CliError::from_file_error(description, path, error),
        error => CliError::Other(format!("{description} {}: {error}", path.display())),
    }
}

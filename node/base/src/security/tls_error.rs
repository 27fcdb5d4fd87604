//! The reasons for which a node cannot use its TLS files.

use std::path::Path;

use sojourn_files::pem::PemError;
use sojourn_files::text;

use super::identity::{IdentityError, PeerIdentity};

/// An error from loading a node's TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A TLS file is unreadable or has invalid contents.
    #[error("cannot read {what} from {path}: {detail}")]
    File {
        /// The kind of file, such as "the private key" or "the CA certificate".
        what: &'static str,
        /// The path of the file.
        path: String,
        /// The underlying I/O or parse error.
        detail: String,
    },
    /// The private key does not match the certificate, or cannot be used.
    #[error("cannot use the certificate {cert_path} with the key {key_path}: {reason}")]
    InvalidKeyPair {
        /// The path of the certificate file.
        cert_path: String,
        /// The path of the private key file.
        key_path: String,
        /// Why the key cannot be used with the certificate.
        reason: PemError,
    },
    /// The files were read, but rustls cannot build a configuration from them.
    #[error("cannot use the TLS files: {0}")]
    Unusable(String),
    /// The node's own certificate has no valid identity for this cluster.
    #[error("invalid node certificate {path}: {reason}")]
    Identity {
        /// The path of the certificate file.
        path: String,
        /// Why the certificate's identity is invalid.
        reason: IdentityError,
    },
    /// The node's own certificate was issued for a different identity.
    #[error(
        "the node certificate {path} was issued for {actual}, but the configuration specifies {expected}"
    )]
    OtherNode {
        /// The path of the certificate file.
        path: String,
        /// The identity in the certificate.
        actual: PeerIdentity,
        /// The identity in the node's configuration.
        expected: PeerIdentity,
    },
}

pub(super) fn file_error(what: &'static str, path: &Path, detail: &dyn std::fmt::Display) -> TlsError {
    TlsError::File { what, path: text::display_path(path), detail: detail.to_string() }
}

pub(super) fn unusable_files_error(error: impl std::fmt::Display) -> TlsError {
    TlsError::Unusable(error.to_string())
}

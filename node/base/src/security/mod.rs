//! Certificate identities, TLS configuration, passwords, and the cluster's secret keys.

pub(crate) mod certificate;
pub(crate) mod expiry;
mod fingerprint;
mod id_keys;
pub mod identity;
pub(crate) mod index_keys;
pub(crate) mod key_file;
pub mod keys;
mod own_certificate;
mod password;
pub(crate) mod revocations;
mod server_certificate;
pub mod tls;
mod tls_error;
mod tls_material;
pub(crate) mod trust;

pub use self::tls_error::TlsError;
pub use fingerprint::KeyFingerprint;
pub use id_keys::SessionIdKeys;
pub use identity::{IdentityError, PeerIdentity};
pub use keys::ClusterKey;
pub use password::{PasswordFile, PasswordStore, extract_password};
pub use server_certificate::ServerCertificate;
pub use tls::{CERTIFICATE_EXPIRY_WARNING_DAYS, NodeTls, TlsFiles};

#[doc(hidden)]
pub use crate::compat::security::*;

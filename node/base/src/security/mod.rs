//! Certificate identities, TLS configuration, passwords, and the cluster's secret keys.

mod fingerprint;
mod id_keys;
pub mod identity;
pub mod keys;
mod own_certificate;
mod password;
pub mod tls;
mod trust;

pub use fingerprint::KeyFingerprint;
pub use id_keys::IdKeys;
pub use identity::{IdentityError, PeerIdentity};
pub use keys::ClusterKey;
pub use password::{PasswordFile, Passwords, password_in};
pub use tls::{NodeTls, TlsError, TlsFiles, WARNING_DAYS};

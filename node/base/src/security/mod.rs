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
pub use password::{PasswordFile, PasswordStore, extract_password};
pub use tls::{CERTIFICATE_EXPIRY_WARNING_DAYS, NodeTls, TlsError, TlsFiles};

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use {self::password::password_in, self::tls::WARNING_DAYS};

//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::security::certificate::{CertificateInfo, client_owner, node_owner, timestamped_serial};
pub use crate::security::expiry::CertificateExpiry;
pub use crate::security::index_keys::IndexKeyCipher;
pub use crate::security::key_file::{KeyEntry, KeyFile, KeyFileError, KeyKind, KeyState, RotationStep};
pub use crate::security::revocations::{CERTIFICATE_REVOKED_MESSAGE, CertificateRegistry, RevocationSet};
pub use crate::security::trust::TrustSummary;
pub use crate::version::{commit, describe_build, set_commit, version_and_commit};

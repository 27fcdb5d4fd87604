//! The cluster key, and the keys that are derived from it for each purpose.

use zeroize::{Zeroize, Zeroizing};

use super::KeyFingerprint;

const SESSION_SECRET_DERIVATION_CONTEXT: &str = "sojourn 2026-11 session key hash v1";
const AT_REST_KEY_DERIVATION_CONTEXT: &str = "sojourn 2026-11 store sealing v1";
const TOKEN_SECRET_DERIVATION_CONTEXT: &str = "sojourn 2026-12 token signing v1";
const AUDIT_KEY_DERIVATION_CONTEXT: &str = "sojourn 2026-12 audit log v1";
const SETTINGS_KEY_DERIVATION_CONTEXT: &str = "sojourn 2026-12 settings digest v1";
const FINGERPRINT_DERIVATION_CONTEXT: &str = "sojourn 2026-12 cluster key fingerprint v1";

/// The 32-byte secret that all nodes of a cluster share. Its memory is zeroed on drop.
pub struct ClusterKey {
    bytes: [u8; 32],
}

/// An error from reading a key file. It never includes the file's contents.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file cannot be read.
    #[error("cannot read the key file {path}: {detail}")]
    Unreadable {
        /// The path of the key file.
        path: String,
        /// The underlying I/O error message.
        detail: String,
    },
    /// The file does not contain exactly 64 hexadecimal digits.
    #[error("the key file {path} must contain exactly 64 hexadecimal digits (32 bytes)")]
    Malformed {
        /// The path of the key file.
        path: String,
    },
}

impl ClusterKey {
    pub(super) fn from_bytes(bytes: [u8; 32]) -> Self {
        Self { bytes }
    }

    pub(super) fn duplicate(&self) -> Self {
        Self { bytes: self.bytes }
    }

    pub(super) fn to_hex(&self) -> Zeroizing<String> {
        let digits = self.bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        Zeroizing::new(digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect())
    }

    /// Parses a key from exactly 64 hexadecimal digits. Returns `None` for any other input.
    #[must_use]
    pub fn parse(hex: &str) -> Option<Self> {
        let digits = hex.as_bytes();
        if digits.len() != 64 {
            return None;
        }
        let mut bytes = [0; 32];
        for (byte, pair) in bytes.iter_mut().zip(digits.chunks_exact(2)) {
            *byte = parse_hex_digit(pair[0])? << 4 | parse_hex_digit(pair[1])?;
        }
        Some(Self { bytes })
    }

    /// Derives the secret with which [`sojourn_model::session::Key::derive`] hashes session IDs.
    #[must_use]
    pub fn session_id_hash_secret(&self) -> [u8; 32] {
        blake3::derive_key(SESSION_SECRET_DERIVATION_CONTEXT, &self.bytes)
    }

    /// Derives the key that encrypts data at rest.
    #[must_use]
    pub fn at_rest_key(&self) -> [u8; 32] {
        blake3::derive_key(AT_REST_KEY_DERIVATION_CONTEXT, &self.bytes)
    }

    /// Derives the key that authenticates the lines of the audit log.
    #[must_use]
    pub fn audit_key(&self) -> [u8; 32] {
        blake3::derive_key(AUDIT_KEY_DERIVATION_CONTEXT, &self.bytes)
    }

    /// Derives the secret from which the signing keys of access tokens are generated.
    #[must_use]
    pub fn access_token_signing_secret(&self) -> [u8; 32] {
        blake3::derive_key(TOKEN_SECRET_DERIVATION_CONTEXT, &self.bytes)
    }

    /// Unstable. Derives the key of the digests by which nodes compare their security settings.
    #[doc(hidden)]
    #[must_use]
    pub fn settings_digest_key(&self) -> [u8; 32] {
        blake3::derive_key(SETTINGS_KEY_DERIVATION_CONTEXT, &self.bytes)
    }

    /// Derives a fingerprint that identifies this key without revealing it.
    #[must_use]
    pub fn fingerprint(&self) -> KeyFingerprint {
        let material = if sojourn_model::injected_bug!(KeysLookAlike) { [0; 32] } else { self.bytes };
        KeyFingerprint::from_hash(&blake3::derive_key(FINGERPRINT_DERIVATION_CONTEXT, &material))
    }
}

impl Drop for ClusterKey {
    fn drop(&mut self) {
        self.bytes.zeroize();
    }
}

impl std::fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterKey(..)")
    }
}

fn parse_hex_digit(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).and_then(|value| u8::try_from(value).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_keys_differ_and_debug_output_is_redacted() {
        let key = ClusterKey::parse(&"0f".repeat(32)).unwrap();
        assert_ne!(key.session_id_hash_secret(), key.at_rest_key());
        let fingerprint = key.fingerprint().to_bytes();
        assert!(
            [key.session_id_hash_secret(), key.at_rest_key(), [15; 32]]
                .iter()
                .all(|key| !key.starts_with(&fingerprint))
        );
        assert_eq!(format!("{key:?}"), "ClusterKey(..)");
    }
}

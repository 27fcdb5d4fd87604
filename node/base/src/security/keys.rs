//! The cluster key, and what is derived from it.

use std::path::Path;

use sojourn_files::text;
use zeroize::Zeroize;

use super::KeyFingerprint;

const SESSION_KEY_CONTEXT: &str = "sojourn 2026-11 session key hash v1";
const AT_REST_CONTEXT: &str = "sojourn 2026-11 store sealing v1";
const TOKEN_CONTEXT: &str = "sojourn 2026-12 token signing v1";
const AUDIT_CONTEXT: &str = "sojourn 2026-12 audit log v1";
const FINGERPRINT_CONTEXT: &str = "sojourn 2026-12 cluster key fingerprint v1";

/// 32 secret bytes that all nodes of a cluster share. Zeroed when dropped.
pub struct ClusterKey {
    bytes: [u8; 32],
}

/// Why a key file cannot be used. Never holds what the file contains.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file cannot be read.
    #[error("cannot read the key file {path}: {detail}")]
    Unreadable {
        /// The file.
        path: String,
        /// What the system said.
        detail: String,
    },
    /// The file holds something else.
    #[error("the key file {path} must contain exactly 64 hexadecimal digits (32 bytes)")]
    Malformed {
        /// The file.
        path: String,
    },
}

impl ClusterKey {
    /// Reads a key file: 64 hexadecimal digits, white space around them is ignored.
    ///
    /// # Errors
    /// If it cannot be read or holds something else.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        let shown = || text::display_path(path);
        let text = text::read(path)
            .map_err(|error| KeyError::Unreadable { path: shown(), detail: error.to_string() })?;
        let key = Self::parse(text.trim());
        key.ok_or_else(|| KeyError::Malformed { path: shown() })
    }

    /// From 64 hexadecimal digits.
    #[must_use]
    pub fn parse(hex: &str) -> Option<Self> {
        let digits = hex.as_bytes();
        if digits.len() != 64 {
            return None;
        }
        let mut bytes = [0; 32];
        for (byte, pair) in bytes.iter_mut().zip(digits.chunks_exact(2)) {
            *byte = hex_digit(pair[0])? << 4 | hex_digit(pair[1])?;
        }
        Some(Self { bytes })
    }

    /// The secret of [`crate::session::Key::derive`].
    #[must_use]
    pub fn session_secret(&self) -> [u8; 32] {
        blake3::derive_key(SESSION_KEY_CONTEXT, &self.bytes)
    }

    /// The key that seals values at rest.
    #[must_use]
    pub fn at_rest_key(&self) -> [u8; 32] {
        blake3::derive_key(AT_REST_CONTEXT, &self.bytes)
    }

    /// The key that seals the lines of audit logs.
    #[must_use]
    pub fn audit_key(&self) -> [u8; 32] {
        blake3::derive_key(AUDIT_CONTEXT, &self.bytes)
    }

    /// The secret that the keys of access tokens are made of.
    #[must_use]
    pub fn token_secret(&self) -> [u8; 32] {
        blake3::derive_key(TOKEN_CONTEXT, &self.bytes)
    }

    /// Tells this key from others and says nothing of it.
    #[must_use]
    pub fn fingerprint(&self) -> KeyFingerprint {
        let material = if sojourn_model::injected_bug!(KeysLookAlike) { [0; 32] } else { self.bytes };
        KeyFingerprint::of_hash(&blake3::derive_key(FINGERPRINT_CONTEXT, &material))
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

fn hex_digit(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).and_then(|value| u8::try_from(value).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.key");
        std::fs::write(&path, format!("{}\n", "0f".repeat(32))).unwrap();
        assert_eq!(ClusterKey::read(&path).unwrap().bytes, [15; 32]);
    }

    #[test]
    fn other_files_are_refused_without_showing_them() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.key");
        for text in ["", "secret-but-short", &"0g".repeat(32), &"0f".repeat(33)] {
            std::fs::write(&path, text).unwrap();
            let message = ClusterKey::read(&path).unwrap_err().to_string();
            assert!(message.contains("64 hexadecimal digits"), "{message}");
            assert!(text.is_empty() || !message.contains(text));
        }
        assert!(matches!(ClusterKey::read(&dir.path().join("none")), Err(KeyError::Unreadable { .. })));
    }

    #[test]
    fn derived_keys_differ_and_debug_shows_nothing() {
        let key = ClusterKey::parse(&"0f".repeat(32)).unwrap();
        assert_ne!(key.session_secret(), key.at_rest_key());
        let fingerprint = key.fingerprint().to_bytes();
        assert!(
            [key.session_secret(), key.at_rest_key(), [15; 32]]
                .iter()
                .all(|key| !key.starts_with(&fingerprint))
        );
        assert_eq!(format!("{key:?}"), "ClusterKey(..)");
    }
}

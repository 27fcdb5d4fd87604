//! Key fingerprints, which identify a cluster key without revealing anything about it.

use std::fmt;

use serde::{Deserialize, Serialize};

const FINGERPRINT_BYTES: usize = 8;

/// A short identifier for a cluster key, which is safe to display, log and send to peers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct KeyFingerprint([u8; FINGERPRINT_BYTES]);

/// The error for a string that is not a valid key fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a fingerprint must be four groups of four hexadecimal digits")]
pub struct ParseFingerprintError;

impl KeyFingerprint {
    /// Creates a fingerprint from the first bytes of `hash`. The hash must not be used for any other purpose,
    /// because the fingerprint is public.
    pub(super) fn from_hash(hash: &[u8; 32]) -> Self {
        let mut bytes = [0; FINGERPRINT_BYTES];
        bytes.copy_from_slice(&hash[..FINGERPRINT_BYTES]);
        Self(bytes)
    }

    /// Creates a fingerprint from its binary form. Returns `None` unless `bytes` is exactly 8 bytes long.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Returns the binary form of the fingerprint, which is sent to peers and stored on disk.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        self.0.to_vec()
    }
}

impl fmt::Display for KeyFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g, h, i] = self.0;
        write!(f, "{a:02x}{b:02x}-{c:02x}{d:02x}-{e:02x}{g:02x}-{h:02x}{i:02x}")
    }
}

impl fmt::Debug for KeyFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyFingerprint({self})")
    }
}

impl From<KeyFingerprint> for String {
    fn from(fingerprint: KeyFingerprint) -> Self {
        fingerprint.to_string()
    }
}

impl TryFrom<String> for KeyFingerprint {
    type Error = ParseFingerprintError;

    fn try_from(text: String) -> Result<Self, ParseFingerprintError> {
        let digits: String = text.chars().filter(|digit| *digit != '-').collect();
        let number = u64::from_str_radix(&digits, 16).map_err(|_| ParseFingerprintError)?;
        let fingerprint = Self(number.to_be_bytes());
        // Accept only the canonical form. `from_str_radix` also allows a sign, uppercase letters and fewer
        // digits.
        if fingerprint.to_string() == text { Ok(fingerprint) } else { Err(ParseFingerprintError) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_rejects_non_canonical_text() {
        let text = "00ff-1234-abcd-0007".to_owned();
        let fingerprint = KeyFingerprint::try_from(text.clone()).unwrap();
        assert_eq!(fingerprint.to_string(), text);
        assert_eq!(KeyFingerprint::from_bytes(&fingerprint.to_bytes()), Some(fingerprint));
        for wrong in ["", "00ff1234abcd0007", "00ff-1234-abcd", "00FF-1234-abcd-0007", "+0ff-1234-abcd-0007"]
        {
            assert_eq!(KeyFingerprint::try_from(wrong.to_owned()), Err(ParseFingerprintError), "{wrong}");
        }
        assert_eq!(KeyFingerprint::from_bytes(&[1; 7]), None);
    }
}

//! API keys and their file. A key identifies a client on the HTTP port as a certificate does on the gRPC port.
//!
//! The keys file stores only a SHA-256 hash of each key. A fast hash is enough, because a key has 256 random
//! bits and cannot be guessed. For the same reason, wrong keys are not delayed like wrong passwords.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use sojourn_base::config_error::ConfigError;
use sojourn_base::security::identity::is_valid_name;

/// The start of every key, which lets secret scanners recognize it.
const KEY_PREFIX: &str = "sjk_";
const API_KEYS_MAX: usize = 10_000;
const SHA256_HEX_DIGITS: usize = 64;

/// The content of an API keys file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApiKeyFile {
    /// The keys that are valid, oldest first.
    #[serde(default, rename = "key", skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<ApiKeyEntry>,
}

/// A `[[key]]` entry, which describes one key without revealing it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApiKeyEntry {
    /// The key's public name, which is also part of the key.
    pub id: String,
    /// The client that the key identifies, as named in the grants file.
    pub client: String,
    /// The SHA-256 hash of the whole key, in lowercase hexadecimal.
    pub sha256: String,
    /// When the key was created, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub created_at_ms: u64,
}

impl ApiKeyEntry {
    /// Builds a key for `client` from random bytes. Returns its entry, and the key itself.
    #[must_use]
    pub fn generate(client: &str, id: [u8; 6], secret: [u8; 32], created_at_ms: u64) -> (Self, String) {
        let id = to_hex(&id);
        let key = format!("{KEY_PREFIX}{id}_{}", to_hex(&secret));
        (Self { id, client: client.to_owned(), sha256: hash_key(key.as_bytes()), created_at_ms }, key)
    }

    /// Returns whether this entry describes `key`.
    #[must_use]
    pub fn matches(&self, key: &str) -> bool {
        self.sha256 == hash_key(key.as_bytes())
    }
}

impl ApiKeyFile {
    /// Reads and validates the keys file at `path`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid. The error names the file and the offending entry.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let name = path.display().to_string();
        let text = sojourn_files::text::read(path)
            .map_err(|error| ConfigError::Unreadable { path: name.clone(), detail: error.to_string() })?;
        Self::parse(&text).map_err(|error| error.in_file(&name))
    }

    fn parse(text: &str) -> Result<Self, ConfigError> {
        let file: Self = sojourn_base::toml_file::parse(text).map_err(|error| match error {
            // The parser quotes unexpected names and values.
            ConfigError::Malformed { line, detail } if detail.contains(KEY_PREFIX) => {
                let detail = "found an API key; this file stores only hashes, see `sojourn api-key`";
                ConfigError::Malformed { line, detail: detail.to_owned() }
            }
            other => other,
        })?;
        file.validate().map(|()| file)
    }

    /// Checks every entry.
    ///
    /// # Errors
    /// Names the first invalid field, but not its value, which could be a key that was pasted by mistake.
    pub fn validate(&self) -> Result<(), ConfigError> {
        ConfigError::check_range("the number of keys", self.keys.len(), 0, API_KEYS_MAX)?;
        let mut ids = BTreeSet::new();
        let mut hashes = BTreeSet::new();
        for (number, key) in (1..).zip(&self.keys) {
            let is_hash = is_sha256_hex(&key.sha256);
            let checks = [
                ("id", is_valid_name(&key.id) && ids.insert(&key.id), "a unique name from [a-z0-9_.-]"),
                ("client", is_valid_name(&key.client), "1 to 64 characters from [a-z0-9_.-]"),
                ("sha256", is_hash && hashes.insert(&key.sha256), "a unique hash of 64 digits from [0-9a-f]"),
            ];
            if let Some((field, _, allowed)) = checks.into_iter().find(|(_, is_valid, _)| !is_valid) {
                return Err(ConfigError::OutOfRange {
                    field: format!("key {number}: {field}"),
                    actual: "invalid".to_owned(),
                    allowed: allowed.to_owned(),
                });
            }
        }
        Ok(())
    }
}

pub(crate) fn is_sha256_hex(text: &str) -> bool {
    text.len() == SHA256_HEX_DIGITS && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

pub(super) fn hash_key(key: &[u8]) -> String {
    to_hex(digest(&SHA256, key).as_ref())
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut hex, byte| {
        // Writing to a string cannot fail.
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_stores_the_standard_hash_and_not_the_key() {
        assert_eq!(hash_key(b"abc"), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        let (entry, key) = ApiKeyEntry::generate("shop", [1; 6], [0xab; 32], 0);
        assert_eq!(key, format!("sjk_010101010101_{}", "ab".repeat(32)));
        assert!(entry.matches(&key) && !entry.matches(&entry.sha256));
        assert!(!format!("{entry:?}").contains("abab"));
    }

    #[test]
    fn rejects_duplicates_and_a_key_pasted_as_its_hash() {
        let (entry, key) = ApiKeyEntry::generate("shop", [1; 6], [2; 32], 0);
        let error =
            |second| ApiKeyFile { keys: vec![entry.clone(), second] }.validate().unwrap_err().to_string();
        assert!(error(entry.clone()).contains("key 2: id"));
        let other = ApiKeyEntry { id: "other".into(), ..entry.clone() };
        assert!(error(other.clone()).contains("key 2: sha256"));
        assert!(error(ApiKeyEntry { client: "*".into(), ..other.clone() }).contains("key 2: client"));
        let pasted = error(ApiKeyEntry { sha256: key.clone(), ..other });
        assert!(pasted.contains("key 2: sha256") && !pasted.contains(&key));
    }

    #[test]
    fn syntax_errors_do_not_repeat_a_pasted_key() {
        let (_, key) = ApiKeyEntry::generate("shop", [1; 6], [2; 32], 0);
        for text in [format!("key = '{key}'"), format!("key = ['{key}']"), format!("{key} = 1"), key.clone()]
        {
            let error = ApiKeyFile::parse(&text).unwrap_err().to_string();
            assert!(error.starts_with("line 1") && !error.contains(&key), "{error}");
        }
    }
}

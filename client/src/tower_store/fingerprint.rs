//! Detects which entries of a `tower-sessions` record a request has changed, by comparing hashes of their
//! values.

use std::collections::BTreeMap;

use blake3::Hash;
use serde_json::Value as Json;

use super::record_data::{LOADED_SESSION_SNAPSHOT_KEY, RecordData};
use crate::error::Error;
use crate::model::{Changes, Value};

/// A snapshot of a session as a request last loaded or saved it, with each value replaced by its hash. A save
/// compares against it to find what changed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SessionFingerprint {
    value_hashes: BTreeMap<String, Hash>,
    pub(super) idle_timeout_ms: u64,
}

impl SessionFingerprint {
    /// Creates a fingerprint by hashing each value in `data`.
    pub(super) fn new<'d>(
        data: impl IntoIterator<Item = (&'d String, &'d Json)>,
        idle_timeout_ms: u64,
    ) -> Self {
        let digest = |value: &Json| blake3::hash(value.to_string().as_bytes());
        let value_hashes = data.into_iter().map(|(name, value)| (name.clone(), digest(value))).collect();
        Self { value_hashes, idle_timeout_ms }
    }

    /// Returns the number of session attributes that were hashed.
    pub(super) fn len(&self) -> usize {
        self.value_hashes.len()
    }

    /// Returns the attribute writes and removals that turn the saved session into `data`. Changed values are
    /// detected by their hashes.
    ///
    /// # Errors
    /// Fails if `data` contains the key `sojourn.loaded` (`LOADED_SESSION_SNAPSHOT_KEY`), which this library reserves for
    /// itself.
    pub(super) fn changes_needed_to_match(&self, data: &RecordData) -> Result<Changes, Error> {
        let mut changes = Changes::new();
        for name in self.value_hashes.keys().filter(|name| !data.contains_key(*name)) {
            changes = changes.remove(name.as_str());
        }
        for (name, value) in data {
            if name == LOADED_SESSION_SNAPSHOT_KEY {
                return Err(Error::protocol_violation(format!(
                    "the session key {LOADED_SESSION_SNAPSHOT_KEY:?} is reserved"
                )));
            }
            let text = value.to_string();
            if self.value_hashes.get(name) != Some(&blake3::hash(text.as_bytes())) {
                changes = changes.set(name.as_str(), Value::Json(text));
            }
        }
        Ok(changes)
    }
}

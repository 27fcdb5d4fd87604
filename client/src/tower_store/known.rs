//! Detects which session keys a request has changed, by comparing hashes of their values.

use std::collections::BTreeMap;

use blake3::Hash;
use serde_json::Value as Json;

use super::record::{BASE_KEY, Data};
use crate::error::Error;
use crate::model::{Changes, Value};

/// The session as a request last loaded or saved it, with a hash instead of each value.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Known {
    values: BTreeMap<String, Hash>,
    pub(super) idle_timeout_ms: u64,
}

impl Known {
    /// Creates a fingerprint by hashing each value in `data`.
    pub(super) fn of<'d>(
        data: impl IntoIterator<Item = (&'d String, &'d Json)>,
        idle_timeout_ms: u64,
    ) -> Self {
        let digest = |value: &Json| blake3::hash(value.to_string().as_bytes());
        let values = data.into_iter().map(|(name, value)| (name.clone(), digest(value))).collect();
        Self { values, idle_timeout_ms }
    }

    /// Returns the number of session keys.
    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    /// Returns the changes that turn the fingerprinted session into `data`.
    ///
    /// # Errors
    /// Fails if the application uses the reserved session key.
    pub(super) fn changes_to(&self, data: &Data) -> Result<Changes, Error> {
        let mut changes = Changes::new();
        for name in self.values.keys().filter(|name| !data.contains_key(*name)) {
            changes = changes.remove(name.as_str());
        }
        for (name, value) in data {
            if name == BASE_KEY {
                return Err(Error::protocol(format!("the session key {BASE_KEY:?} is reserved")));
            }
            let text = value.to_string();
            if self.values.get(name) != Some(&blake3::hash(text.as_bytes())) {
                changes = changes.set(name.as_str(), Value::Json(text));
            }
        }
        Ok(changes)
    }
}

//! Strings of a first life, in memory: most keys are such. They are read without making a message of their session, and
//! so replaced if they are one attribute.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::content::{self, Edit};
use super::principal::is_serialized;
use super::recent::Seen;
use super::write::{Condition, Write};
use super::{Key, Keyspace};
use crate::coordinator::LiveRecord;

impl Keyspace {
    /// Such a string, for a request that may write it later. None: [`Self::read`] tells.
    pub(in crate::redis) fn string_now(&self, key: &Key) -> Option<Bytes> {
        let value = self.calls.show_now(&key.namespace, key.first_id(), content::string)??;
        if key.rule.is_session() {
            let seen = Seen::of_string(0, &value, &key.rule);
            self.recent.remember(key, seen, self.clock.monotonic());
        }
        Some(value)
    }

    /// Puts a string in the place of such a one. False: nothing has changed, and the write takes more.
    pub(super) fn replace_string_now(&self, write: &Write<'_>, seen: Option<&Seen>) -> bool {
        let Edit::Value(value) = &write.edit else { return false };
        let rule = &write.key.rule;
        let is_plain =
            !rule.is_json && rule.principal.is_empty() || !may_be_json(value) && !is_serialized(value);
        if !is_plain || write.returns_old || write.condition == Condition::IfAbsent {
            return false;
        }
        match seen {
            // What was read belongs to an earlier life, or is written back as it was: then others' changes stay.
            Some(Seen::Value { life, hash, .. }) if *life > 0 || *hash == Some(xxh3_128(value)) => {
                return false;
            }
            _ => {}
        }
        let idle_timeout_ms = write.ttl.idle_timeout_ms();
        let changes = |record: LiveRecord<'_>| content::replaced(record, value);
        self.calls.change_now(&write.key.namespace, write.key.first_id(), idle_timeout_ms, changes)
    }
}

/// Whether a JSON text can begin as a string does. Any other string has no members.
pub(super) fn may_be_json(value: &[u8]) -> bool {
    let first = value.iter().find(|byte| !b" \t\r\n".contains(byte));
    first.is_some_and(|first| matches!(first, b'{' | b'[' | b'"' | b'-' | b'0'..=b'9' | b't' | b'f' | b'n'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_that_is_json_may_be() {
        for json in ["{}", " [1]", "\t\"a\"", "-1", "0", "\r\n9", "true", "false", "null"] {
            assert!(serde_json::from_str::<serde_json::Value>(json).is_ok() && may_be_json(json.as_bytes()));
        }
        for other in ["", "  ", "a:1:{}", "\u{80}\u{4}", "encrypted"] {
            assert!(!may_be_json(other.as_bytes()), "{other:?}");
        }
    }
}

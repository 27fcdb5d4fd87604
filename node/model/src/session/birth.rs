//! The metadata that is fixed when a session is created.

use std::sync::Arc;

use super::{Generation, Stamp};

/// The metadata that is fixed when a session is created.
///
/// Every replicated change (fragment) includes a copy, so even a delayed change carries the session's
/// deadline. All replicas of a session should have the same values. If they differ, a merge takes the minimum
/// of each field, so that a deadline can never be extended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreationMetadata {
    /// The namespace that the session belongs to.
    pub namespace: Arc<str>,
    /// The timestamp of the session's creation, which also identifies the node that created it.
    pub created: Stamp,
    /// The time at which the session expires even if it is in use, in milliseconds since the Unix epoch.
    pub absolute_deadline_ms: u64,
    /// The initial idle timeout, in milliseconds. A later write can override it.
    pub idle_timeout_ms: u64,
    /// The generation of a Redis key, which increases when the key is deleted or recreated.
    pub generation: Generation,
    /// The two-bit code of a Redis key's logout rule, which decides whether the key may be written again
    /// after a delete. It is stored for statistics, and is 0 if `generation` is `Generation::NONE`.
    pub redis_logout_rule_code: u8,
}

impl CreationMetadata {
    /// Merges another replica's copy of the metadata by taking the minimum of each field. Both copies must
    /// have the same generation.
    ///
    /// If a Redis key was created twice concurrently, the later creation's metadata wins as a whole instead.
    pub fn merge(&mut self, other: Self) {
        // Regions may create the same key concurrently. The later creation supplies the value, so it also
        // supplies the TTL.
        if self.generation != Generation::NONE && self.created != other.created {
            if other.created > self.created {
                *self = other;
            }
            return;
        }
        self.redis_logout_rule_code = self.redis_logout_rule_code.min(other.redis_logout_rule_code);
        if other.namespace < self.namespace {
            self.namespace = other.namespace;
        }
        self.created = self.created.min(other.created);
        self.absolute_deadline_ms = self.absolute_deadline_ms.min(other.absolute_deadline_ms);
        self.idle_timeout_ms = self.idle_timeout_ms.min(other.idle_timeout_ms);
    }
}

#[deprecated(note = "renamed to `CreationMetadata`")]
#[doc(hidden)]
pub type Birth = CreationMetadata;

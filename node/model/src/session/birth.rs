//! The metadata that is fixed when a session is created.

use std::sync::Arc;

use super::{RedisKeyGeneration, Stamp};

#[doc(hidden)]
pub use crate::compat::session_birth::*;

/// The metadata that is fixed when a session is created.
///
/// Every replicated write includes a copy, so a replica knows the session's deadline even if it has only that
/// write. If two copies ever differ, a merge takes the minimum of each field, so the deadline is never
/// extended.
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
    pub redis_key_generation: RedisKeyGeneration,
    /// A two-bit code for the rule that decides whether this Redis key may be written again after a delete.
    /// It is stored for statistics. It is 0 if the record has no key version (`RedisKeyGeneration::NONE`).
    pub redis_after_delete_rule_code: u8,
}

impl CreationMetadata {
    /// Merges another replica's copy of this creation metadata, by taking the minimum of each field. Both
    /// copies must have the same `generation`, the version number that changes when a Redis key is deleted
    /// and recreated.
    ///
    /// Exception: if two writes created the same Redis key concurrently, all fields come from the later
    /// write.
    pub fn merge(&mut self, other: Self) {
        // Regions may create the same key concurrently. The later creation supplies the value, so it also
        // supplies the TTL.
        if self.redis_key_generation != RedisKeyGeneration::NONE && self.created != other.created {
            if other.created > self.created {
                *self = other;
            }
            return;
        }
        self.redis_after_delete_rule_code =
            self.redis_after_delete_rule_code.min(other.redis_after_delete_rule_code);
        if other.namespace < self.namespace {
            self.namespace = other.namespace;
        }
        self.created = self.created.min(other.created);
        self.absolute_deadline_ms = self.absolute_deadline_ms.min(other.absolute_deadline_ms);
        self.idle_timeout_ms = self.idle_timeout_ms.min(other.idle_timeout_ms);
    }
}

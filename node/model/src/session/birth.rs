//! What is settled when a session is created.

use std::sync::Arc;

use super::{Generation, Stamp};

/// Immutable; every fragment repeats it, so that any late copy carries its own end.
///
/// Replicas of one session hold equal births. Merge takes the lesser of each
/// part all the same, so that a deadline can never grow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Birth {
    /// The namespace the session belongs to.
    pub namespace: Arc<str>,
    /// When and by whom it was created.
    pub created: Stamp,
    /// When it ends whatever happens, in milliseconds since the Unix epoch.
    pub absolute_deadline_ms: u64,
    /// How long it may lie idle, in milliseconds, unless that is changed later.
    pub idle_timeout_ms: u64,
    /// Which content of a reusable key this is.
    pub generation: Generation,
    /// Two bits that the creator of a generation may set; the Redis front end stores the logout rule here, for
    /// statistics. Always 0 without a generation.
    pub tag: u8,
}

impl Birth {
    /// Joins two copies of one generation: the lesser of each part.
    pub fn merge(&mut self, other: Self) {
        // Regions may create the same key concurrently. The later creation supplies the TTL, as it does the value.
        if self.generation != Generation::NONE && self.created != other.created {
            if other.created > self.created {
                *self = other;
            }
            return;
        }
        self.tag = self.tag.min(other.tag);
        if other.namespace < self.namespace {
            self.namespace = other.namespace;
        }
        self.created = self.created.min(other.created);
        self.absolute_deadline_ms = self.absolute_deadline_ms.min(other.absolute_deadline_ms);
        self.idle_timeout_ms = self.idle_timeout_ms.min(other.idle_timeout_ms);
    }
}

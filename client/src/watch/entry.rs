//! A change feed event with the fields that the released `WatchEvent` cannot gain.

use sojourn_proto::feed::v1 as pb;

use super::WatchEvent;

/// An event with its ID. Returned by [`Watch::next_entries`](crate::Watch::next_entries).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct WatchEntry {
    /// Identifies the event at every node, so that consumers can drop duplicates. `None` in state mode, and if
    /// the node runs an older release.
    pub id: Option<[u8; 16]>,
    /// A deleted Redis key can return, with the same key and a higher generation. `Revoked` and `Expired` end all
    /// generations up to and including their own. `None` for other sessions.
    pub generation: Option<[u8; 12]>,
    /// When the session was created, in milliseconds since the Unix epoch, if the node knows that.
    pub created_at_ms: Option<u64>,
    /// The event.
    pub event: WatchEvent,
}

impl From<WatchEvent> for WatchEntry {
    fn from(event: WatchEvent) -> Self {
        Self { id: None, generation: None, created_at_ms: None, event }
    }
}

impl WatchEntry {
    /// Returns `None` for a kind of event that this version does not know.
    pub(super) fn from_wire(event: pb::WatchEvent) -> Option<Self> {
        Some(Self {
            id: event.id[..].try_into().ok(),
            generation: event.generation[..].try_into().ok(),
            created_at_ms: Some(event.created_at_ms).filter(|at_ms| *at_ms > 0),
            event: WatchEvent::from_wire(event)?,
        })
    }
}

//! A session's state, and the results of session requests.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use sojourn_proto::session::v1;

use super::{Auth, CausalToken, Receipt, SessionId, Value};

/// The state of a session. The `Debug` output shows timestamps and counts, but no content.
#[derive(Clone, Default, PartialEq)]
pub struct Session {
    /// The namespace that the session belongs to.
    pub namespace: String,
    /// When the session was created, in milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    /// When the session expires regardless of activity, in milliseconds since the Unix epoch.
    pub absolute_deadline_ms: u64,
    /// The idle timeout, in milliseconds.
    pub idle_timeout_ms: u64,
    /// The last recorded activity, in milliseconds since the Unix epoch.
    pub last_seen_ms: u64,
    /// When the session expires unless it is touched again, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
    /// When the session got its current ID, in milliseconds since the Unix epoch. 0 if the ID was never
    /// rotated.
    pub rotated_at_ms: u64,
    /// The login, or `None` if nobody has logged in.
    pub auth: Option<Auth>,
    /// Attributes by name.
    pub attributes: BTreeMap<String, Value>,
    /// Counters by name.
    pub counters: BTreeMap<String, i64>,
    /// Sets by name.
    pub sets: BTreeMap<String, BTreeSet<Bytes>>,
    /// The key that identifies the session in the change feed ([`WatchEvent::key`](crate::WatchEvent::key)).
    /// It cannot be used as a session ID.
    pub feed_key: [u8; 16],
}

impl Session {
    /// Removes all content except the named attributes. Does nothing if `attributes` is empty. The client
    /// filters locally because older nodes ignore the attribute selection and return the whole session.
    pub(crate) fn retain_only_attributes(&mut self, attributes: &[String]) {
        if !attributes.is_empty() {
            self.attributes.retain(|name, _| attributes.contains(name));
            self.counters.clear();
            self.sets.clear();
        }
    }

    /// Returns an attribute's text, or `None` if the attribute is missing or contains raw bytes.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).and_then(Value::as_str)
    }

    /// Returns a counter's value, or 0 if the counter does not exist.
    #[must_use]
    pub fn counter(&self, name: &str) -> i64 {
        self.counters.get(name).copied().unwrap_or_default()
    }

    /// Returns true if the set contains the member.
    #[must_use]
    pub fn has_member(&self, set: &str, member: &[u8]) -> bool {
        self.sets.get(set).is_some_and(|members| members.contains(member))
    }

    /// Returns the principal's name, or `None` if nobody has logged in.
    #[must_use]
    pub fn principal(&self) -> Option<&str> {
        self.auth.as_ref().map(|auth| auth.principal.as_str()).filter(|name| !name.is_empty())
    }

    pub(crate) fn from_wire(session: v1::Session) -> Self {
        // Nodes of the first release report a changed idle timeout as an attribute with an empty name.
        let named = session.attributes.into_iter().filter(|(name, _)| !name.is_empty());
        let attributes = named.map(|(name, value)| (name, Value::from_wire(value)));
        let sets = session.sets.into_iter().map(|(name, set)| (name, set.members.into_iter().collect()));
        Self {
            namespace: session.namespace,
            created_at_ms: session.created_at_ms,
            absolute_deadline_ms: session.absolute_deadline_ms,
            idle_timeout_ms: session.idle_timeout_ms,
            last_seen_ms: session.last_seen_ms,
            expires_at_ms: session.expires_at_ms,
            rotated_at_ms: session.rotated_at_ms,
            auth: session.auth.map(Auth::from_wire),
            attributes: attributes.collect(),
            counters: session.counters,
            sets: sets.collect(),
            feed_key: session.feed_key[..].try_into().unwrap_or_default(),
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("created_at_ms", &self.created_at_ms)
            .field("expires_at_ms", &self.expires_at_ms)
            .field("attributes", &self.attributes.len())
            .field("counters", &self.counters.len())
            .field("sets", &self.sets.len())
            .finish_non_exhaustive()
    }
}

/// The result of creating a session.
#[derive(Clone, Debug)]
pub struct Created {
    /// The session ID. It cannot be retrieved later.
    pub id: SessionId,
    /// The session as created.
    pub session: Session,
    /// Pass this token to a later request to see at least this write.
    pub token: CausalToken,
    /// The replica that created the session, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
}

/// The result of reading a session.
#[derive(Clone, Debug)]
pub struct Read {
    /// The session's state.
    pub session: Session,
    /// Pass this token to a later request to see at least this state.
    pub token: CausalToken,
    /// The replica that served the read, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
    /// True if the ID has been rotated and is accepted only until its grace period ends. The new ID was
    /// returned to the caller that rotated it.
    pub id_replaced: bool,
    /// The replica's revocation lag for each region at the time of the response, in milliseconds. Each value
    /// is an upper bound, and `None` means unknown. Empty unless requested.
    pub revocations_staleness_ms: BTreeMap<String, Option<u64>>,
}

/// The result of rotating a session's ID.
#[derive(Clone, Debug)]
pub struct Rotated {
    /// The new ID. It cannot be retrieved later.
    pub id: SessionId,
    /// The updated session, if requested.
    pub session: Option<Session>,
    /// Pass this token to a later request to see at least this write. Without it, a region that has not yet
    /// received the rotation still accepts the old ID.
    pub token: CausalToken,
    /// The replica that applied the write, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
}

/// The result of updating a session.
#[derive(Clone, Debug)]
pub struct Updated {
    /// The updated session, if requested.
    pub session: Option<Session>,
    /// Pass this token to a later request to see at least this write.
    pub token: CausalToken,
    /// The replica that applied the write, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
}

/// The result of touching a session.
#[derive(Clone, Debug)]
pub struct Touched {
    /// When the session expires unless it is touched again, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
    /// Pass this token to a later request to see at least this write.
    pub token: CausalToken,
    /// The replica that applied the write, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
}

/// The result of revoking a session.
#[derive(Clone, Debug)]
pub struct Revoked {
    /// When the session was revoked, in milliseconds since the Unix epoch. If it was revoked more than once,
    /// this is the earliest revocation.
    pub revoked_at_ms: u64,
    /// The reason given by the earliest revocation.
    pub reason: String,
    /// Pass this token to a later request to see at least this revocation.
    pub token: CausalToken,
    /// The replica that applied the write, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
    /// Which regions have applied the revocation.
    pub receipt: Receipt,
}

/// The result of logging out a principal or a whole namespace.
#[derive(Clone, Debug)]
pub struct LoggedOut {
    /// The replica that applied the write, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
    /// Which regions have applied the logout.
    pub receipt: Receipt,
}

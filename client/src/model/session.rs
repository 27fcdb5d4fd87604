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
    /// How long the session stays valid after its last recorded activity, in milliseconds.
    pub idle_timeout_ms: u64,
    /// The time of the session's last recorded activity, in milliseconds since the Unix epoch.
    pub last_seen_ms: u64,
    /// When the session expires unless it is touched (marked as in use) again, in milliseconds since the Unix
    /// epoch.
    pub expires_at_ms: u64,
    /// When the session got its current ID, in milliseconds since the Unix epoch. 0 if the ID was never
    /// rotated.
    pub rotated_at_ms: u64,
    /// The session's login (its principal, roles and other authentication state), or `None` if nobody has
    /// logged in.
    pub auth: Option<Auth>,
    /// The session's attribute values, by name. Concurrent writes to an attribute are resolved by
    /// last-writer-wins.
    pub attributes: BTreeMap<String, Value>,
    /// The session's counters, by name. Concurrent increments add up.
    pub counters: BTreeMap<String, i64>,
    /// The members of each of the session's sets, by set name. Members that are added concurrently are all
    /// kept.
    pub sets: BTreeMap<String, BTreeSet<Bytes>>,
    /// The key that identifies the session in the change feed ([`WatchEvent::key`](crate::WatchEvent::key)).
    /// It cannot be used as a session ID.
    pub feed_key: [u8; 16],
}

impl Session {
    /// Removes all counters, sets and attributes from the session, except the attributes named in
    /// `attributes`. Does nothing if `attributes` is empty. The client must filter locally, because older
    /// nodes ignore a read's attribute selection and return the whole session.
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

    /// Returns the name of the logged-in user or machine, or `None` if nobody has logged in.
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

/// A newly created session, with its secret ID and a token for read-your-writes.
#[derive(Clone, Debug)]
pub struct Created {
    /// The new session's ID. Store it, because nodes keep only its hash and cannot return it later.
    pub id: SessionId,
    /// The new session's initial state, including the timeouts in effect.
    pub session: Session,
    /// A causal token. A later request that passes it, in any region, sees at least this write.
    pub token: CausalToken,
    /// The ID of the node that created the session, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
}

/// The result of reading a session.
#[derive(Clone, Debug)]
pub struct Read {
    /// The session that was read, with its content and timestamps.
    pub session: Session,
    /// A causal token. A later request that passes it, in any region, sees a state at least as new as this
    /// one.
    pub token: CausalToken,
    /// The ID of the node that served the read, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
    /// True if the read used an old session ID that a rotation has replaced. That ID is accepted only until
    /// its grace period ends. The new ID was returned to the caller that requested the rotation.
    pub id_replaced: bool,
    /// For each region, how far the responding replica may be behind on that region's logouts, in
    /// milliseconds. A value of 2,000 means that it may be missing the logouts of the last 2 seconds, and
    /// `None` means unknown. The map is empty unless the read requested it.
    pub revocations_staleness_ms: BTreeMap<String, Option<u64>>,
}

/// The result of rotating a session's ID.
#[derive(Clone, Debug)]
pub struct Rotated {
    /// The session's new ID. Store it, because no later read returns it.
    pub id: SessionId,
    /// The session's state after its ID was rotated. `None` unless the request used `return_session`.
    pub session: Option<Session>,
    /// A causal token. A later request that passes it, in any region, sees at least this rotation. Without
    /// the token, a region that has not yet received the rotation still accepts the old ID.
    pub token: CausalToken,
    /// The ID of the node that applied the rotation, as listed by
    /// [`Client::members`](crate::Client::members).
    pub replica_id: u32,
}

/// The response to a successful session update.
#[derive(Clone, Debug)]
pub struct Updated {
    /// The session after the update. `None` unless the request used `return_session`.
    pub session: Option<Session>,
    /// A causal token. A later request that passes it, in any region, sees at least this write.
    pub token: CausalToken,
    /// The ID of the node that applied the update, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
}

/// The result of touching a session, which restarts its idle timeout.
#[derive(Clone, Debug)]
pub struct Touched {
    /// When the session expires unless its idle timeout is restarted again, in milliseconds since the Unix
    /// epoch.
    pub expires_at_ms: u64,
    /// A causal token. A later request that passes it, in any region, sees at least this write.
    pub token: CausalToken,
    /// The ID of the node that applied the write, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
}

/// The response to a successful revocation (logout). It says when the session was revoked, and which regions
/// have applied the revocation.
#[derive(Clone, Debug)]
pub struct Revoked {
    /// When the session was revoked, in milliseconds since the Unix epoch. If it was revoked more than once,
    /// this is the time of the earliest revocation.
    pub revoked_at_ms: u64,
    /// The reason recorded for the revocation, such as `logout`. If the session was revoked more than once,
    /// this is the earliest revocation's reason.
    pub reason: String,
    /// A causal token. A later request that passes it, in any region, sees this revocation.
    pub token: CausalToken,
    /// The ID of the node that applied the revocation, as listed by
    /// [`Client::members`](crate::Client::members).
    pub replica_id: u32,
    /// A report of the regions that have applied the revocation, and those in which it is still pending.
    pub receipt: Receipt,
}

/// The result of logging out a principal or a whole namespace.
#[derive(Clone, Debug)]
pub struct LoggedOut {
    /// The ID of the node that applied the logout, as listed by [`Client::members`](crate::Client::members).
    pub replica_id: u32,
    /// A report of the regions that have applied the logout, and those in which it is still pending.
    pub receipt: Receipt,
}

/// What a global logout did. Returned by [`EndAllSessionsCall::report`](crate::EndAllSessionsCall::report).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogoutReport {
    /// The node and the regions that have applied the logout.
    pub logout: LoggedOut,
    /// How many live sessions ended, of those whose login had reached the node. `None` if it runs an older release.
    pub sessions_ended: Option<u32>,
    /// True if the namespace was inspected, and the node stores neither a policy nor a session of it.
    pub namespace_unknown: bool,
    /// If the namespace was inspected, an estimate of its live sessions on the node that have no readable user.
    pub sessions_without_user: u64,
}

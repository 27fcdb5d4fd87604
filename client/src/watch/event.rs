//! Change feed events, and their conversion from protobuf messages.

use std::fmt;

use bytes::Bytes;
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::watch_event::Event;

use crate::model::{Auth, Session, Value};

/// One event in the change feed. The `Debug` output shows no names or values.
#[derive(Clone, PartialEq)]
pub struct WatchEvent {
    /// The partition that the event belongs to.
    pub partition: u32,
    /// The key that identifies the session in all of its events. It cannot be used as a session ID. All zeros
    /// for `LoggedOut` and `Missed`.
    pub key: [u8; 16],
    /// The session's namespace.
    pub namespace: String,
    /// The session's principal, or `None` if the session is anonymous or its principal is unknown.
    pub principal: Option<String>,
    /// True if the node does not know the session's principal.
    pub principal_unknown: bool,
    /// When the event happened, in milliseconds since the Unix epoch. `None` for `Missed`, and for writes
    /// that changed only counters or sets.
    pub at_ms: Option<u64>,
    /// The replica that accepted the write. 0 for `Expired` and `Missed`.
    pub replica_id: u32,
    /// That replica's region, or `None` if it is no longer a cluster member.
    pub region: Option<String>,
    /// The kind of event, with its details.
    pub kind: WatchKind,
}

/// The kind of a [`WatchEvent`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum WatchKind {
    /// The session was created.
    Created(Changed),
    /// The session was updated.
    Changed(Changed),
    /// The session's ID was rotated.
    Rotated {
        /// True if the old ID was invalidated immediately, as at a login.
        without_grace: bool,
        /// The changes applied in the same write.
        changed: Changed,
    },
    /// A request used an ID that a rotation had invalidated. The cause is either a delayed request or a
    /// stolen ID. Reported at most once per minute for each session and node.
    Replayed,
    /// A principal was logged out globally, which permanently revokes its earlier sessions. If the event has
    /// no principal, the whole namespace was logged out.
    LoggedOut {
        /// The key of the one session that was exempted from the logout, if any.
        kept: Option<[u8; 16]>,
    },
    /// The session was permanently revoked, directly or through its principal.
    Revoked {
        /// The revocation reason.
        reason: String,
        /// The session's last state, if requested and still available. For a session revoked through its
        /// principal, the state comes with the later `Expired` event instead.
        final_state: Option<Session>,
    },
    /// The session expired.
    Expired {
        /// The session's last state, if requested and still available.
        final_state: Option<Session>,
    },
    /// Some events cannot be reported. If you cache sessions, read them again.
    Missed {
        /// True if writes were missed.
        changes: bool,
        /// True if expiries were missed.
        expiries: bool,
    },
}

/// The changes that one write made. The `Debug` output shows only counts.
#[derive(Clone, Default, PartialEq)]
pub struct Changed {
    /// Attributes that were written or removed.
    pub attributes: Vec<AttributeChange>,
    /// Counters that changed.
    pub counters: Vec<CounterChange>,
    /// Sets whose members changed.
    pub sets: Vec<SetChange>,
    /// True if the login was replaced.
    pub login_changed: bool,
    /// The new login, if values were requested.
    pub login: Option<Auth>,
}

/// A change to one attribute.
#[derive(Clone, PartialEq)]
pub struct AttributeChange {
    /// The attribute's name.
    pub name: String,
    /// True if the attribute was removed.
    pub removed: bool,
    /// The written value, if values were requested. A concurrent write elsewhere may have won, so this is not
    /// necessarily the current value.
    pub value: Option<Value>,
}

/// A change to one counter.
#[derive(Clone, PartialEq)]
pub struct CounterChange {
    /// The counter's name.
    pub name: String,
    /// The counter's value when the event was sent, if values were requested.
    pub sum: Option<i64>,
}

/// A change to one set.
#[derive(Clone, PartialEq)]
pub struct SetChange {
    /// The set's name.
    pub name: String,
    /// The added members, if values were requested.
    pub added: Vec<Bytes>,
    /// The removed members, if values were requested.
    pub removed: Vec<Bytes>,
}

impl WatchEvent {
    /// Converts a protobuf event. Returns `None` for a kind of event that this version does not know.
    pub(super) fn from_wire(event: pb::WatchEvent) -> Option<Self> {
        let kind = kind_from_wire(event.event?);
        let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        Some(Self {
            partition: event.partition,
            key: <[u8; 16]>::try_from(&event.key[..]).unwrap_or_default(),
            namespace: event.namespace,
            principal: non_empty(event.principal),
            principal_unknown: event.principal_unknown,
            at_ms: Some(event.at_ms).filter(|at_ms| *at_ms > 0),
            replica_id: event.replica_id,
            region: non_empty(event.region),
            kind,
        })
    }
}

fn kind_from_wire(event: Event) -> WatchKind {
    match event {
        Event::Created(changed) => WatchKind::Created(changed_from_wire(changed)),
        Event::Changed(changed) => WatchKind::Changed(changed_from_wire(changed)),
        Event::Rotated(pb::Rotated { without_grace, changed }) => {
            WatchKind::Rotated { without_grace, changed: changed_from_wire(changed.unwrap_or_default()) }
        }
        Event::Replayed(pb::Replayed {}) => WatchKind::Replayed,
        Event::LoggedOut(pb::LoggedOut { kept_key }) => {
            WatchKind::LoggedOut { kept: <[u8; 16]>::try_from(&kept_key[..]).ok() }
        }
        Event::Revoked(pb::Ended { reason, final_state }) => {
            WatchKind::Revoked { reason, final_state: final_state.map(Session::from_wire) }
        }
        Event::Expired(ended) => {
            WatchKind::Expired { final_state: ended.final_state.map(Session::from_wire) }
        }
        Event::Missed(pb::Missed { changes, expiries }) => WatchKind::Missed { changes, expiries },
    }
}

fn changed_from_wire(changed: pb::Changed) -> Changed {
    let attribute = |change: pb::AttributeChange| AttributeChange {
        name: change.name,
        removed: change.removed,
        value: change.value.map(Value::from_wire),
    };
    let counter = |change: pb::CounterChange| CounterChange { name: change.name, sum: change.sum };
    let set = |change: pb::SetMembersChange| SetChange {
        name: change.name,
        added: change.added,
        removed: change.removed,
    };
    Changed {
        attributes: changed.attributes.into_iter().map(attribute).collect(),
        counters: changed.counters.into_iter().map(counter).collect(),
        sets: changed.sets.into_iter().map(set).collect(),
        login_changed: changed.login_changed,
        login: changed.login.map(Auth::from_wire),
    }
}

impl fmt::Debug for WatchEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchEvent")
            .field("partition", &self.partition)
            .field("at_ms", &self.at_ms)
            .field("replica_id", &self.replica_id)
            .field("kind", &self.kind)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Changed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Names and values may be sensitive, so only their counts may appear in logs.
        f.debug_struct("Changed")
            .field("attributes", &self.attributes.len())
            .field("counters", &self.counters.len())
            .field("sets", &self.sets.len())
            .field("login_changed", &self.login_changed)
            .finish_non_exhaustive()
    }
}

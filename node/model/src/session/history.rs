//! Generates random histories, in which replicas write to one session, and fragments are reordered,
//! duplicated or lost.

#![allow(missing_docs, clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "test support")]

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use crate::session::{
    AuthState, CreationMetadata, Dot, Hlc, InvalidatedIdUses, LiveSessionBody, Origin, ReplicaId, Revocation,
    Session, SessionFieldName, SessionIdSecretHash, SessionState, Stamp, Value, ValueKind, VersionVector,
};

pub(crate) const SESSION_CREATED_MS: u64 = 1_790_000_000_000;
pub(crate) const REPLICA_COUNT: usize = 3;

#[derive(Clone, Debug)]
pub enum HistoryEvent {
    Write { replica_index: usize, wall_ms: u64, change: SimulatedSessionChange },
    DeliverFragment { fragment_index: prop::sample::Index, replica_index: usize },
    Restart { replica_index: usize },
}

#[derive(Clone, Debug)]
pub enum SimulatedSessionChange {
    Attribute(SessionFieldName, Option<Value>),
    Login(AuthState),
    AddToCounter(SessionFieldName, i64),
    AddOrRemoveSetMember(SessionFieldName, Bytes, bool),
    Rotate { secret: u8, grace_ms: u64 },
    RecordReplayAttempt,
    Touch,
    IdleTimeout(u64),
    ExpireIdleSession,
    Revoke,
}

/// A test simulation of one session's replicas. It stores each replica's current state, and the change that
/// each write produced.
#[derive(Debug)]
pub struct ReplicaSimulation {
    pub(crate) replica_states: Vec<Session>,
    pub(crate) fragments: Vec<Session>,
    origins: Vec<Origin>,
    last_write_seq_by_replica: Vec<u64>,
    clocks: Vec<Hlc>,
}

impl ReplicaSimulation {
    pub fn run(history: &[HistoryEvent]) -> Self {
        let origins: Vec<_> = (1..).take(REPLICA_COUNT).map(|id| origin(id, 1)).collect();
        let mut simulation = Self {
            // Use the middle origin as the creator, so that the origin table is not simply sorted.
            replica_states: vec![
                Session::new(creation_metadata(origins[1]))
                    .fragment_with_changes(LiveSessionBody::default());
                REPLICA_COUNT
            ],
            fragments: Vec::new(),
            origins,
            last_write_seq_by_replica: vec![0; REPLICA_COUNT],
            clocks: vec![Hlc::starting_after(SESSION_CREATED_MS << 16); REPLICA_COUNT],
        };
        simulation.replica_states[1] = Session::new(creation_metadata(simulation.origins[1]));
        simulation.fragments.push(simulation.replica_states[1].clone());
        history.iter().for_each(|event| simulation.apply_event(event));
        simulation
    }

    /// Returns each replica's full session state, followed by the CRDT delta of every write so far.
    pub fn states_and_fragments(&self) -> Vec<Session> {
        self.replica_states.iter().chain(&self.fragments).cloned().collect()
    }

    fn apply_event(&mut self, event: &HistoryEvent) {
        match event {
            HistoryEvent::Write { replica_index, wall_ms, change } => {
                self.apply_write(*replica_index, *wall_ms, change)
            }
            HistoryEvent::DeliverFragment { fragment_index, replica_index } => {
                let fragment_index = fragment_index.get(&self.fragments).clone();
                self.replica_states[*replica_index].merge(fragment_index);
            }
            HistoryEvent::Restart { replica_index } => {
                self.origins[*replica_index].incarnation += 1;
                self.last_write_seq_by_replica[*replica_index] = 0;
            }
        }
    }

    fn apply_write(&mut self, replica: usize, wall_ms: u64, change: &SimulatedSessionChange) {
        self.last_write_seq_by_replica[replica] += 1;
        let dot = Dot { origin: self.origins[replica], seq: self.last_write_seq_by_replica[replica] };
        let hlc = self.clocks[replica].tick(SESSION_CREATED_MS + wall_ms);
        let state = &mut self.replica_states[replica];
        let Some(fragment) = build_fragment(state, change, dot, hlc) else { return };
        state.merge(fragment.clone());
        self.fragments.push(fragment);
    }
}

/// Converts `change` into a CRDT delta, which other replicas merge to apply the change. Returns `None` if the
/// session was revoked or a counter would overflow.
fn build_fragment(state: &Session, change: &SimulatedSessionChange, dot: Dot, hlc: u64) -> Option<Session> {
    let current = state.body()?;
    let mut body = LiveSessionBody::default();
    match change.clone() {
        SimulatedSessionChange::Attribute(name, value) => {
            let register = current.attributes.get(&name).cloned().unwrap_or_default().write(dot, hlc, value);
            body.attributes.insert(name, register);
        }
        SimulatedSessionChange::Login(auth) => body.auth = current.auth.write(dot, hlc, Some(auth)),
        SimulatedSessionChange::AddToCounter(name, amount) => {
            let counter = current.counters.get(&name).cloned().unwrap_or_default();
            body.counters.insert(name, counter.add(dot.origin, amount).ok()?);
        }
        SimulatedSessionChange::AddOrRemoveSetMember(name, member, add) => {
            let members = current.sets.get(&name);
            let presence = members.and_then(|members| members.get(&member)).cloned().unwrap_or_default();
            let presence = if add { presence.add(dot) } else { presence.remove() };
            body.sets.entry(name).or_default().insert(member, presence);
        }
        SimulatedSessionChange::Rotate { secret, grace_ms } => {
            let stamp = Stamp { hlc, origin: dot.origin };
            let secret = SessionIdSecretHash([secret; 16]);
            body.ids = current.ids.rotate(dot, stamp, secret, grace_ms, hlc >> 16);
        }
        SimulatedSessionChange::RecordReplayAttempt => {
            body.replays = InvalidatedIdUses::from_single_use(dot, Stamp { hlc, origin: dot.origin })
        }
        SimulatedSessionChange::Touch => body.last_seen_ms = hlc >> 16,
        SimulatedSessionChange::IdleTimeout(timeout_ms) => {
            body.last_seen_ms = hlc >> 16;
            body.idle_timeout_ms = current.idle_timeout_ms.write(dot, hlc, Some(timeout_ms));
        }
        SimulatedSessionChange::ExpireIdleSession => {
            return Some(state.to_idle_expired(current.last_seen_ms, Stamp { hlc, origin: dot.origin }));
        }
        SimulatedSessionChange::Revoke => {
            let stamp = Stamp { hlc, origin: dot.origin };
            return Some(state.to_tombstone(Revocation { stamp, seq: dot.seq, reason: Arc::from("logout") }));
        }
    }
    Some(state.fragment_with_changes(body))
}

pub(crate) fn origin(replica: u16, incarnation: u32) -> Origin {
    Origin { replica: ReplicaId(replica), incarnation }
}

pub(crate) fn creation_metadata(creator: Origin) -> CreationMetadata {
    CreationMetadata {
        namespace: Arc::from("web"),
        created: Stamp { hlc: SESSION_CREATED_MS << 16, origin: creator },
        absolute_deadline_ms: SESSION_CREATED_MS + 12 * 3_600_000,
        idle_timeout_ms: 30 * 60_000,
        redis_key_generation: crate::session::RedisKeyGeneration::NONE,
        redis_after_delete_rule_code: 0,
    }
}

pub fn merge_all(parts: impl IntoIterator<Item = Session>) -> Session {
    let merged = parts.into_iter().reduce(|mut all, part| {
        all.merge(part);
        all
    });
    merged.unwrap()
}

pub fn is_revoked(session: &Session) -> bool {
    matches!(session.root, SessionState::Revoked(_))
}

pub fn any_history() -> impl Strategy<Value = Vec<HistoryEvent>> {
    prop::collection::vec(arbitrary_history_event(any_change()), 0..40)
}

/// Generates histories in which the session is never revoked or dropped as idle, because either would discard
/// the content under test.
pub fn any_history_of_live_session() -> impl Strategy<Value = Vec<HistoryEvent>> {
    prop::collection::vec(arbitrary_history_event(any_change_keeping_session_live()), 0..40)
}

fn arbitrary_history_event(
    change: impl Strategy<Value = SimulatedSessionChange>,
) -> impl Strategy<Value = HistoryEvent> {
    let replica_index = 0..REPLICA_COUNT;
    let write = (replica_index.clone(), 0..5_000_000_u64, change);
    prop_oneof![
        10 => write.prop_map(|(replica_index, wall_ms, change)| HistoryEvent::Write { replica_index, wall_ms, change }),
        12 => (any::<prop::sample::Index>(), replica_index.clone())
            .prop_map(|(fragment_index, replica_index)| HistoryEvent::DeliverFragment { fragment_index, replica_index }),
        1 => replica_index.prop_map(|replica_index| HistoryEvent::Restart { replica_index }),
    ]
}

fn any_change() -> impl Strategy<Value = SimulatedSessionChange> {
    prop_oneof![30 => any_change_keeping_session_live(), 1 => Just(SimulatedSessionChange::ExpireIdleSession), 1 => Just(SimulatedSessionChange::Revoke)]
}

fn any_change_keeping_session_live() -> impl Strategy<Value = SimulatedSessionChange> {
    let name =
        || prop_oneof![Just("a"), Just("b"), Just("a longer name, with ü")].prop_map(SessionFieldName::from);
    let bytes = || prop::collection::vec(any::<u8>(), 0..4).prop_map(Bytes::from);
    let member = prop_oneof![Just("x"), Just("y")].prop_map(Bytes::from);
    let kind = prop_oneof![Just(ValueKind::Data), Just(ValueKind::Text), Just(ValueKind::Json)];
    let value = (kind, bytes()).prop_map(|(kind, bytes)| Value { kind, bytes });
    prop_oneof![
        4 => (name(), prop::option::of(value)).prop_map(|(name, value)| SimulatedSessionChange::Attribute(name, value)),
        1 => arbitrary_auth_state().prop_map(SimulatedSessionChange::Login),
        2 => (name(), prop_oneof![-9..9_i64, any::<i64>()]).prop_map(|(name, by)| SimulatedSessionChange::AddToCounter(name, by)),
        3 => (name(), member, any::<bool>()).prop_map(|(name, member, add)| SimulatedSessionChange::AddOrRemoveSetMember(name, member, add)),
        3 => (1..9_u8, prop_oneof![Just(0), Just(60_000_u64)])
            .prop_map(|(secret, grace_ms)| SimulatedSessionChange::Rotate { secret, grace_ms }),
        1 => Just(SimulatedSessionChange::RecordReplayAttempt),
        1 => Just(SimulatedSessionChange::Touch),
        2 => prop_oneof![0..9_000_000_u64, any::<u64>()].prop_map(SimulatedSessionChange::IdleTimeout),
    ]
}

fn arbitrary_auth_state() -> impl Strategy<Value = AuthState> {
    let epoch = prop::collection::btree_map((1..4_u16).prop_map(|id| origin(id, 7)), 1..300_u64, 0..3);
    ("[a-c]", 0..3_u32, 0..2_usize, any::<u64>(), epoch).prop_map(|(principal, level, texts, at, dots)| {
        AuthState {
            principal: Arc::from(principal),
            level,
            methods: vec![Arc::from("otp"); texts],
            auth_time_ms: at,
            roles: vec![Arc::from("admin"); 1 - texts],
            csrf_secret: Bytes::from_static(b"secret"),
            epoch_seen: VersionVector { dots },
        }
    })
}

#[deprecated(note = "renamed to `SimulatedSessionChange`")]
#[doc(hidden)]
pub type Change = SimulatedSessionChange;

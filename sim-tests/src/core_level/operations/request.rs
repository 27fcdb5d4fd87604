//! Builds the requests that a node's coordinator receives.

use bytes::Bytes;
use sojourn_node::coordinator::{
    CausalToken, CreateSession, Operation, ReadOptions, RevokeSession, RotateSession, SessionChanges, Target,
    TouchSession, UpdateSession, WriteOptions,
};
use sojourn_node::engine::{Changes, SetChange, Update};
use sojourn_node::session::{AuthBlock, Partition, Value, ValueKind, VersionVector};

use super::id::secret_of;
use crate::plan::{Action, BORN, SessionId, Shape, value_of};
use crate::record::IdName;

/// A client request, as a node receives it.
#[derive(Clone)]
pub(in crate::core_level) struct Request {
    pub(in crate::core_level) target: Target,
    pub(in crate::core_level) call: Call,
    /// The session that this request revokes, if it is a planned revocation. The simulator tracks its
    /// receipt.
    pub(in crate::core_level) revokes: Option<SessionId>,
}

/// The operation that a request asks the coordinator to perform.
#[derive(Clone)]
#[allow(clippy::large_enum_variant, reason = "nearly every call is the large variant")]
pub(in crate::core_level) enum Call {
    Session(Operation),
    LogOutEverywhere { principal: String, options: WriteOptions },
    EndNamespace(WriteOptions),
}

impl Request {
    pub(super) fn is_write(&self) -> bool {
        !matches!(self.call, Call::Session(Operation::Read(_)))
    }
}

/// Encodes a version vector as a causal token. An empty vector yields an empty token.
pub(in crate::core_level) fn token(partition: Partition, vector: &VersionVector) -> Bytes {
    if vector.dots.is_empty() { Bytes::new() } else { CausalToken::encode(partition, vector) }
}

/// Builds a request that creates a session with idle and absolute timeouts of `ttl_ms`.
pub(in crate::core_level) fn creation(changes: Changes, lasts_ms: u64, options: WriteOptions) -> Call {
    Call::Session(Operation::Create(CreateSession {
        idle_timeout_ms: lasts_ms,
        absolute_timeout_ms: lasts_ms,
        changes: changed(changes),
        options,
        ..CreateSession::default()
    }))
}

/// Builds the request for the planned operation with index `operation`.
pub(super) fn planned(action: Action, operation: usize, shape: &Shape, options: WriteOptions) -> Call {
    let update = |changes| {
        Operation::Update(UpdateSession::new(Update { changes, ..Update::default() }, options.clone()))
    };
    Call::Session(match action {
        Action::Create => Operation::Create(CreateSession {
            idle_timeout_ms: shape.idle_timeout_ms,
            absolute_timeout_ms: shape.absolute_timeout_ms,
            changes: changed(set(BORN.into(), operation)),
            options,
            ..CreateSession::default()
        }),
        Action::Set { field } => update(set(attribute(field), operation)),
        Action::Remove { field } => {
            update(Changes { remove_attributes: vec![attribute(field)], ..Changes::default() })
        }
        Action::Add { amount } => {
            update(Changes { add_counters: vec![("n".into(), amount.into())], ..Changes::default() })
        }
        Action::AddMember { member } => update(members(vec![name(member)], Vec::new())),
        Action::RemoveMember { member } => update(members(Vec::new(), vec![name(member)])),
        Action::Login { principal } => {
            let auth = AuthBlock { principal: name_of(principal).into(), level: 1, ..AuthBlock::default() };
            update(Changes { set_auth: Some(auth), ..Changes::default() })
        }
        Action::Touch => Operation::Touch(TouchSession { options, ..TouchSession::default() }),
        Action::Rotate { grace_ms } => Operation::Rotate(RotateSession {
            new_id: secret_of(IdName::Of(operation)),
            grace_ms: Some(grace_ms.into()),
            changes: SessionChanges::default(),
            touch: false,
            return_session: false,
            end_if_replaced: false,
            options,
        }),
        Action::Revoke => Operation::Revoke(RevokeSession {
            reason: value_of(operation),
            options,
            ..RevokeSession::default()
        }),
        Action::LogOutEverywhere { principal } => {
            return Call::LogOutEverywhere { principal: name_of(principal), options };
        }
        Action::EndNamespace => return Call::EndNamespace(options),
        Action::Read => Operation::Read(ReadOptions {
            consistency: options.consistency,
            causal_token: options.causal_token,
            ..ReadOptions::default()
        }),
    })
}

fn name_of(principal: u8) -> String {
    format!("p{principal}")
}

fn changed(changes: Changes) -> SessionChanges {
    SessionChanges { changes, device: String::new() }
}

fn set(name: std::sync::Arc<str>, operation: usize) -> Changes {
    let value = Value { kind: ValueKind::Text, bytes: value_of(operation).into() };
    Changes { set_attributes: vec![(name, value)], ..Changes::default() }
}

fn attribute(field: u8) -> std::sync::Arc<str> {
    format!("a{field}").into()
}

fn name(member: u8) -> Bytes {
    format!("m{member}").into()
}

fn members(add: Vec<Bytes>, remove: Vec<Bytes>) -> Changes {
    Changes { change_sets: vec![SetChange { name: "s".into(), add, remove }], ..Changes::default() }
}

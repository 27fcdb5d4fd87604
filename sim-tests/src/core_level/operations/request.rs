//! Builds the client requests that a simulated node receives.

use bytes::Bytes;
use sojourn_node::coordinator::{
    CausalToken, CreateSessionRequest, ReadOptions, RequestedSession, RevokeSessionRequest,
    RotateSessionRequest, SessionChanges, SessionOperation, TouchSessionRequest, UpdateSessionRequest,
    WriteOptions,
};
use sojourn_node::engine::{Changes, SetMemberChanges, Update};
use sojourn_node::session::{AuthState, Partition, Value, ValueKind, VersionVector};

use super::id::session_id_to_hash;
use crate::plan::{Action, INITIAL_ATTRIBUTE, SessionId, SimClusterConfig, value_written_by_operation};
use crate::record::SessionIdVersion;

/// A client request, as a node receives it.
#[derive(Clone)]
pub(in crate::core_level) struct ClientRequest {
    pub(in crate::core_level) target_session: RequestedSession,
    pub(in crate::core_level) kind: RequestKind,
    /// The session that this request revokes, or `None` for other requests. The simulator then tracks which
    /// regions apply the revocation.
    pub(in crate::core_level) session_to_revoke: Option<SessionId>,
}

/// The operation that a client request asks a node to perform.
#[derive(Clone)]
#[allow(clippy::large_enum_variant, reason = "nearly every call is the large variant")]
pub(in crate::core_level) enum RequestKind {
    SessionOperation(SessionOperation),
    GlobalLogout { principal: String, options: WriteOptions },
    NamespaceLogout(WriteOptions),
}

impl ClientRequest {
    pub(super) fn is_write(&self) -> bool {
        !matches!(self.kind, RequestKind::SessionOperation(SessionOperation::Read(_)))
    }
}

/// Encodes a version vector as a causal token. An empty vector yields an empty token.
pub(in crate::core_level) fn encode_causal_token(partition: Partition, vector: &VersionVector) -> Bytes {
    if vector.dots.is_empty() { Bytes::new() } else { CausalToken::encode(partition, vector) }
}

/// Builds a request that creates a session with idle and absolute timeouts of `ttl_ms`.
pub(in crate::core_level) fn build_create_request(
    changes: Changes,
    ttl_ms: u64,
    options: WriteOptions,
) -> RequestKind {
    RequestKind::SessionOperation(SessionOperation::Create(CreateSessionRequest {
        idle_timeout_ms: ttl_ms,
        absolute_timeout_ms: ttl_ms,
        changes: to_session_changes(changes),
        options,
        ..CreateSessionRequest::default()
    }))
}

/// Builds the request that performs `action`. `operation` is the operation's index in the plan, from which
/// the written values are derived.
pub(super) fn build_request_for_action(
    action: Action,
    operation: usize,
    shape: &SimClusterConfig,
    options: WriteOptions,
) -> RequestKind {
    let update = |changes| {
        SessionOperation::Update(UpdateSessionRequest::new(
            Update { changes, ..Update::default() },
            options.clone(),
        ))
    };
    RequestKind::SessionOperation(match action {
        Action::Create => SessionOperation::Create(CreateSessionRequest {
            idle_timeout_ms: shape.idle_timeout_ms,
            absolute_timeout_ms: shape.absolute_timeout_ms,
            changes: to_session_changes(build_attribute_write(INITIAL_ATTRIBUTE.into(), operation)),
            options,
            ..CreateSessionRequest::default()
        }),
        Action::SetAttribute { attribute_index } => {
            update(build_attribute_write(attribute_name(attribute_index), operation))
        }
        Action::RemoveAttribute { attribute_index } => {
            update(Changes { remove_attributes: vec![attribute_name(attribute_index)], ..Changes::default() })
        }
        Action::AddToCounter { amount } => {
            update(Changes { add_counters: vec![("n".into(), amount.into())], ..Changes::default() })
        }
        Action::AddSetMember { member } => {
            update(build_set_member_changes(vec![format_set_member(member)], Vec::new()))
        }
        Action::RemoveSetMember { member } => {
            update(build_set_member_changes(Vec::new(), vec![format_set_member(member)]))
        }
        Action::Login { principal } => {
            let auth =
                AuthState { principal: principal_name(principal).into(), level: 1, ..AuthState::default() };
            update(Changes { set_auth: Some(auth), ..Changes::default() })
        }
        Action::Touch => {
            SessionOperation::Touch(TouchSessionRequest { options, ..TouchSessionRequest::default() })
        }
        Action::RotateId { grace_ms } => SessionOperation::Rotate(RotateSessionRequest {
            new_id: session_id_to_hash(SessionIdVersion::FromRotation(operation)),
            grace_ms: Some(grace_ms.into()),
            changes: SessionChanges::default(),
            touch: false,
            return_session: false,
            revoke_if_old_id_presented: false,
            options,
        }),
        Action::Revoke => SessionOperation::Revoke(RevokeSessionRequest {
            reason: value_written_by_operation(operation),
            options,
            ..RevokeSessionRequest::default()
        }),
        Action::LogOutEverywhere { principal } => {
            return RequestKind::GlobalLogout { principal: principal_name(principal), options };
        }
        Action::LogOutNamespace => return RequestKind::NamespaceLogout(options),
        Action::Read => SessionOperation::Read(ReadOptions {
            consistency: options.consistency,
            causal_token: options.causal_token,
            ..ReadOptions::default()
        }),
    })
}

fn principal_name(principal: u8) -> String {
    format!("p{principal}")
}

fn to_session_changes(changes: Changes) -> SessionChanges {
    SessionChanges { changes, device: String::new() }
}

fn build_attribute_write(name: std::sync::Arc<str>, operation: usize) -> Changes {
    let value = Value { kind: ValueKind::Text, bytes: value_written_by_operation(operation).into() };
    Changes { set_attributes: vec![(name, value)], ..Changes::default() }
}

fn attribute_name(field: u8) -> std::sync::Arc<str> {
    format!("a{field}").into()
}

fn format_set_member(member: u8) -> Bytes {
    format!("m{member}").into()
}

fn build_set_member_changes(add: Vec<Bytes>, remove: Vec<Bytes>) -> Changes {
    Changes { change_sets: vec![SetMemberChanges { name: "s".into(), add, remove }], ..Changes::default() }
}

//! Builds the client requests that a simulated node receives.

use bytes::Bytes;
use sojourn_node::coordinator::{
    CausalToken, CreateSessionRequest, ReadOptions, RequestedSession, RevokeSessionRequest,
    RotateSessionRequest, SessionChanges, SessionOperation, TouchSessionRequest, UpdateSessionRequest,
    WriteOptions,
};
use sojourn_node::directory::NamespacePolicy;
use sojourn_node::engine::{Changes, Update};
use sojourn_node::session::{Partition, VersionVector};

use super::id::session_id_to_hash;
use crate::internal::plan::{Action, LoginRpc, OidcClaim, PlannedPolicy, SessionId, SimClusterConfig};
use crate::internal::record::SessionIdVersion;
use crate::session_content::{REVOKE_REASON, changes_for_action, principal_name};

/// A client request, as a node receives it.
#[derive(Clone)]
pub(in crate::core_level) struct ClientRequest {
    pub(in crate::core_level) target_session: RequestedSession,
    pub(in crate::core_level) kind: RequestKind,
    /// The session in the plan, or `None` for background load and liveness checks.
    pub(in crate::core_level) planned_session: Option<SessionId>,
}

/// The operation that a client request asks a node to perform.
#[derive(Clone)]
#[allow(clippy::large_enum_variant, reason = "nearly every call is the large variant")]
pub(in crate::core_level) enum RequestKind {
    SessionOperation(SessionOperation),
    GlobalLogout { principal: String, keeps_session: bool, options: WriteOptions },
    EndSession { principal: String, options: WriteOptions },
    OidcLogout { claim: OidcClaim, token_id: String },
    SetPolicy(NamespacePolicy, WriteOptions),
    ListSessions { principal: String },
    NamespaceLogout(WriteOptions),
}

impl ClientRequest {
    pub(super) fn is_write(&self) -> bool {
        !matches!(
            self.kind,
            RequestKind::SessionOperation(SessionOperation::Read(_)) | RequestKind::ListSessions { .. }
        )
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
        clamp_timeouts: true,
        changes: to_session_changes(changes),
        options,
        ..CreateSessionRequest::default()
    }))
}

/// Builds the request that performs `action`. `operation` is the operation's index in the plan, from which
/// the written values are derived. Returns `None` if the action needs a whole node.
pub(super) fn build_request_for_action(
    action: Action,
    operation: usize,
    shape: &SimClusterConfig,
    options: WriteOptions,
) -> Option<RequestKind> {
    Some(match action {
        Action::LogOutEverywhere { principal } | Action::LogOutOthers { principal } => {
            let keeps_session = matches!(action, Action::LogOutOthers { .. });
            RequestKind::GlobalLogout { principal: principal_name(principal), keeps_session, options }
        }
        Action::EndSession { principal } => {
            RequestKind::EndSession { principal: principal_name(principal), options }
        }
        Action::LogOutNamespace => RequestKind::NamespaceLogout(options),
        Action::OidcLogout(claim) => RequestKind::OidcLogout { claim, token_id: operation.to_string() },
        Action::SetPolicy(policy) => RequestKind::SetPolicy(to_namespace_policy(policy), options),
        Action::ListSessions { principal } => {
            RequestKind::ListSessions { principal: principal_name(principal) }
        }
        Action::Mint | Action::Refresh | Action::Introspect | Action::Query(_) => return None,
        _ => RequestKind::SessionOperation(build_session_operation(action, operation, shape, options)),
    })
}

fn build_session_operation(
    action: Action,
    operation: usize,
    shape: &SimClusterConfig,
    options: WriteOptions,
) -> SessionOperation {
    let changes = changes_for_action(action, operation);
    match action {
        _ if action.is_create() => SessionOperation::Create(CreateSessionRequest {
            idle_timeout_ms: shape.idle_timeout_ms,
            absolute_timeout_ms: shape.absolute_timeout_ms,
            clamp_timeouts: true,
            changes: to_session_changes(changes),
            options,
            ..CreateSessionRequest::default()
        }),
        Action::Touch => {
            SessionOperation::Touch(TouchSessionRequest { options, ..TouchSessionRequest::default() })
        }
        Action::RotateId { .. } | Action::Authenticate { rpc: LoginRpc::Rotate, .. } => {
            SessionOperation::Rotate(RotateSessionRequest {
                new_id: session_id_to_hash(SessionIdVersion::FromRotation(operation)),
                grace_ms: action.rotation_grace_ms().map(Into::into),
                changes: to_session_changes(changes),
                touch: false,
                return_session: false,
                revoke_if_old_id_presented: false,
                options,
            })
        }
        Action::Revoke => SessionOperation::Revoke(RevokeSessionRequest {
            reason: REVOKE_REASON.into(),
            options,
            ..RevokeSessionRequest::default()
        }),
        Action::Read | Action::BatchRead => SessionOperation::Read(ReadOptions {
            consistency: options.consistency,
            causal_token: options.causal_token,
            ..ReadOptions::default()
        }),
        _ => SessionOperation::Update(UpdateSessionRequest::new(
            Update { changes, ..Update::default() },
            options,
        )),
    }
}

fn to_namespace_policy(policy: PlannedPolicy) -> NamespacePolicy {
    NamespacePolicy {
        idle_timeout_ms: policy.idle_timeout_ms.map(Into::into),
        absolute_timeout_ms: policy.absolute_timeout_ms.map(Into::into),
        tighten_at_once: policy.has_timeout().then_some(1),
        sessions_max: policy.sessions_max.map(Into::into),
        on_sessions_max: policy.rejects_excess_logins.then_some(1),
        attributes_max: policy.attributes_max.map(Into::into),
        ..NamespacePolicy::default()
    }
}

fn to_session_changes(changes: Changes) -> SessionChanges {
    SessionChanges { changes, device: String::new() }
}

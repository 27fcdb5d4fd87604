//! Per-request read and write options. The namespace's policy supplies the defaults.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_base::telemetry::traces;
use sojourn_model::directory::NamespacePolicy;
use sojourn_model::session::SessionLimits;
use sojourn_replication::Consistency;
use sojourn_storage::engine::Durability;
use sojourn_storage::engine::ExecuteOptions;

use super::RequestCoordinator;
use super::RequestedSession;

/// The options of a read request.
#[derive(Clone, Default)]
pub struct ReadOptions {
    /// The consistency level, or `None` for the namespace's default.
    pub consistency: Option<Consistency>,
    /// A causal token from an earlier response. The read must see the writes that the token covers. Empty if
    /// there is no such requirement.
    pub causal_token: Bytes,
    /// The maximum acceptable replication lag of revocations from any region to this node, in milliseconds.
    /// The read fails if the lag is greater.
    pub revocations_staleness_ms_max: Option<u64>,
    /// Whether the response should report how far this node is behind on each region's revocations (logouts).
    pub report_revocations_staleness: bool,
    /// The names of the attributes to return. If empty, the whole content is returned.
    pub attributes: Vec<String>,
    /// The minimum assurance level (authentication strength) of the session's login, or 0 for no requirement.
    pub login_level_min: u32,
    /// The maximum time since the user logged in, in milliseconds. The read fails if the login is older.
    pub login_age_ms_max: Option<u64>,
    /// Whether to extend the session's idle deadline before the read.
    pub touch_session: bool,
}

/// The options of a write request.
#[derive(Clone, Default)]
pub struct WriteOptions {
    /// The consistency level to reach before responding, or `None` for the namespace's default.
    pub consistency: Option<Consistency>,
    /// Whether to sync the write to the local disk before responding, or `None` for the policy's default.
    pub durability: Option<Durability>,
    /// A client-chosen value that ensures that a retried write is applied only once. Empty if unset.
    pub idempotency_key: Bytes,
    /// A causal token from an earlier response. This write is ordered after the writes that the token covers.
    /// Empty if there is no such requirement.
    pub causal_token: Bytes,
}

impl RequestCoordinator {
    /// Fills in an unset consistency level or durability from the namespace's policy, loading the policy only
    /// if necessary.
    pub(super) async fn resolve_write_options(
        &self,
        namespace: &str,
        options: WriteOptions,
    ) -> Result<WriteOptions, Failure> {
        if !options.needs_policy_defaults() {
            return Ok(options);
        }
        Ok(options.with_policy_defaults(&*self.policies().load_policy(namespace).await?))
    }
}

impl ReadOptions {
    pub(super) fn effective_consistency(&self, policy: &NamespacePolicy) -> Consistency {
        self.consistency
            .or_else(|| policy.read_consistency.and_then(consistency_from_number))
            .unwrap_or_default()
    }
}

impl WriteOptions {
    /// Returns whether the consistency level or the durability is unset and must come from the policy.
    pub(super) fn needs_policy_defaults(&self) -> bool {
        self.consistency.is_none() || self.durability.is_none()
    }

    pub(super) fn with_policy_defaults(mut self, policy: &NamespacePolicy) -> Self {
        self.consistency =
            self.consistency.or_else(|| policy.write_consistency.and_then(consistency_from_number));
        self.durability = self.durability.or_else(|| policy.durability.and_then(durability_from_number));
        self
    }
}

/// Converts a consistency level's numeric code, as used in the gRPC API and in stored policies, into a
/// `Consistency`. Returns `None` for 0 (unspecified) and for unknown codes.
#[must_use]
pub fn consistency_from_number(number: u64) -> Option<Consistency> {
    match number {
        1 => Some(Consistency::LocalOne),
        2 => Some(Consistency::LocalQuorum),
        3 => Some(Consistency::EachQuorum),
        4 => Some(Consistency::All),
        _ => None,
    }
}

/// Converts a durability's numeric code, as used in the gRPC API and in stored policies, into a `Durability`.
/// Returns `None` for 0 (unspecified) and for unknown codes.
#[must_use]
pub fn durability_from_number(number: u64) -> Option<Durability> {
    match number {
        1 => Some(Durability::Buffered),
        2 => Some(Durability::Synced),
        _ => None,
    }
}

/// The options of one write: the client's options with defaults from the namespace's policy, and internal
/// settings for the storage engine.
#[derive(Clone, Default)]
pub struct ResolvedWriteOptions {
    /// The client's options, with the policy's defaults filled in.
    pub(crate) client_options: WriteOptions,
    /// The limits on the session's content, or `None` to use the node's configuration.
    pub session_limits: Option<Arc<SessionLimits>>,
    /// Whether the response must report which regions have applied this revocation. If so, other replicas
    /// must confirm the write even if its consistency level does not require that.
    pub(crate) needs_revocation_receipt: bool,
    /// Whether the session ID was randomly generated for this write. No record can exist for such an ID, so
    /// the engine skips the disk read.
    pub(crate) is_session_id_newly_generated: bool,
}

impl ResolvedWriteOptions {
    /// Builds the storage engine's options for a write to the session `target`. They request confirmations
    /// from other replicas only if the consistency level needs them, or if the response must report which
    /// regions have applied a logout.
    pub(super) fn to_execute_options(&self, target: RequestedSession) -> ExecuteOptions {
        let WriteOptions { consistency, durability, idempotency_key, .. } = &self.client_options;
        ExecuteOptions {
            durability: durability.unwrap_or_default(),
            idempotency_key: Some(idempotency_key.clone()).filter(|key| !key.is_empty()),
            ack: self.needs_revocation_receipt || consistency.unwrap_or_default() != Consistency::LocalOne,
            shown: target.shown,
            limits: self.session_limits.clone(),
            trace: traces::current_traceparent(),
            is_new_key: self.is_session_id_newly_generated,
        }
    }
}

//! The coordinator's support for Redis keys: policies, validity checks, principal session lists and lookups.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::command::{Changes, Create};
use sojourn_model::directory::{NamespacePolicy, SessionLimitAction, period};
use sojourn_model::session::{
    AuthState, Key, SessionIdSecretHash, SessionLimits, SessionValidity, SessionView,
};
use sojourn_replication::Consistency;
use sojourn_storage::engine::Durability;

use super::denial::InvalidSessionHandler;
use super::principals::{DisplacedSessions, EffectivePolicy, SessionListEntryId};
use super::progress::LoadedRecords;
use super::verdict::AccessKind;
use super::{
    AttemptResult, Deadline, DenialReason, ReadOptions, RequestCoordinator, ResolvedWriteOptions,
    ResumableRequestState, WaitReason, WriteOptions,
};

/// Whether a Redis key exists, and if not, why. It also reflects logouts of the key's user, and the
/// namespace's timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedisKeyStatus {
    /// The key exists and has not expired.
    Live {
        /// When the key expires under its namespace's current timeouts, in milliseconds since the Unix epoch.
        /// `None` if the namespace's policy sets no timeouts, or does not apply them retroactively.
        policy_expires_at_ms: Option<u64>,
    },
    /// This replica has no record for the key.
    NoRecord,
    /// Only part of the key's record has been replicated here.
    LocalRecordIncomplete,
    /// The key's TTL has elapsed, or its database was flushed.
    Expired,
    /// The key's record is a tombstone.
    Deleted,
    /// The Redis key is no longer valid, because its user was logged out or a gRPC client rotated the
    /// session's ID. The key has not expired or been deleted.
    InvalidatedByLogoutOrRotation,
}

/// A namespace's policy, as it applies to Redis keys.
#[derive(Clone)]
pub struct RedisKeyPolicy(Arc<EffectivePolicy>);

impl RedisKeyPolicy {
    pub(crate) fn rejects_excess_logins(&self) -> bool {
        let policy = self.namespace_policy();
        policy.sessions_max() > 0 && policy.session_limit_action() == SessionLimitAction::Refuse
    }

    pub(crate) fn namespace_policy(&self) -> &NamespacePolicy {
        &self.0.policy
    }

    /// Returns the session limits for the namespace: the node's limits, lowered wherever the policy is
    /// stricter.
    pub(crate) fn session_limits(&self) -> &SessionLimits {
        &self.0.session_limits
    }

    pub(crate) fn read_consistency(&self) -> Consistency {
        ReadOptions::default().effective_consistency(&self.0.policy)
    }

    pub(crate) fn default_consistency_and_durability(&self) -> (Consistency, Durability) {
        let options = WriteOptions::default().with_policy_defaults(&self.0.policy);
        (options.consistency.unwrap_or_default(), options.durability.unwrap_or_default())
    }
}

impl RequestCoordinator {
    /// Returns the namespace's policy without waiting, or `None` if it is not in memory.
    pub(crate) fn cached_policy_for_redis_keys(&self, namespace: &str) -> Option<RedisKeyPolicy> {
        self.principals_and_policies
            .try_get_namespace_policy(namespace, &LoadedRecords::default())
            .ok()
            .map(RedisKeyPolicy)
    }

    pub(crate) async fn load_namespace_policy_for_redis(
        &self,
        namespace: &str,
    ) -> Result<RedisKeyPolicy, Failure> {
        self.run_with_current_global_records(|progress| {
            self.principals_and_policies
                .try_get_namespace_policy(namespace, &progress.loaded_records)
                .map(RedisKeyPolicy)
        })
        .await
    }

    /// Returns a Redis key's status and its logged-in principal (user), using only records in memory. Returns
    /// `MustWait` if that is not possible, in which case use [`Self::load_key_status`].
    #[inline(always)]
    pub(crate) fn try_get_key_status<'r>(
        &self,
        key: Key,
        view: &mut SessionView<'r>,
        policy: &RedisKeyPolicy,
        now_ms: u64,
    ) -> AttemptResult<(RedisKeyStatus, &'r str)> {
        self.check_key_status(key, view, policy, now_ms, &LoadedRecords::default())
    }

    /// Returns whether a Redis key is live, or else why it is not. If necessary, loads the records of the
    /// key's principal (user) to check for a logout.
    pub(crate) async fn load_key_status(
        &self,
        key: Key,
        record: &Bytes,
        policy: &RedisKeyPolicy,
        now_ms: u64,
    ) -> Result<RedisKeyStatus, Failure> {
        let attempt = |progress: &ResumableRequestState| {
            let mut view = SessionView::open(record, &self.decode_limits)?;
            Ok(self.check_key_status(key, &mut view, policy, now_ms, &progress.loaded_records)?.0)
        };
        self.run_with_current_global_records(attempt).await
    }

    /// Returns whether a Redis key is live, expired, deleted or logged out, by checking the session record in
    /// which it is stored. Also returns the name of the logged-in user, or an empty string if there is none.
    #[inline(always)]
    fn check_key_status<'r>(
        &self,
        key: Key,
        view: &mut SessionView<'r>,
        policy: &RedisKeyPolicy,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<(RedisKeyStatus, &'r str)> {
        // A key's name maps to its session's original ID.
        let purpose = AccessKind::Read(SessionIdSecretHash::FOR_UNROTATED_ID);
        let status = match self.check_session_validity(view, key, purpose, &policy.0, now_ms, loaded)? {
            Ok(valid) => {
                let status = RedisKeyStatus::Live { policy_expires_at_ms: valid.policy_expires_at_ms };
                return Ok((status, valid.principal().unwrap_or_default()));
            }
            Err(DenialReason::LocalRecordIncomplete) => RedisKeyStatus::LocalRecordIncomplete,
            Err(DenialReason::NamespaceRevoked)
                if view.created().wall_ms() < policy.0.history.logged_out_before_ms
                    || loaded.ending.has_tombstone() =>
            {
                RedisKeyStatus::InvalidatedByLogoutOrRotation
            }
            Err(DenialReason::Expired) if loaded.ending.has_tombstone() => {
                RedisKeyStatus::InvalidatedByLogoutOrRotation
            }
            Err(DenialReason::Expired | DenialReason::NamespaceRevoked) => RedisKeyStatus::Expired,
            Err(DenialReason::Revoked(_)) => RedisKeyStatus::Deleted,
            // A gRPC client may have rotated the session ID, so that the key's name no longer gives access to
            // the session.
            Err(
                DenialReason::ReplacedId { .. }
                | DenialReason::UnknownSessionId
                | DenialReason::OverSessionLimit(_)
                | DenialReason::RevokedViaPrincipalRecord(_),
            ) => RedisKeyStatus::InvalidatedByLogoutOrRotation,
        };
        Ok((status, ""))
    }

    /// Returns whether `record` is only partly replicated, so that the rest must be fetched before it is used.
    pub(crate) fn is_incomplete_record(&self, record: &Bytes) -> bool {
        SessionView::open(record, &self.decode_limits)
            .is_ok_and(|view| view.liveness(self.env.clock.wall_ms()) == SessionValidity::Partial)
    }

    /// Returns this replica's record of a Redis key, or empty bytes if there is none. If the record is only
    /// partly replicated, first tries to fetch the rest from other replicas.
    pub(crate) async fn load_key_record(&self, key: Key, deadline: Deadline) -> Result<Bytes, Failure> {
        let requested_session = self.session_target_from_key(key);
        let attempt = |progress: &mut ResumableRequestState| {
            let denials = InvalidSessionHandler { requested_session, causal_token: &Bytes::new(), progress };
            let state = progress
                .loaded_records
                .try_get_encoded_state(&self.engine, key)
                .map_err(|error| denials.handle_read_error(error))?;
            let state = state.unwrap_or_default();
            if self.is_incomplete_record(&state) {
                progress
                    .incomplete_record_fetch_result
                    .result_or_must_wait_error(|| WaitReason::IncompleteRecordFetch(requested_session))?;
            }
            Ok(state)
        };
        self.run_request_to_completion(WaitReason::AdmissionControl, deadline, attempt).await
    }

    /// Fetches a Redis key from as many other replicas as the namespace's read consistency level requires,
    /// and merges their records into this replica. If the key is still unknown and `look_up_if_unknown` is
    /// set, queries all reachable replicas. Concurrent queries to the same replica share one message.
    pub(crate) async fn fetch_key_from_replicas(
        &self,
        key: Key,
        policy: &RedisKeyPolicy,
        look_up_if_unknown: bool,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if policy.read_consistency() != Consistency::LocalOne {
            self.merge_state_from_replicas(
                self.session_target_from_key(key),
                policy.read_consistency(),
                deadline,
            )
            .await?;
        }
        let is_unknown = || async { matches!(self.engine.read(key).await, Ok(None)) };
        if look_up_if_unknown && is_unknown().await {
            let wait = deadline.remaining_wait_time(&*self.env.clock) / 2;
            self.replica_lookup_service.look_up_redis_key(key, wait, is_unknown).await?;
        }
        Ok(())
    }

    /// Registers a login that is stored in a Redis key, by adding the key to the user's list of sessions.
    /// `auth` identifies the user. It is updated with the user's earlier global logouts, so that they do not
    /// revoke the new login.
    pub(crate) async fn add_redis_key_to_user_sessions(
        &self,
        namespace: &str,
        key: Key,
        renamed_from: Option<Key>,
        absolute_deadline_ms: u64,
        auth: &mut AuthState,
        deadline: Deadline,
    ) -> Result<Option<DisplacedSessions>, Failure> {
        let listing = SessionListEntryId::new(namespace, &auth.principal, key);
        let listed = self
            .principals()
            .add_to_session_list(&listing, "", renamed_from, absolute_deadline_ms, deadline)
            .await?;
        auth.epoch_seen = listed.seen_logouts;
        Ok(listed.displaced)
    }

    /// Removes the session stored under `key` from the session list of the user who is logged in to it
    /// (`auth`).
    pub(crate) async fn remove_key_from_session_list(
        &self,
        namespace: &str,
        key: Key,
        auth: &AuthState,
        deadline: Deadline,
    ) {
        if !auth.principal.is_empty() {
            self.principals()
                .remove_from_session_list(&SessionListEntryId::new(namespace, &auth.principal, key), deadline)
                .await;
        }
    }

    /// Adds a Redis key to its user's session list again, if necessary. A new list is started every 100 days,
    /// so a key without an absolute timeout can outlive its list. The key is added if it was last used before
    /// the current list was started.
    pub(crate) async fn keep_redis_key_in_user_session_list(
        &self,
        key: Key,
        view: &SessionView<'_>,
        principal: &str,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if principal.is_empty()
            || !period::must_readd_to_user_session_list(view, self.engine.trusted_wall_ms()?)
        {
            return Ok(());
        }
        self.principals()
            .renew_session_list_entry(&SessionListEntryId::new(view.namespace(), principal, key), deadline)
            .await
    }

    /// Sets a cluster-wide flag, by creating a permanent, empty record that is replicated to every node. The
    /// flag is set if the record exists.
    pub(crate) async fn set_cluster_wide_flag(
        &self,
        key: Key,
        namespace: &str,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let create = NamespacePolicy::default()
            .to_create_command(namespace.into(), &SessionLimits::for_policies_and_principals());
        let create = Create { changes: Changes::default(), ..create };
        self.upsert_principal_or_policy(key, create, ResolvedWriteOptions::default(), deadline)
            .await
            .map(drop)
    }
}

//! Lists a principal's sessions, and revokes one or all of them.

use std::time::Duration;

use bytes::Bytes;
use sojourn_base::env::Rng;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::Changes;
use sojourn_model::directory::{NamespacePolicy, Principal, SessionListEntry};
use sojourn_model::session::{Key, Session, SessionIdSecretHash, SessionView};
use sojourn_replication::{Consistency, UnconfirmedSessionRejection};

use crate::coordinator::validation::{check_namespace, check_principal, check_revocation_reason};
use crate::coordinator::validity::{AccessKind, check_record_validity};
use crate::coordinator::{
    Deadline, RequestCoordinator, RequestedSession, ResolvedWriteOptions, RevocationReceipt,
    RevocationWaitOptions, WriteOptions,
};

/// Identifies a principal by its namespace and name.
#[derive(Clone, Copy)]
pub struct PrincipalName<'a> {
    /// The namespace that the principal belongs to.
    pub namespace: &'a str,
    /// The principal's name within the namespace.
    pub principal: &'a str,
}

/// One of a principal's sessions. All times are in milliseconds since the Unix epoch.
#[derive(Clone)]
pub struct ListedSession {
    /// The session key.
    pub key: Key,
    /// When the principal logged in, in milliseconds since the Unix epoch.
    pub login_at_ms: u64,
    /// When the session expires regardless of use, in milliseconds since the Unix epoch.
    pub absolute_deadline_ms: u64,
    /// The region in which the principal logged in.
    pub region: String,
    /// The device name given at login. Empty if unknown.
    pub device: String,
    /// When the session was created, in milliseconds since the Unix epoch. If the session's record is
    /// unavailable, this is 0, as are `last_seen_ms` and the authentication assurance `level`.
    pub created_at_ms: u64,
    /// When the session was last marked as in use, as far as this node knows, in milliseconds since the Unix
    /// epoch.
    pub last_seen_ms: u64,
    /// The login's assurance level, which says how strongly the user authenticated.
    pub level: u32,
}

impl RequestCoordinator {
    /// Returns a principal's valid sessions, with the newest login first.
    ///
    /// # Errors
    /// The principal's record cannot be read.
    pub async fn list_sessions(
        &self,
        name: PrincipalName<'_>,
        deadline: Deadline,
    ) -> Result<Vec<ListedSession>, Failure> {
        name.validate()?;
        self.require_caught_up().await?;
        let now_ms = self.engine.trusted_wall_ms()?;
        let principal = self.load_principal(name.namespace, name.principal, now_ms).await?;
        let policy = self.load_policy(name.namespace).await?;
        // Persist evictions before reporting them, or an omitted session could become valid again when a
        // newer one ends.
        let evictions = principal.evict_excess_sessions(policy.sessions_max(), now_ms);
        if !evictions.change_sets.is_empty() {
            self.revoke_sessions_over_limit(name.namespace, name.principal, evictions).await;
        }
        let mut sessions = Vec::new();
        for entry in principal.sessions_newest_first(now_ms) {
            sessions
                .extend(self.load_listed_session(name, &principal, &policy, entry, now_ms, deadline).await?);
        }
        Ok(sessions)
    }

    /// Builds the description of one session for `list_sessions`, from its entry in the principal's (user's)
    /// session list and from the session's record. Returns `None` if the session is no longer valid or now
    /// belongs to another principal.
    async fn load_listed_session(
        &self,
        name: PrincipalName<'_>,
        principal: &Principal,
        policy: &NamespacePolicy,
        entry: &SessionListEntry,
        now_ms: u64,
        deadline: Deadline,
    ) -> Result<Option<ListedSession>, Failure> {
        let mut listed = ListedSession {
            key: entry.key,
            login_at_ms: entry.login_ms,
            absolute_deadline_ms: entry.deadline_ms,
            region: entry.region.to_string(),
            device: entry.device.to_string(),
            created_at_ms: 0,
            last_seen_ms: 0,
            level: 0,
        };
        let wait = deadline.remaining_wait_time(&*self.env.clock);
        // If the record is unavailable, the session may still be valid, so list it without the details.
        let Ok(state) = self.fetch_session_state(self.session_target_from_key(entry.key), wait).await else {
            return Ok(Some(listed));
        };
        let Some(state) = state else { return Ok(None) };
        let mut view = SessionView::open(&state, &self.decode_limits)?;
        let Ok(valid) =
            check_record_validity(&mut view, AccessKind::InspectWithoutSessionId, policy, now_ms)?
        else {
            return Ok(None);
        };
        let Some(auth) = valid.auth.filter(|auth| auth.principal == name.principal) else { return Ok(None) };
        if principal
            .end_cause_from_logouts_seen_at_login(
                &entry.key,
                &auth.seen_global_logouts,
                policy.sessions_max(),
                now_ms,
            )
            .is_some()
            || self.is_ended_by_provider(&state, policy, now_ms).await?
        {
            return Ok(None);
        }
        (listed.created_at_ms, listed.last_seen_ms) = (view.created().wall_ms(), view.last_seen_ms());
        listed.level = auth.assurance_level;
        Ok(Some(listed))
    }

    /// Returns whether the session with this key is valid, without checking a session ID.
    ///
    /// # Errors
    /// This node is catching up, or the session, its policy or its principal cannot be read.
    pub async fn is_live_by_key(&self, key: Key, deadline: Deadline) -> Result<bool, Failure> {
        self.require_caught_up().await?;
        let target = self.session_target_from_key(key);
        match self.fetch_session_state(target, deadline.remaining_wait_time(&*self.env.clock)).await? {
            Some(state) => self.is_live(target, &state, self.engine.trusted_wall_ms()?).await,
            None => Ok(false),
        }
    }

    /// Returns a session's encoded state, or `None` if it has no record. If this node does not serve the
    /// partition, fetches the state from a quorum of this region's replicas and merges the responses.
    pub(super) async fn fetch_session_state(
        &self,
        target: RequestedSession,
        wait: Duration,
    ) -> Result<Option<Bytes>, Failure> {
        if self.router.serves_partition(target.partition) {
            return Ok(self.engine.read(target.key).await?.map(|record| record.state));
        }
        let fetched = self.replica_client.fetch(target.key, Consistency::LocalQuorum, wait).await;
        let fetched = fetched
            .map_err(|shortfall| Failure::new(Reason::ReadConsistencyNotReached, shortfall.to_string()))?;
        let states = fetched.iter().filter_map(|fetched| fetched.state.as_ref());
        Ok(Session::decode_and_merge(states, &self.decode_limits)?.map(|session| session.encode()))
    }

    /// Permanently revokes one of a principal's sessions.
    ///
    /// # Errors
    /// The principal has no such session, or the write failed.
    pub async fn revoke_principal_session(
        &self,
        name: PrincipalName<'_>,
        key: Key,
        reason: &str,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        name.validate()?;
        check_revocation_reason(reason)?;
        let now_ms = self.engine.trusted_wall_ms()?;
        let mut principal = self.load_principal(name.namespace, name.principal, now_ms).await?;
        // The login may have happened on another node and not have replicated yet.
        if !principal.has_session_in_list(&key, now_ms) {
            self.look_up_login_on_replicas(name, &key, now_ms, deadline).await?;
            let now_ms = self.engine.trusted_wall_ms()?;
            principal = self.load_principal(name.namespace, name.principal, now_ms).await?;
        }
        let policy = self.load_policy(name.namespace).await?;
        let changes = principal.end_session(&key, reason, policy.sessions_max(), now_ms);
        self.commit_principal_revocation(name, changes, options, wait, deadline).await
    }

    /// Asks all other replicas about a session that is missing from this node's list of the user's sessions.
    /// The login may not have replicated here yet.
    ///
    /// # Errors
    /// Fails if no replica lists the session, or if the lookup could not be completed.
    async fn look_up_login_on_replicas(
        &self,
        name: PrincipalName<'_>,
        session: &Key,
        now_ms: u64,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        self.engine.check_writable()?;
        let (record, _) = self
            .principals_and_policies
            .principal_record_locator(name.namespace, name.principal)
            .current_record_key_and_expiry_ms(now_ms);
        let is_unlisted = || async {
            let trusted_ms = self.engine.trusted_wall_ms().ok()?;
            let principal = self.load_principal(name.namespace, name.principal, trusted_ms).await.ok()?;
            (!principal.has_session_in_list(session, now_ms)).then(UnconfirmedSessionRejection::default)
        };
        // All logins share one record. Include the session key in the lookup ID, so that each login gets its
        // own lookup.
        let login = (record, SessionIdSecretHash(session.0));
        Ok(self
            .replica_lookup_service
            .look_up_unknown_or_expired_session(
                login,
                deadline.remaining_wait_time(&*self.env.clock),
                is_unlisted,
            )
            .await?)
    }

    /// Performs a global logout: permanently revokes all of a principal's sessions, except `exempt_session`
    /// if it is set.
    ///
    /// # Errors
    /// The write failed.
    pub async fn revoke_all_sessions(
        &self,
        name: PrincipalName<'_>,
        exempt_session: Option<Key>,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        name.validate()?;
        let logout_id = self.env.rng.with(|rng| rng.random());
        let now_ms = self.engine.trusted_wall_ms()?;
        // A global logout does not depend on the session list, so continue even if the list cannot be read.
        let principal = self.load_principal(name.namespace, name.principal, now_ms).await.unwrap_or_default();
        let changes = principal.log_out_everywhere(logout_id, exempt_session.as_ref());
        self.commit_principal_revocation(name, changes, options, wait, deadline).await
    }

    /// Writes a revocation to a principal's record, waits for the regions in `wait`, and reports which
    /// regions have applied the revocation.
    async fn commit_principal_revocation(
        &self,
        name: PrincipalName<'_>,
        changes: Changes,
        client_options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        let awaited_regions = self.resolve_awaited_regions(wait, self.policy_and_principal_partition())?;
        let client_options = self.resolve_write_options(name.namespace, client_options).await?;
        let resolved_options = ResolvedWriteOptions {
            client_options,
            needs_revocation_receipt: true,
            ..ResolvedWriteOptions::default()
        };
        let committed = self
            .upsert_principal_record(name.namespace, name.principal, changes, resolved_options, deadline)
            .await?;
        Ok(self
            .wait_for_revocation_receipt(
                self.policy_and_principal_partition(),
                &committed.version_vector_covering_write(),
                &awaited_regions,
                deadline,
            )
            .await)
    }
}

impl PrincipalName<'_> {
    /// Validates the namespace and the principal name.
    ///
    /// # Errors
    /// Either name is invalid.
    pub fn validate(self) -> Result<(), Failure> {
        check_namespace(self.namespace)?;
        check_principal(self.principal)
    }
}

impl RequestCoordinator {
    #[deprecated(note = "renamed to `revoke_principal_session`")]
    #[doc(hidden)]
    pub async fn end_session(
        &self,
        name: PrincipalName<'_>,
        key: Key,
        reason: &str,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        self.revoke_principal_session(name, key, reason, options, wait, deadline).await
    }

    #[deprecated(note = "renamed to `revoke_all_sessions`")]
    #[doc(hidden)]
    pub async fn end_all_sessions(
        &self,
        name: PrincipalName<'_>,
        exempt_session: Option<Key>,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        self.revoke_all_sessions(name, exempt_session, options, wait, deadline).await
    }
}

impl PrincipalName<'_> {
    #[deprecated(note = "renamed to `validate`")]
    #[doc(hidden)]
    pub fn check(self) -> Result<(), Failure> {
        self.validate()
    }
}

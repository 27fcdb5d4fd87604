//! Maintains a principal's session list on login, logout and eviction.

use std::sync::Arc;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Command, Create, Update};
use sojourn_model::directory::period::{PRINCIPAL_RECORD_TIME_BUCKET_MS, PrincipalRecordLocator};
use sojourn_model::directory::{Principal, SessionEndCause, SessionLimitAction, SessionListEntry};
use sojourn_model::session::{Key, SessionIdSecretHash, VersionVector};
use sojourn_storage::engine::{CommittedWrite, ExecuteOptions};

use super::PrincipalDataToLoad;
use super::session_limit::excess_session_count;
use crate::coordinator::validity::session_end_cause_to_failure;
use crate::coordinator::write::{WritePlan, login_principal_of_command};
use crate::coordinator::{
    Deadline, RequestCoordinator, RequestedSession, ResolvedWriteOptions, check_principal,
};

/// The maximum length of a device name, in bytes.
const DEVICE_NAME_BYTES_MAX: usize = 128;

/// A login that must be added to its principal's session list before the session is written.
pub struct PendingLogin {
    namespace: String,
    target_session: RequestedSession,
    device_name: String,
    /// The session's absolute deadline, in milliseconds since the Unix epoch.
    absolute_deadline_ms: u64,
    command: Command,
    execute_options: ExecuteOptions,
}

impl PendingLogin {
    pub(in crate::coordinator) fn new(namespace: &str, plan: &WritePlan<'_>) -> Box<Self> {
        Box::new(Self {
            namespace: namespace.to_owned(),
            target_session: plan.target_session,
            device_name: plan.device_name.to_owned(),
            absolute_deadline_ms: plan.state_before_write.absolute_deadline_ms,
            command: Command::clone(&plan.command),
            execute_options: plan.resolved_options.to_execute_options(plan.target_session),
        })
    }
}

/// Identifies a session's entry in its principal's session list.
pub struct SessionListEntryId {
    namespace: String,
    principal: String,
    session_key: Key,
}

impl SessionListEntryId {
    pub(in crate::coordinator) fn new(namespace: &str, principal: &str, session_key: Key) -> Box<Self> {
        Box::new(Self { namespace: namespace.to_owned(), principal: principal.to_owned(), session_key })
    }
}

/// A write, not yet committed, that permanently revokes the excess sessions of a principal (user) who has
/// more sessions than the limit allows.
pub struct PendingSessionLimitEviction {
    namespace: String,
    principal: String,
    principal_changes: Changes,
}

impl PendingSessionLimitEviction {
    pub(in crate::coordinator) fn new(
        locator: PrincipalRecordLocator<'_>,
        principal_changes: Changes,
    ) -> Self {
        Self {
            namespace: locator.namespace.to_owned(),
            principal: locator.principal.to_owned(),
            principal_changes,
        }
    }
}

pub(in crate::coordinator) fn check_device_name(device: &str) -> Result<(), Failure> {
    if device.len() <= DEVICE_NAME_BYTES_MAX && !device.contains('\0') {
        return Ok(());
    }
    Err(Failure::invalid_field("changes.device", "at most 128 bytes long, with no NUL byte")
        .with_metadata("actual", device.len()))
}

/// Chooses how much of a user's session list to load for a login or logout. Enforcing a per-user session
/// limit needs the whole list, which the limit keeps short. Without a limit, only the session at `key` is
/// loaded.
fn choose_user_sessions_to_load(key: Key, sessions_max: usize) -> PrincipalDataToLoad {
    if sessions_max > 0 { PrincipalDataToLoad::Full } else { PrincipalDataToLoad::SingleSession(key) }
}

impl RequestCoordinator {
    /// Loads a principal with its whole session list, from disk if necessary.
    pub(super) async fn load_principal(
        &self,
        namespace: &str,
        name: &str,
        now_ms: u64,
    ) -> Result<Arc<Principal>, Failure> {
        self.load_principal_data(namespace, name, PrincipalDataToLoad::Full, now_ms).await
    }

    async fn load_principal_data(
        &self,
        namespace: &str,
        name: &str,
        scope: PrincipalDataToLoad,
        now_ms: u64,
    ) -> Result<Arc<Principal>, Failure> {
        let locator = self.principals_and_policies.principal_record_locator(namespace, name);
        let principal = self.run_request_with_default_deadline(|progress| {
            self.principals_and_policies.try_get_principal(locator, scope, now_ms, &progress.loaded_records)
        });
        Ok(principal.await?.unwrap_or_default())
    }

    /// Returns when the principal `name` logged in to the session `key`, in milliseconds since the Unix
    /// epoch. Returns `None` if the session is not in the principal's session list.
    pub async fn load_login_time_ms(
        &self,
        namespace: &str,
        name: &str,
        key: Key,
        now_ms: u64,
    ) -> Result<Option<u64>, Failure> {
        let principal = self
            .load_principal_data(namespace, name, PrincipalDataToLoad::SingleSession(key), now_ms)
            .await?;
        Ok(principal.sessions_newest_first(now_ms).find(|entry| entry.key == key).map(|entry| entry.login_ms))
    }

    /// Adds a session to its user's list of sessions, before the login is written to the session itself.
    ///
    /// Returns a version vector of the user's earlier "log out everywhere" requests, which must not revoke
    /// this login.
    ///
    /// # Errors
    /// The storage engine would reject the login, or the user has reached the policy's session limit.
    pub(in crate::coordinator) async fn add_login_to_session_list(
        &self,
        login: &PendingLogin,
        deadline: Deadline,
    ) -> Result<VersionVector, Failure> {
        let name = login_principal_of_command(&login.command).unwrap_or_default();
        if !name.is_empty() {
            // If other requests rejected this name, a global logout of the principal would be impossible.
            check_principal(name)?;
        }
        let policy = self.load_policy(&login.namespace).await?;
        // A login may evict the principal's oldest session, so first check that the engine would accept the
        // write.
        if policy.sessions_max() > 0
            && let Err(error) = self
                .engine
                .dry_run_command(login.target_session.key, &login.command, &login.execute_options)
                .await
        {
            return Err(self.handle_rejected_write(login.target_session, error).await);
        }
        let listing = SessionListEntryId::new(&login.namespace, name, login.target_session.key);
        self.add_to_session_list(&listing, &login.device_name, login.absolute_deadline_ms, deadline).await
    }

    /// Adds a session to its user's session list, and enforces the per-user session limit.
    ///
    /// Returns a version vector of the user's global logouts so far. Those logouts precede this login, so
    /// they must not revoke the session.
    pub(in crate::coordinator) async fn add_to_session_list(
        &self,
        listing: &SessionListEntryId,
        device: &str,
        absolute_deadline_ms: u64,
        deadline: Deadline,
    ) -> Result<VersionVector, Failure> {
        let SessionListEntryId { namespace, principal: name, session_key } = listing;
        if name.is_empty() {
            return Ok(VersionVector::new());
        }
        let policy = self.load_policy(namespace).await?;
        let now_ms = self.engine.trusted_wall_ms()?;
        let session_key = *session_key;
        let sessions_max = policy.sessions_max();
        let principal = self
            .load_principal_data(
                namespace,
                name,
                choose_user_sessions_to_load(session_key, sessions_max),
                now_ms,
            )
            .await?;
        let (existing_entries, other_entries): (Vec<&SessionListEntry>, Vec<&SessionListEntry>) =
            principal.sessions_newest_first(now_ms).partition(|entry| entry.key == session_key);
        // Entries of expired or revoked sessions still count toward the limit, so remove those before
        // rejecting the login or evicting a valid session.
        let stale_keys = self
            .find_stale_session_list_entries(&principal, name, &policy, &other_entries, now_ms, deadline)
            .await;
        if policy.session_limit_action() == SessionLimitAction::Refuse
            && stale_keys.len() < excess_session_count(&policy, other_entries.len())
        {
            let message = "the principal has reached the session limit of the namespace's policy";
            let failure = Failure::new(Reason::TooManySessions, message);
            return Err(failure
                .with_metadata("limit", sessions_max)
                .with_metadata("actual", other_entries.len() - stale_keys.len() + 1));
        }
        // A step-up without a device name keeps the device of the previous login.
        let device = match existing_entries.first() {
            Some(previous) if device.is_empty() => previous.device.clone(),
            _ => device.into(),
        };
        let region = self.router.local_region().into();
        let entry = SessionListEntry {
            login_ms: principal.timestamp_for_new_login_ms(now_ms),
            key: session_key,
            deadline_ms: absolute_deadline_ms,
            region,
            device,
        };
        let changes = principal.record_login(&entry, sessions_max, &stale_keys, now_ms);
        self.write_session_list(namespace, name, changes, deadline).await?;
        Ok(principal.global_logout_version_vector())
    }

    /// Copies a session's entry into the current session list of its principal (user). A new list is started
    /// every 100 days and old lists expire, so a long-lived session would otherwise stop being listed.
    pub(in crate::coordinator) async fn renew_session_list_entry(
        &self,
        listing: &SessionListEntryId,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let SessionListEntryId { namespace, principal: name, session_key } = listing;
        let principal = self
            .load_principal_data(
                namespace,
                name,
                PrincipalDataToLoad::SingleSession(*session_key),
                self.engine.trusted_wall_ms()?,
            )
            .await?;
        let Some(changes) = principal.renew_session_list_entry(session_key) else { return Ok(()) };
        self.write_session_list(namespace, name, changes, deadline).await
    }

    async fn write_session_list(
        &self,
        namespace: &str,
        principal: &str,
        changes: Changes,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let result = self
            .upsert_principal_record(namespace, principal, changes, ResolvedWriteOptions::default(), deadline)
            .await;
        match result.map(drop) {
            // The list is full, but the login can proceed: a global logout also revokes sessions that are not
            // listed.
            Err(failure) if failure.reason() == Reason::LimitExceeded => {
                sojourn_base::warn!(
                    "a login was not added to its principal's session list because the list is full"
                );
                Ok(())
            }
            result => result,
        }
    }

    /// Revokes the sessions that exceed a user's session limit, by writing `changes` to the user's record.
    ///
    /// If the write fails, the error is only logged. The revocation is then not permanent: the sessions may
    /// become valid again once the user is back within the limit.
    pub(super) async fn revoke_sessions_over_limit(
        &self,
        namespace: &str,
        principal: &str,
        changes: Changes,
    ) {
        let deadline = Deadline::after(None, &self.config, &*self.env.clock);
        let resolved_options = ResolvedWriteOptions::default();
        let result =
            self.upsert_principal_record(namespace, principal, changes, resolved_options, deadline).await;
        if let Err(failure) = result {
            sojourn_base::debug!(
                reason = failure.reason().as_str(),
                "cannot record the eviction of sessions over the principal's limit; they may become valid \
                 again"
            );
        }
    }

    /// Permanently revokes the excess sessions of a principal (user) who is over the session limit. Returns
    /// the error for a client that used one of these sessions.
    pub(in crate::coordinator) async fn evict_excess_sessions(
        &self,
        eviction: PendingSessionLimitEviction,
    ) -> Failure {
        self.revoke_sessions_over_limit(&eviction.namespace, &eviction.principal, eviction.principal_changes)
            .await;
        session_end_cause_to_failure(&SessionEndCause::BySessionsMax)
    }

    /// Removes a session from its principal's session list. Errors are ignored, because a leftover entry does
    /// not make the session valid again.
    pub(in crate::coordinator) async fn remove_from_session_list(
        &self,
        listing: &SessionListEntryId,
        deadline: Deadline,
    ) {
        let SessionListEntryId { namespace, principal: name, session_key } = listing;
        let Ok(now_ms) = self.engine.trusted_wall_ms() else { return };
        let Ok(policy) = self.load_policy(namespace).await else { return };
        let scope = choose_user_sessions_to_load(*session_key, policy.sessions_max());
        let Ok(principal) = self.load_principal_data(namespace, name, scope, now_ms).await else {
            return;
        };
        let Some(changes) = principal.remove_session_list_entry(session_key, policy.sessions_max(), now_ms)
        else {
            return;
        };
        let result = self
            .upsert_principal_record(namespace, name, changes, ResolvedWriteOptions::default(), deadline)
            .await;
        if let Err(failure) = result {
            sojourn_base::debug!(
                reason = failure.reason().as_str(),
                "cannot remove an ended session from its principal's session list"
            );
        }
    }

    /// Writes `changes` to the record that stores a user's (principal's) session list and logouts. Creates
    /// the record if necessary.
    ///
    /// Each user has a separate record for each 100-day period. Only the current period's record is written.
    pub(super) async fn upsert_principal_record(
        &self,
        namespace: &str,
        principal: &str,
        changes: Changes,
        resolved_options: ResolvedWriteOptions,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let (key, expires_at_ms) = self
            .principals_and_policies
            .principal_record_locator(namespace, principal)
            .current_record_key_and_expiry_ms(now_ms);
        let timeout_ms = expires_at_ms.saturating_sub(now_ms).max(PRINCIPAL_RECORD_TIME_BUCKET_MS);
        let changes = Principal::with_principal_name(changes, principal);
        let create = Create {
            namespace: Arc::from(namespace),
            idle_timeout_ms: timeout_ms,
            absolute_timeout_ms: timeout_ms,
            changes,
        };
        self.upsert_principal_or_policy(key, create, resolved_options, deadline).await
    }

    /// Updates a user record or a namespace policy, or creates it if it does not exist.
    pub(in crate::coordinator) async fn upsert_principal_or_policy(
        &self,
        key: Key,
        create: Create,
        ResolvedWriteOptions { client_options, session_limits, needs_revocation_receipt, .. }: ResolvedWriteOptions,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let target = RequestedSession {
            key,
            partition: self.policy_and_principal_partition(),
            shown: SessionIdSecretHash::FOR_UNROTATED_ID,
        };
        let resolved_options = || ResolvedWriteOptions {
            client_options: client_options.clone(),
            session_limits: session_limits.clone(),
            needs_revocation_receipt,
            is_session_id_newly_generated: false,
        };
        let update = || Command::Update(Update { changes: create.changes.clone(), ..Update::default() });
        match self.write_without_validity_check(target, update(), resolved_options(), deadline).await {
            Err(failure) if failure.reason() == Reason::SessionNotFound => {}
            result => return result,
        }
        match self
            .write_without_validity_check(
                target,
                Command::Create(create.clone()),
                resolved_options(),
                deadline,
            )
            .await
        {
            // A concurrent request has created the record, so retry the update.
            Err(failure) if failure.reason() == Reason::SessionExists => {}
            result => return result,
        }
        self.write_without_validity_check(target, update(), resolved_options(), deadline).await
    }
}

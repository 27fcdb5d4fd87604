//! Ends one or all of a principal's sessions.
//!
//! One write decides each logout. The tombstones follow before the response, and the wait for other replicas comes
//! last, so that an unreachable region cannot keep the tombstones from being written.

use std::time::Duration;

use bytes::Bytes;
use sojourn_base::env::Rng;
use sojourn_base::status::Failure;
use sojourn_model::directory::period::logout_record_key;
use sojourn_model::directory::{Principal, SessionListEntry};
use sojourn_model::session::{Key, SessionIdSecretHash, SessionView};
use sojourn_replication::{Consistency, LookupMiss, ReplicationStatusByRegion, UnconfirmedSessionRejection};
use sojourn_storage::engine::CommittedWrite;

use super::Principals;
use super::list::EntryState;
use super::logged_out_sessions::WrittenLogout;
use super::{PrincipalDataToLoad, PrincipalName, SessionListEntryId};
use crate::coordinator::end_reasons::GLOBAL_LOGOUT_REASON;
use crate::coordinator::pending::RegionsToConfirmRevocation;
use crate::coordinator::verdict::ANY_ID;
use crate::coordinator::{
    Deadline, LiveSession, RequestedSession, ResolvedWriteOptions, RevocationReceipt, RevocationWaitOptions,
    TokenSubject, WriteOptions, check_revocation_reason,
};

/// How long a global logout waits for a node of its region that does not respond.
const LOCAL_REGION_WAIT_MAX: Duration = Duration::from_millis(250);

/// What a global logout did.
pub struct GlobalLogoutOutcome {
    /// The regions that have applied the logout.
    pub receipt: RevocationReceipt,
    /// The number of listed sessions that the logout has ended.
    pub sessions_ended: usize,
}

/// A logout's options, split into those for its write and those for the final wait.
pub(in crate::coordinator) struct LogoutOptions {
    pub(in crate::coordinator) write: ResolvedWriteOptions,
    consistency: Consistency,
    awaited_regions: RegionsToConfirmRevocation,
}

impl Principals<'_> {
    /// Permanently revokes one of a principal's sessions.
    ///
    /// # Errors
    /// The principal has no such session, or the write failed.
    pub async fn revoke_principal_session(
        self,
        name: PrincipalName<'_>,
        key: Key,
        reason: &str,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        name.validate()?;
        check_revocation_reason(reason)?;
        let options = self.resolve_logout_options(name, options, wait).await?;
        let entry = self.find_entry(name, key, deadline).await?;
        match self
            .check_entry(
                Some(name.principal),
                &entry,
                deadline.remaining_wait_time(&*self.coordinator.env.clock) / 4,
            )
            .await
        {
            Ok(EntryState::Left | EntryState::LoggedOutAt(_)) => Err(Failure::not_found()),
            state => {
                self.end_one_session(
                    name,
                    key,
                    state.as_ref().ok().and_then(EntryState::record),
                    reason,
                    options,
                    deadline,
                )
                .await
            }
        }
    }

    /// Permanently revokes the session of a verified access token, even if it is in no list. Does nothing if the
    /// token's user has left the session, which has already made the token inactive.
    pub async fn revoke_token_session(
        self,
        subject: TokenSubject<'_>,
        reason: &str,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let TokenSubject { name, session_key: key, .. } = subject;
        let options = self
            .resolve_logout_options(name, WriteOptions::default(), RevocationWaitOptions::default())
            .await?;
        let record = self
            .coordinator
            .fetch_session_state(key, deadline.remaining_wait_time(&*self.coordinator.env.clock) / 4)
            .await
            .ok()
            .flatten();
        if let Some(record) = &record {
            let view = SessionView::open(record, &self.coordinator.decode_limits)?;
            if view.has_ended() || subject.has_left(&LiveSession::from_view(view)?) {
                return Ok(());
            }
        }
        self.end_one_session(name, key, record.as_ref(), reason, options, deadline).await.map(drop)
    }

    async fn end_one_session(
        self,
        name: PrincipalName<'_>,
        key: Key,
        record: Option<&Bytes>,
        reason: &str,
        options: LogoutOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        if let Some(record) = record {
            self.coordinator.endings().end_renamed_keys(key, record).await;
        }
        // The marker is needed even if this node stores the session, because any node must be able to issue the receipt.
        let committed = self
            .coordinator
            .endings()
            .write_end_marker(name, key, record, reason, options.write.clone(), deadline)
            .await?;
        if let Some(record) = record.filter(|_| self.coordinator.endings().stores_session(key)) {
            self.coordinator.endings().write_tombstone(key, record, reason, deadline).await?;
        }
        self.remove_from_session_list(
            &SessionListEntryId::new(name.namespace, name.principal, key),
            deadline,
        )
        .await;
        self.confirm_logout(name, &committed, &options, deadline).await
    }

    /// Returns a session's list entry. The login may not have replicated yet, so a miss asks all other replicas.
    async fn find_entry(
        self,
        name: PrincipalName<'_>,
        key: Key,
        deadline: Deadline,
    ) -> Result<SessionListEntry, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let find = || async {
            Ok::<_, Failure>(self.read_entry(name, key, deadline).await?.filter(|it| it.deadline_ms > now_ms))
        };
        if let Some(entry) = find().await? {
            return Ok(entry);
        }
        self.engine.monitor().check_writable()?;
        let list = self.list_of(name);
        let wait = deadline.remaining_wait_time(&*self.coordinator.env.clock);
        let is_sharded = self.engine.is_upgrade_finalized()
            && self.coordinator.policies().load_policy(name.namespace).await?.sessions_max() == 0;
        let record = if is_sharded {
            self.shard_key(list, key)
        } else {
            list.current_record_key_and_expiry_ms(now_ms).0
        };
        if is_sharded && !self.coordinator.endings().stores_session(key) {
            let fetched =
                self.coordinator.replica_client.fetch(record, Consistency::EachQuorum, wait / 2).await;
            let fetched =
                fetched.map_err(|shortfall| LookupMiss::Unasked(shortfall.missing.into_keys().collect()))?;
            let shards: Vec<_> = fetched.into_iter().filter_map(|it| Some((record, it.state?))).collect();
            let merged = self.merge_with_global_list(list, &shards).await?;
            return merged
                .entry(&key)
                .filter(|it| it.deadline_ms > now_ms)
                .cloned()
                .ok_or_else(Failure::not_found);
        }
        let is_unlisted =
            || async { find().await.ok()?.is_none().then(UnconfirmedSessionRejection::default) };
        // Several logins share one record. Include the session key in the lookup ID, so that each gets its own lookup.
        let login = (record, SessionIdSecretHash(key.0));
        self.coordinator
            .replica_lookup_service
            .look_up_unknown_or_expired_session(login, wait, is_unlisted)
            .await?;
        find().await?.ok_or_else(Failure::not_found)
    }

    /// Performs a global logout: permanently revokes all of a principal's sessions, except `exempt_session`
    /// if it is set.
    ///
    /// # Errors
    /// The write failed.
    pub async fn revoke_all_sessions(
        self,
        name: PrincipalName<'_>,
        exempt_session: Option<Key>,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        Ok(self.log_out_principal(name, exempt_session, options, wait, deadline).await?.receipt)
    }

    /// Like [`Self::revoke_all_sessions`], but also reports how many sessions have ended.
    pub async fn log_out_principal(
        self,
        name: PrincipalName<'_>,
        exempt_session: Option<Key>,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<GlobalLogoutOutcome, Failure> {
        let kept = exempt_session
            .map(|key| RequestedSession { shown: ANY_ID, ..self.coordinator.session_target_from_key(key) });
        self.end_sessions_of_principal(name, kept, options, wait, deadline).await
    }

    /// Like [`Self::revoke_all_sessions`], but keeps only one ID of a session, and reports how many sessions have ended.
    pub async fn end_sessions_of_principal(
        self,
        name: PrincipalName<'_>,
        kept: Option<RequestedSession>,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<GlobalLogoutOutcome, Failure> {
        name.validate()?;
        let options = self.resolve_logout_options(name, options, wait).await?;
        let list = self.list_of(name);
        let started_ms = self.engine.trusted_wall_ms()?;
        // A global logout depends on no earlier state, so continue even if that cannot be read.
        let earlier = self.load_principal(list, PrincipalDataToLoad::Logouts).await.unwrap_or_default();
        let listed = self.load_reachable_list(list, deadline).await.unwrap_or_default();
        let known = Principal::merge_all([&*earlier, &*listed]);
        let exempt_session = kept.map(|it| it.key);
        let replaces_earlier = match exempt_session {
            Some(key) => self
                .coordinator
                .is_live_by_key(key, deadline.fraction(4, &*self.coordinator.env.clock))
                .await
                .unwrap_or(false),
            None => true,
        };
        let logout_id = self.coordinator.env.rng.with(|rng| rng.random());
        let mut changes = known.add_global_logout(logout_id, exempt_session.as_ref(), replaces_earlier);
        if let Some(kept) = kept.filter(|it| it.shown != ANY_ID) {
            Principal::limit_exemption_to_id(&mut changes, logout_id, &kept.key, kept.shown);
        }
        let changes = Principal::with_principal_name(changes, name.principal);
        let (list_key, expires_at_ms) = list.current_record_key_and_expiry_ms(started_ms);
        let record = (logout_record_key(list_key), expires_at_ms);
        let is_retry =
            self.engine.is_duplicate_request(&record.0, &options.write.client_options.idempotency_key);
        let committed = self
            .coordinator
            .upsert_expiring_record(name.namespace, record, changes, options.write.clone(), deadline)
            .await?;

        // After the first attempt, the list may have gained logins that the logout does not end.
        let entries: Vec<_> = listed
            .sessions_newest_first(started_ms)
            .filter(|it| Some(it.key) != exempt_session && !is_retry)
            .collect();
        let logout = WrittenLogout { name, reason: GLOBAL_LOGOUT_REASON, started_ms, earlier: &earlier };
        let sessions_ended = self.end_logged_out_sessions(logout, &entries, deadline).await;
        self.wait_for_local_region(&committed, deadline).await;
        Ok(GlobalLogoutOutcome {
            receipt: self.confirm_logout(name, &committed, &options, deadline).await?,
            sessions_ended,
        })
    }

    /// Waits for the region's other nodes to receive a global logout. It would otherwise end the login that often
    /// follows it, as after a password change.
    pub(in crate::coordinator) async fn wait_for_local_region(
        self,
        committed: &CommittedWrite,
        deadline: Deadline,
    ) {
        let has_arrived = |regions: &ReplicationStatusByRegion| {
            regions
                .get(self.coordinator.router.local_region())
                .is_none_or(|it| it.complete || it.replicas == 1)
        };
        let wait = LOCAL_REGION_WAIT_MAX.min(deadline.remaining_wait_time(&*self.coordinator.env.clock) / 2);
        let vector = committed.version_vector_covering_write();
        self.coordinator
            .replica_client
            .wait_coverage(self.coordinator.policy_and_principal_partition(), &vector, &has_arrived, wait)
            .await;
    }

    pub(in crate::coordinator) async fn resolve_logout_options(
        self,
        name: PrincipalName<'_>,
        options: WriteOptions,
        wait: RevocationWaitOptions,
    ) -> Result<LogoutOptions, Failure> {
        let awaited_regions = self
            .coordinator
            .resolve_awaited_regions(wait, self.coordinator.policy_and_principal_partition())?;
        let mut client_options = self.coordinator.resolve_write_options(name.namespace, options).await?;
        let consistency = client_options.consistency.take().unwrap_or_default();
        let write = ResolvedWriteOptions {
            client_options,
            needs_revocation_receipt: true,
            ..ResolvedWriteOptions::default()
        };
        Ok(LogoutOptions { write, consistency, awaited_regions })
    }

    pub(in crate::coordinator) async fn confirm_logout(
        self,
        name: PrincipalName<'_>,
        committed: &CommittedWrite,
        options: &LogoutOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        // A logout always has a dot, so only the target's partition matters.
        let target = self
            .coordinator
            .session_target_from_key(self.coordinator.principals_and_policies.policy_key(name.namespace));
        if options.consistency != Consistency::LocalOne {
            self.coordinator.wait_for_confirmations(target, committed, options.consistency, deadline).await?;
        }
        let vector = committed.version_vector_covering_write();
        Ok(self
            .coordinator
            .wait_for_revocation_receipt(target.partition, &vector, &options.awaited_regions, deadline)
            .await)
    }
}

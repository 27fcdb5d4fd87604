//! Checks or adopts a session from the store that an application used before Sojourn.

use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Command, Create};
use sojourn_model::internal::admission::LoginEvidence;
use sojourn_model::internal::build_adopted_session;
use sojourn_model::session::{AuthState, Key, ReplicaId, SessionView};
use sojourn_model::step::SessionCommandError;
use sojourn_replication::{Consistency, ReplicationStatusByRegion};
use sojourn_storage::engine::{Durability, EngineError};

use super::confirm::consistency_not_reached_error;
use super::end_reasons::SESSION_LIMIT_REASON;
use super::principals::{DisplacedSessions, PrincipalName, SessionListEntryId, check_device_name};
use super::{
    CausalToken, CreateSessionRequest, Deadline, OperationOutcome, ReadOptions, RequestContext,
    RequestCoordinator, RequestedSession, ResolvedWriteOptions, SessionOperation, WaitReason, WriteResult,
    check_principal,
};

/// By then, no replica's cached miss is older than the adoption.
const REPLICATION_WAIT_MAX: Duration = Duration::from_secs(1);

/// A request to adopt a session.
#[derive(Clone, Copy)]
pub(crate) struct Adoption<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) request: &'a CreateSessionRequest,
    pub(crate) switched_at_ms: u64,
    pub(crate) evidence: &'a LoginEvidence,
}

impl RequestCoordinator {
    /// Fails if a session with this content would be invalid once stored. Like a read, it makes such an ending final.
    pub(crate) async fn check_outside_session(
        &self,
        namespace: &str,
        key: Key,
        content: Changes,
        evidence: &LoginEvidence,
    ) -> Result<(), Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let record = self.build_stand_in(namespace, content, evidence, now_ms)?;
        self.find_denial_reason(key, &record, now_ms)
            .await?
            .map_or(Ok(()), |denial| Err(denial.to_failure(now_ms)))
    }

    /// Returns whether a logout ends a login about which nothing is known. It writes nothing.
    pub(crate) async fn is_unproven_login_ended(
        &self,
        namespace: &str,
        key: Key,
        login: &AuthState,
    ) -> Result<bool, Failure> {
        // The owner creates the key only after the cutoff of a recent flush, which must not count as a logout.
        let now_ms =
            self.engine.trusted_wall_ms()?.max(self.endings().namespace_ended_at_ms(namespace).await?);
        let content = Changes { set_auth: Some(login.clone()), ..Changes::default() };
        let record = self.build_stand_in(namespace, content, &LoginEvidence::default(), now_ms)?;
        Ok(!self.is_live(self.session_target_from_key(key), &record, now_ms).await?)
    }

    /// Returns a record by which the validity check can judge a session that is stored elsewhere.
    fn build_stand_in(
        &self,
        namespace: &str,
        changes: Changes,
        evidence: &LoginEvidence,
        now_ms: u64,
    ) -> Result<Bytes, Failure> {
        let limits = &self.session_limits;
        let create = Create {
            namespace: namespace.into(),
            idle_timeout_ms: limits.idle_timeout_ms_max,
            absolute_timeout_ms: limits.absolute_timeout_ms_max,
            changes,
        };
        Ok(build_adopted_session(&create, evidence, now_ms, now_ms, limits)?.encode())
    }

    /// Stores the session unless a reachable replica has it, live or ended, and then reads it. `candidates` are the
    /// session's possible keys, one per index secret, and `target` is the one for a new record.
    pub(crate) async fn adopt_session(
        &self,
        adoption: Adoption<'_>,
        target: RequestedSession,
        candidates: &[RequestedSession],
        deadline: Deadline,
    ) -> Result<(Key, WriteResult), Failure> {
        let existing = self.find_existing_record(candidates, deadline.fraction(2, &*self.env.clock)).await?;
        if existing.is_none() {
            self.store_adopted_session(adoption, target, deadline).await?;
        }
        let target_session = existing.unwrap_or(target);
        let operation = &SessionOperation::Read(ReadOptions::default());
        let context = RequestContext { namespace: adoption.namespace, target_session, operation };
        let OperationOutcome::Read(read) =
            self.resume_request(context, WaitReason::AdmissionControl, deadline).await?
        else {
            return Err(Failure::new(Reason::Internal, "unexpected response type"));
        };
        let result = WriteResult {
            session: Some(read.session),
            causal_token: read.causal_token,
            ..WriteResult::default()
        };
        Ok((target_session.key, result))
    }

    /// Waits until the reachable replicas have an adopted session. The application deletes its copy next, so a replica
    /// that has cached a miss would otherwise log the user out.
    pub(crate) async fn wait_for_adoption_to_replicate(
        &self,
        adopted: &WriteResult,
        is_reachable: impl Fn(&ReplicaId) -> bool,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let CausalToken { partition, vector } = CausalToken::decode(&adopted.causal_token)?;
        let membership = self.router.membership();
        let replicas =
            membership.layout.replicas_for_reads(partition).into_iter().flatten().flat_map(|(_, it)| it);
        let expected = replicas.filter(|it| **it == self.router.local_replica() || is_reachable(it)).count();
        let has_arrived = |regions: &ReplicationStatusByRegion| {
            regions.values().map(|it| it.holding).sum::<usize>() >= expected
        };
        let wait = REPLICATION_WAIT_MAX.min(deadline.remaining_wait_time(&*self.env.clock));
        self.replica_client.wait_coverage(partition, &vector, &has_arrived, wait).await;
        Ok(())
    }

    async fn find_existing_record(
        &self,
        candidates: &[RequestedSession],
        deadline: Deadline,
    ) -> Result<Option<RequestedSession>, Failure> {
        for &candidate in candidates {
            // A failed lookup is harmless, because whatever an unreachable replica has wins over the adoption.
            let _ = self.look_up_session_on_replicas(candidate, &[], deadline).await;
            match self.engine.read(candidate.key).await {
                Ok(None) => {}
                Ok(Some(_)) | Err(EngineError::Refused(SessionCommandError::Partial)) => {
                    return Ok(Some(candidate));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// Writes the session, or its tombstone if a logout covers it.
    async fn store_adopted_session(
        &self,
        adoption: Adoption<'_>,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let Adoption { namespace, request, switched_at_ms, evidence } = adoption;
        check_device_name(&request.changes.device)?;
        let effective = self.policies().load_effective_policy(namespace).await?;
        let limits = &effective.session_limits;
        let now_ms = self.engine.trusted_wall_ms()?;
        let session = build_adopted_session(
            &request.to_command(namespace, limits),
            evidence,
            switched_at_ms,
            now_ms,
            limits,
        )?;
        if session.birth.absolute_deadline_ms <= now_ms {
            return Err(Failure::not_found()
                .with_metadata("adoption_ended_at_ms", session.birth.absolute_deadline_ms));
        }
        let record = session.encode();
        let mut client_options = request.options.clone().with_policy_defaults(&effective.policy);
        // The application deletes its copy next.
        client_options.durability = Some(Durability::Synced);
        let options = ResolvedWriteOptions {
            client_options,
            session_limits: Some(limits.clone()),
            // This makes the replicas confirm the write.
            needs_revocation_receipt: true,
            ..ResolvedWriteOptions::default()
        };
        let command = Command::Merge(Box::new(session));
        // Listing can evict an idle session, so first rule out that this one is too large or was logged out.
        if let Err(error @ EngineError::Refused(SessionCommandError::LimitExceeded { .. })) =
            self.engine.dry_run_command(target.key, &command, &options.to_execute_options(target)).await
        {
            return Err(error.into());
        }
        if let Some(denial) = self.find_denial_reason(target.key, &record, now_ms).await? {
            return Err(denial.to_failure(now_ms));
        }
        let displaced =
            match self.list_adopted_session(target.key, &record, &request.changes.device, deadline).await {
                // An error would keep the browser from every page, including the login page.
                Err(failure) if failure.reason() == Reason::TooManySessions => {
                    return self
                        .endings()
                        .write_tombstone(target.key, &record, SESSION_LIMIT_REASON, deadline)
                        .await;
                }
                listed => listed?,
            };
        let awaits_all = options.client_options.consistency == Some(Consistency::All);
        let written = self.write_without_validity_check(target, command, options, deadline).await;
        let is_applied = written.as_ref().err().is_none_or(|it| it.reason() == Reason::ConsistencyNotReached);
        if let Some(displaced) = displaced.filter(|_| is_applied) {
            self.principals().evict_displaced_sessions(displaced, deadline).await;
        }
        written?;
        match &request.changes.changes.set_auth {
            Some(login) if awaits_all && !login.principal.is_empty() => {
                self.wait_until_listed_everywhere(
                    PrincipalName { namespace, principal: &login.principal },
                    target.key,
                    deadline,
                )
                .await
            }
            _ => Ok(()),
        }
    }

    /// A logout finds a double click's second session only through the list that its node reads.
    async fn wait_until_listed_everywhere(
        &self,
        name: PrincipalName<'_>,
        session_key: Key,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let list = self.principals().list_of(name);
        let (global_key, _) = list.current_record_key_and_expiry_ms(self.engine.trusted_wall_ms()?);
        for key in [self.principals().shard_key(list, session_key), global_key] {
            let Some(record) = self.engine.read(key).await? else { continue };
            let wait = deadline.remaining_wait_time(&*self.env.clock);
            self.poll_until_replicated(key, &record, Consistency::All, wait)
                .await
                .map_err(|it| consistency_not_reached_error(&it.reached, &it.missing, None))?;
        }
        Ok(())
    }

    async fn list_adopted_session(
        &self,
        key: Key,
        record: &Bytes,
        device: &str,
        deadline: Deadline,
    ) -> Result<Option<DisplacedSessions>, Failure> {
        let view = SessionView::open(record, &self.decode_limits)?;
        let principal = view.clone().take_auth_state()?.map_or("", |auth| auth.principal);
        if !principal.is_empty() {
            check_principal(principal)?;
        }
        let listing = SessionListEntryId::new(view.namespace(), principal, key);
        // Unlike a new login, the session records only the logouts that its proof covers.
        let listed = self
            .principals()
            .add_to_session_list(&listing, device, None, view.absolute_deadline_ms(), deadline)
            .await?;
        self.principals().index_stored_claims(key, view, deadline).await?;
        Ok(listed.displaced)
    }
}

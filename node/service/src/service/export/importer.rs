//! Imports exported records. Each record is merged as an ordinary replicated write.

use sojourn_base::status::{Failure, REVOKE_REASON_METADATA_KEY, REVOKE_REASON_NAMESPACE_LOGOUT, Reason};
use sojourn_model::command::Command;
use sojourn_model::internal::list_shard::detach_entry;
use sojourn_model::internal::versions::NEVER_RULE_CODE;
use sojourn_model::session::{
    Key, RedisKeyGeneration, Session, SessionIdSecretHash, SessionState, SessionValidity, SessionView,
    VersionVector,
};
use sojourn_proto::export::v1 as pb;
use sojourn_storage::engine::CommittedWrite;

use super::expiry::{has_lapsed_here, would_end_later_use};
use super::tag::RecordAuthenticator;
use crate::admission::Growth;
use crate::coordinator::{
    Deadline, DenialReason, PrincipalName, RequestedSession, ResolvedWriteOptions, check_namespace,
};
use crate::service::SessionRequestService;
use crate::service::keys::shards;

/// The maximum number of records in one import request.
const RECORDS_PER_IMPORT_REQUEST_MAX: usize = 1_024;

/// Identifies the cluster that exported the records and the cluster that imports them. The two IDs are equal
/// only if a cluster imports its own export.
struct ClusterInstanceIds {
    exporting_cluster: [u8; 16],
    importing_cluster: [u8; 16],
}

impl SessionRequestService {
    pub(super) async fn import_records(
        &self,
        authenticator: &RecordAuthenticator,
        local_instance_id: [u8; 16],
        request: &pb::ImportRequest,
        deadline: Deadline,
    ) -> Result<pb::ImportResponse, Failure> {
        check_namespace(&request.namespace)?;
        let actual = request.records.len();
        let limit = RECORDS_PER_IMPORT_REQUEST_MAX;
        if actual > limit {
            let message = format!("the request has {actual} records, but the limit is {limit}");
            let failure = Failure::new(Reason::LimitExceeded, message).with_metadata("field", "records");
            return Err(failure.with_metadata("limit", limit).with_metadata("actual", actual));
        }
        self.coordinator.growth.check(|| Some(Growth::Update))?;
        let lineage = <[u8; 16]>::try_from(&request.lineage[..]);
        let exporting_cluster =
            lineage.map_err(|_| Failure::invalid_field("lineage", "the 16-byte value from the export"))?;
        let instance_ids = ClusterInstanceIds { exporting_cluster, importing_cluster: local_instance_id };
        let mut response = pb::ImportResponse { replica_id: self.replica_id(), ..Default::default() };
        for record in &request.records {
            self.import_record(authenticator, &instance_ids, request, record, deadline, &mut response)
                .await?;
        }
        // Sync before responding, so that the client can safely discard the records.
        self.coordinator.engine.wait_until_log_synced().await?;
        self.coordinator.counters.add_imported_records(response.merged);
        Ok(response)
    }

    async fn import_record(
        &self,
        authenticator: &RecordAuthenticator,
        instance_ids: &ClusterInstanceIds,
        request: &pb::ImportRequest,
        record: &pb::ExportedRecord,
        deadline: Deadline,
        response: &mut pb::ImportResponse,
    ) -> Result<(), Failure> {
        let Some((key, mut session)) =
            self.verify_and_decode_record(authenticator, instance_ids, &request.namespace, record)
        else {
            response.refused += 1;
            return Ok(());
        };
        let target = RequestedSession {
            key,
            partition: self.coordinator.engine.partition_for_key(&key),
            shown: SessionIdSecretHash::FOR_UNROTATED_ID,
        };
        self.require_local_partition(target.partition)?;
        let principal = session
            .body()
            .and_then(|body| Some(body.auth.winning_login()?.value.as_ref()?.principal.clone()));
        let listing = detach_entry(&mut session).zip(principal);
        let is_foreign = instance_ids.exporting_cluster != instance_ids.importing_cluster;
        if is_foreign {
            let Some(recognized) =
                self.recognize_own_writes(key, session, &instance_ids.importing_cluster).await?
            else {
                response.refused += 1;
                return Ok(());
            };
            session = recognized;
        }
        if self.coordinator.erasures().is_erased_import(key, &session).await? {
            response.ended += 1;
            return Ok(());
        }
        let mut options = ResolvedWriteOptions::default();
        if session.birth.redis_key_generation != RedisKeyGeneration::NONE {
            options.session_limits = Some(self.redis_key_service().storage_limits_per_redis_key.clone());
        }
        let had_never_rule = session.birth.redis_after_delete_rule_code == NEVER_RULE_CODE;
        let logout_reason = match &session.root {
            SessionState::Revoked(revocation) => Some(revocation.reason.clone()),
            SessionState::Live(_) => None,
        };
        let result = if u32::from(target.partition.0) == self.coordinator.partition_count {
            let withhold = self.coordinator.principals().withhold_imported_tightening(
                key,
                &mut session,
                request.namespace_in_use,
                deadline,
            );
            response.policies_not_tightened += u64::from(withhold.await?);
            self.coordinator
                .principals()
                .import_global_record(key, session, is_foreign.then_some(request.exported_at_ms), deadline)
                .await
        } else {
            self.import_session(target, record, session, options, deadline).await
        };
        if let Some((entry, principal)) = listing.filter(|_| result.is_ok()) {
            Box::pin(self.coordinator.principals().list_imported_session(&principal, &entry, deadline))
                .await?;
        }
        match result {
            Ok(_) if record.is_tombstone => response.tombstones += 1,
            Ok(committed) => self.add_record_to_import_counts(key, committed.dot.is_some(), response).await?,
            Err(failure) => match failure.reason() {
                Reason::SessionRevoked | Reason::SessionNotFound if record.is_tombstone => {
                    response.tombstones += 1
                }
                Reason::SessionRevoked => {
                    response.ended += 1;
                    let reason = failure.metadata_value(REVOKE_REASON_METADATA_KEY);
                    response.ended_with_namespace +=
                        u64::from(reason == Some(REVOKE_REASON_NAMESPACE_LOGOUT));
                }
                Reason::SessionNotFound => response.expired += 1,
                Reason::SessionExists => match logout_reason {
                    Some(reason)
                        if self.end_recreated_session(key, &reason, had_never_rule, deadline).await? =>
                    {
                        response.tombstones += 1
                    }
                    _ => response.conflicting += 1,
                },
                Reason::InvalidField | Reason::LimitExceeded => response.refused += 1,
                // The failure is not caused by this record. Fail the request, so that the client retries the
                // whole batch.
                _ => return Err(failure),
            },
        }
        Ok(())
    }

    /// After a failback, a session must merge with its original, and a login must still cover the logouts that it saw.
    async fn recognize_own_writes(
        &self,
        key: Key,
        imported: Session,
        cluster_id: &[u8; 16],
    ) -> Result<Option<Session>, Failure> {
        let coordinator = &self.coordinator;
        // The merge reports an unreadable record.
        let stored = coordinator.engine.read(key).await.ok().flatten();
        let stored = stored.and_then(|it| Session::decode(&it.state, &coordinator.decode_limits).ok());
        let logouts = match imported.body().and_then(|body| body.auth.value()) {
            Some(login) => {
                let name =
                    PrincipalName { namespace: &imported.birth.namespace, principal: &login.principal };
                coordinator.principals().load_global_logouts(name).await?
            }
            None => VersionVector::new(),
        };
        Ok(imported.with_own_origins(cluster_id, stored.as_ref(), &logouts))
    }

    async fn import_session(
        &self,
        target: RequestedSession,
        record: &pb::ExportedRecord,
        mut session: Session,
        options: ResolvedWriteOptions,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let coordinator = &self.coordinator;
        let now_ms = coordinator.engine.trusted_wall_ms()?;
        let stored = coordinator.engine.read(target.key).await;
        // A session that only a policy has expired would get a tombstone once stored, although a newer backup may have a
        // later touch or another policy. If that policy was not restored, the session would be valid again.
        if matches!(stored, Ok(None))
            && (record.is_tombstone && session.liveness(now_ms) == SessionValidity::Live
                || coordinator
                    .endings()
                    .early_expiry_ms(&record.state, now_ms)
                    .await?
                    .is_some_and(|at_ms| at_ms <= now_ms))
        {
            return Err(Failure::not_found());
        }
        if let Ok(stored) = stored {
            let stored = stored
                .as_ref()
                .map(|it| SessionView::open(&it.state, &coordinator.decode_limits))
                .transpose()?;
            if stored.as_ref().is_some_and(|it| would_end_later_use(&session, it, now_ms)) {
                return Err(Failure::not_found());
            }
            if !record.is_tombstone {
                if stored.as_ref().is_some_and(|it| has_lapsed_here(&session, it, now_ms)) {
                    return Err(Failure::new(
                        Reason::SessionExists,
                        "the session has expired in this cluster",
                    ));
                }
                shards::prepare_import(&mut session, stored.as_ref(), now_ms);
            }
        }
        coordinator
            .write_without_validity_check(target, Command::Merge(Box::new(session)), options, deadline)
            .await
    }

    /// Applies a backup's logout to a session that this cluster has created under the same ID, by a stale save or an
    /// adoption. Returns `false` for a Redis key that applications may reuse. The key's rule in the backup counts
    /// too, because this cluster may have got that rule only from the same restore.
    async fn end_recreated_session(
        &self,
        key: Key,
        reason: &str,
        had_never_rule: bool,
        deadline: Deadline,
    ) -> Result<bool, Failure> {
        let Some(record) = self.coordinator.engine.read(key).await? else { return Ok(false) };
        let birth =
            SessionView::open(&record.state, &self.coordinator.decode_limits)?.without_content().birth;
        let is_final = had_never_rule
            || birth.redis_key_generation == RedisKeyGeneration::NONE
            || birth.redis_after_delete_rule_code == NEVER_RULE_CODE;
        if is_final {
            let name = PrincipalName { namespace: &birth.namespace, principal: "" };
            self.coordinator
                .endings()
                .end_session_by_key(name, key, Some(&record.state), reason, deadline)
                .await?;
        }
        Ok(is_final)
    }

    /// Increments the counter in `response` that describes an imported record's outcome: `merged`,
    /// `unchanged`, `expired` or `ended`. `ended` means that the session is revoked, for example because its
    /// user has logged out of all sessions in this cluster.
    async fn add_record_to_import_counts(
        &self,
        key: Key,
        has_changed: bool,
        response: &mut pb::ImportResponse,
    ) -> Result<(), Failure> {
        let coordinator = &self.coordinator;
        let denial = match coordinator.engine.read(key).await? {
            Some(record) => {
                coordinator
                    .find_denial_reason(key, &record.state, coordinator.engine.trusted_wall_ms()?)
                    .await?
            }
            None => Some(DenialReason::Expired),
        };
        response.ended_with_namespace += u64::from(matches!(denial, Some(DenialReason::NamespaceRevoked)));
        *match denial {
            None if has_changed => &mut response.merged,
            None => &mut response.unchanged,
            Some(DenialReason::Expired) => &mut response.expired,
            Some(_) => &mut response.ended,
        } += 1;
        Ok(())
    }

    /// Verifies an imported record's authentication tag and namespace, and decodes it. Returns `None` if the
    /// record is invalid.
    ///
    /// Each write in a record carries the ID of the node that accepted it. If the record comes from another
    /// cluster, those node IDs are replaced, so that they cannot collide with this cluster's.
    fn verify_and_decode_record(
        &self,
        authenticator: &RecordAuthenticator,
        instance_ids: &ClusterInstanceIds,
        namespace: &str,
        record: &pb::ExportedRecord,
    ) -> Option<(Key, Session)> {
        let key = Key(<[u8; 16]>::try_from(&record.key[..]).ok()?);
        let tag = <[u8; 32]>::try_from(&record.tag[..]).ok()?;
        if !authenticator.verify(&instance_ids.exporting_cluster, &key, &record.state, tag) {
            return None;
        }
        let session = Session::decode(&record.state, &self.coordinator.decode_limits).ok()?;
        if *session.birth.namespace != *namespace {
            return None;
        }
        if instance_ids.exporting_cluster == instance_ids.importing_cluster {
            Some((key, session))
        } else {
            Some((
                key,
                session.with_renamed_origins(&|it| it.to_imported_origin(&instance_ids.exporting_cluster))?,
            ))
        }
    }
}

//! Implements `sojourn.feed.v1.ExplainService`, which reports the writes that led to a session's current
//! state.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::REVOKE_REASON_METADATA_KEY;
use sojourn_membership::Membership;
use sojourn_model::feed::{
    ExplainedWrite, WriteKind, WriteResolution, explain_counter_and_set_writes, explain_principal_logout,
    explain_session_writes, explain_writes_from_log, explain_writes_of_ended_session, sort_by_time,
};
use sojourn_model::internal::staged::split_reserved_dot;
use sojourn_model::session::{Dot, ReplicaId, Session, SessionIdStatus, SessionState, SessionValidity};
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::explain_service_server::ExplainService;
use sojourn_replication::{LookupMiss, ReplicaResponseTracker};
use sojourn_service::coordinator::{RequestedSession, is_reason_of_indirect_logout};
use sojourn_service::service::RequestPermit;
use sojourn_storage::engine::LogEntry;
use tonic::{Request, Response, Status};

use super::handler::RequestHandler;
use super::status::{Failure, Reason};
use super::timeout;

/// The implementation of the gRPC `ExplainService`.
pub(super) struct ExplainServiceImpl {
    handler: Arc<RequestHandler>,
}

/// The result of querying one replica for a session's record.
enum ReplicaFetchResult {
    Found(Bytes),
    NotFound,
    Unreachable,
}

impl ExplainServiceImpl {
    #[must_use]
    pub(super) fn new(handler: Arc<RequestHandler>) -> Self {
        Self { handler }
    }

    async fn explain_session(
        &self,
        permit: &RequestPermit<'_>,
        session_id: &str,
    ) -> Result<pb::ExplainResponse, Failure> {
        let handler = &self.handler;
        let (target, responses) = handler.locate_and_fetch_session(permit, session_id).await?;
        let not_found = handler.choose_missing_session_error(target, &responses);
        let merged = handler.merge_replica_states(&responses, &not_found)?;
        // A session that has ended no longer stores its IDs, so the presented ID cannot be checked.
        if let Some(body) = merged.body().filter(|_| !merged.has_ended())
            && merged.check_id(&target.shown, 0) != SessionIdStatus::Current
        {
            let checked = handler
                .coordinator
                .check_session_id(&body.ids, target, handler.coordinator.engine.trusted_wall_ms()?)
                .await;
            let is_denied = |failure: &Failure| failure.reason() == Reason::SessionNotFound;
            checked.map_err(|failure| if is_denied(&failure) { not_found.into() } else { failure })?;
        }
        let (session_liveness, logout_write) = handler.determine_session_liveness(target, &merged).await?;
        let mut writes = handler.reconstruct_write_history(target, &merged).await;
        writes.extend(logout_write);
        let state = merged.encode();
        let membership = handler.coordinator.router.membership();
        let to_replica_state = |(replica, response): &(ReplicaId, ReplicaFetchResult)| pb::ReplicaState {
            replica_id: replica.0.into(),
            name: node_name_and_region(&membership, *replica).0,
            region: node_name_and_region(&membership, *replica).1,
            comparison: match response {
                ReplicaFetchResult::Found(replica_state) if *replica_state == state => pb::Comparison::Equal,
                ReplicaFetchResult::Found(_) => pb::Comparison::Behind,
                ReplicaFetchResult::NotFound => pb::Comparison::Missing,
                ReplicaFetchResult::Unreachable => pb::Comparison::Unreachable,
            }
            .into(),
        };
        Ok(pb::ExplainResponse {
            key: Bytes::copy_from_slice(&target.key.0),
            partition: target.partition.0.into(),
            created_at_ms: merged.birth.created.wall_ms(),
            absolute_deadline_ms: merged.birth.absolute_deadline_ms,
            expires_at_ms: merged.expires_at_ms(),
            liveness: encode_session_liveness(session_liveness).into(),
            writes: writes.iter().map(|it| encode_write_history_entry(it, &membership)).collect(),
            replicas: responses.iter().map(to_replica_state).collect(),
        })
    }
}

impl RequestHandler {
    /// Returns whether a session is live, expired or revoked, taking its user's logouts and its namespace's
    /// policy into account.
    ///
    /// A logout of a user or a namespace is decided outside the session's own record. If such a logout revoked
    /// the session, the second value describes it, so that the caller can add it to the session's write
    /// history.
    async fn determine_session_liveness(
        &self,
        target: RequestedSession,
        session: &Session,
    ) -> Result<(SessionValidity, Option<ExplainedWrite>), Failure> {
        let now_ms = self.coordinator.engine.trusted_wall_ms()?;
        let liveness = session.liveness(now_ms);
        if let SessionState::Revoked(tombstone) = &session.root
            && is_reason_of_indirect_logout(&tombstone.reason)
        {
            return Ok((liveness, Some(explain_principal_logout(&tombstone.reason))));
        }
        if liveness != SessionValidity::Live {
            return Ok((liveness, None));
        }
        let Some(denial) = self.coordinator.find_denial_reason(target.key, &session.encode(), now_ms).await?
        else {
            return Ok((liveness, None));
        };
        Ok(match denial.to_failure(now_ms).metadata_value(REVOKE_REASON_METADATA_KEY) {
            Some(reason) => (SessionValidity::Revoked, Some(explain_principal_logout(reason))),
            None => (SessionValidity::Expired, None),
        })
    }

    /// Finds the session key for the session ID `id`, and fetches the session's record from every replica.
    async fn locate_and_fetch_session(
        &self,
        permit: &RequestPermit<'_>,
        id: &str,
    ) -> Result<(RequestedSession, Vec<(ReplicaId, ReplicaFetchResult)>), Failure> {
        let mut first_candidate = None;
        // The session may have been created under any of the ID keys, so try each candidate.
        for target in self.request_service.list_possible_storage_keys_for_id(permit, id).await? {
            let responses = self.fetch_from_all_replicas(target).await;
            if responses.iter().any(|(_, response)| matches!(response, ReplicaFetchResult::Found(_))) {
                return Ok((target, responses));
            }
            first_candidate.get_or_insert((target, responses));
        }
        first_candidate.ok_or_else(Failure::not_found)
    }

    /// Fetches a session's record from every replica, including this node. The results are sorted by replica
    /// ID.
    async fn fetch_from_all_replicas(
        &self,
        target: RequestedSession,
    ) -> Vec<(ReplicaId, ReplicaFetchResult)> {
        let mut responses = Vec::new();
        if self.coordinator.router.serves_partition(target.partition) {
            let record = self.coordinator.engine.read(target.key).await.ok().flatten();
            let response =
                record.map_or(ReplicaFetchResult::NotFound, |record| ReplicaFetchResult::Found(record.state));
            responses.push((self.coordinator.router.local_replica(), response));
        }
        for (replica, fetched) in self.replication.fetch_from_all_replicas(target.key).await {
            let response = match fetched {
                Some(fetched) => {
                    fetched.state.map_or(ReplicaFetchResult::NotFound, ReplicaFetchResult::Found)
                }
                None => ReplicaFetchResult::Unreachable,
            };
            responses.push((replica, response));
        }
        responses.sort_by_key(|(replica, _)| *replica);
        responses
    }

    /// Lists the known writes to a session, sorted by time. The writes are collected from three sources:
    ///
    /// - The session's current state, `session`.
    /// - If the session has ended, its cached state from just before it ended.
    /// - This node's replication log, which also contains writes that were later overwritten.
    async fn reconstruct_write_history(
        &self,
        target: RequestedSession,
        session: &Session,
    ) -> Vec<ExplainedWrite> {
        let decode = |state: &Bytes| Session::decode(state, &self.coordinator.decode_limits).ok();
        let before = self.coordinator.engine.feeds().last_live_state(&target.key).as_ref().and_then(decode);
        let mut writes = match &before {
            Some(before) => explain_writes_of_ended_session(session, before),
            None => explain_session_writes(session),
        };
        let entries = self.coordinator.engine.recent_log_entries_for_key(target.key).await;
        let dot_of =
            |entry: &LogEntry| split_reserved_dot(&entry.fragment).map_or(entry.dot(), |(dot, _)| dot);
        let entries: Vec<(Dot, Session)> =
            entries.iter().filter_map(|entry| Some((dot_of(entry), decode(&entry.fragment)?))).collect();
        writes.extend(explain_writes_from_log(session, before.as_ref(), &entries, &writes));
        writes.extend(explain_counter_and_set_writes(session, entries));
        sort_by_time(&mut writes);
        writes
    }

    /// Chooses the error to report if none of the `responses` contains the session. The error is "not found"
    /// only if enough replicas responded to rule out that the session exists.
    fn choose_missing_session_error(
        &self,
        target: RequestedSession,
        responses: &[(ReplicaId, ReplicaFetchResult)],
    ) -> LookupMiss {
        let membership = self.coordinator.router.membership();
        let mut poll = ReplicaResponseTracker::new(
            &membership.layout,
            target.partition,
            self.coordinator.router.local_replica(),
            |_| true,
        );
        responses.iter().for_each(|(replica, response)| {
            poll.record_response(*replica, !matches!(response, ReplicaFetchResult::Unreachable))
        });
        poll.outcome_so_far()
    }

    /// Merges the replicas' copies of a session into one. Fails if no replica returned a copy.
    fn merge_replica_states(
        &self,
        responses: &[(ReplicaId, ReplicaFetchResult)],
        not_found: &LookupMiss,
    ) -> Result<Session, Failure> {
        let states = responses.iter().filter_map(|(_, response)| match response {
            ReplicaFetchResult::Found(state) => Some(state),
            ReplicaFetchResult::NotFound | ReplicaFetchResult::Unreachable => None,
        });
        let merged = Session::decode_and_merge(states, &self.coordinator.decode_limits)?;
        let any_responded =
            responses.iter().any(|(_, response)| !matches!(response, ReplicaFetchResult::Unreachable));
        merged.ok_or_else(|| {
            if any_responded {
                return not_found.clone().into();
            }
            Failure::new(Reason::NoReplica, "no replica of the session's partition is reachable")
        })
    }
}

fn node_name_and_region(membership: &Membership, replica: ReplicaId) -> (String, String) {
    let node = membership.nodes.get(&replica);
    node.map(|node| (node.name.clone(), node.region.clone())).unwrap_or_default()
}

fn encode_write_history_entry(write: &ExplainedWrite, membership: &Membership) -> pb::KnownWrite {
    let (replica_name, region) =
        write.origin.map(|it| node_name_and_region(membership, it.replica)).unwrap_or_default();
    pb::KnownWrite {
        kind: encode_write_kind(write.kind).into(),
        name: (*write.name).to_owned(),
        replica_id: write.origin.map_or(0, |origin| origin.replica.0.into()),
        replica_name,
        region,
        incarnation: write.origin.map_or(0, |origin| origin.incarnation),
        seq: write.seq,
        at_ms: write.at_ms,
        verdict: encode_write_resolution(write.verdict).into(),
        size: write.size,
        amount: write.amount,
    }
}

fn encode_session_liveness(liveness: SessionValidity) -> pb::Liveness {
    match liveness {
        SessionValidity::Live => pb::Liveness::Live,
        SessionValidity::Partial => pb::Liveness::Partial,
        SessionValidity::Expired => pb::Liveness::Expired,
        SessionValidity::Revoked => pb::Liveness::Revoked,
    }
}

fn encode_write_kind(kind: WriteKind) -> pb::WriteKind {
    match kind {
        WriteKind::Create => pb::WriteKind::Create,
        WriteKind::SetAttribute => pb::WriteKind::SetAttribute,
        WriteKind::RemoveAttribute => pb::WriteKind::RemoveAttribute,
        WriteKind::Login => pb::WriteKind::Login,
        WriteKind::Counter => pb::WriteKind::Counter,
        WriteKind::Set => pb::WriteKind::Set,
        WriteKind::Touch => pb::WriteKind::Touch,
        WriteKind::Rotate => pb::WriteKind::Rotate,
        WriteKind::RotateWithoutGrace => pb::WriteKind::RotateWithoutGrace,
        WriteKind::Replay => pb::WriteKind::Replay,
        WriteKind::Revoke => pb::WriteKind::Revoke,
        WriteKind::Lapse => pb::WriteKind::Lapse,
        WriteKind::EndByPrincipal => pb::WriteKind::EndByPrincipal,
    }
}

fn encode_write_resolution(verdict: WriteResolution) -> pb::Verdict {
    match verdict {
        WriteResolution::Holds => pb::Verdict::Holds,
        WriteResolution::HoldsHigherStamp => pb::Verdict::HoldsHigherStamp,
        WriteResolution::HoldsOverRemoval => pb::Verdict::HoldsOverRemoval,
        WriteResolution::HoldsLowerPrivilege => pb::Verdict::HoldsLowerPrivilege,
        WriteResolution::HoldsFirstLogin => pb::Verdict::HoldsFirstLogin,
        WriteResolution::HoldsWithoutGrace => pb::Verdict::HoldsWithoutGrace,
        WriteResolution::LostToRotationWithoutGrace => pb::Verdict::LostToRotationWithoutGrace,
        WriteResolution::LostLowerStamp => pb::Verdict::LostLowerStamp,
        WriteResolution::LostRemoval => pb::Verdict::LostRemoval,
        WriteResolution::LostHigherPrivilege => pb::Verdict::LostHigherPrivilege,
        WriteResolution::LostLaterLogin => pb::Verdict::LostLaterLogin,
        WriteResolution::Counts => pb::Verdict::Counts,
        WriteResolution::LostToEnd => pb::Verdict::LostToEnd,
        WriteResolution::Replaced => pb::Verdict::Replaced,
    }
}

#[tonic::async_trait]
impl ExplainService for ExplainServiceImpl {
    async fn explain(
        &self,
        request: Request<pb::ExplainRequest>,
    ) -> Result<Response<pb::ExplainResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let permit = self.handler.authorize(&extensions, &message)?;
        let timeout = timeout::request_timeout(&metadata)?;
        let explained = self
            .handler
            .request_service
            .run_with_admission_and_audit(&permit, timeout, |_| {
                Self::explain_session(self, &permit, &message.session_id)
            })
            .await;
        explained.map(Response::new).map_err(Failure::into_status)
    }
}

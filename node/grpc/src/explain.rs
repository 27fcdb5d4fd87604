//! Implements `sojourn.feed.v1.ExplainService`, which reports the writes that led to a session's current
//! state.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::REVOKE_REASON;
use sojourn_membership::Membership;
use sojourn_model::feed::{
    KnownWrite, Verdict, WriteKind, additions, end_by_principal, explain, explain_ended, journal, sort,
};
use sojourn_model::session::{Dot, Liveness, ReplicaId, Session};
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::explain_service_server::ExplainService;
use sojourn_replication::{Poll, Unknown};
use sojourn_service::coordinator::Target;
use sojourn_service::service::Permit;
use tonic::{Request, Response, Status};

use super::access::RequiresGrant;
use super::handler::Handler;
use super::status::{Failure, Reason};
use super::timeout;

/// The implementation of the gRPC `ExplainService`.
pub(super) struct Explanations {
    handler: Arc<Handler>,
}

/// The result of asking one replica for a session's record.
enum Answer {
    Holds(Bytes),
    HoldsNothing,
    None,
}

impl Explanations {
    #[must_use]
    pub(super) fn new(handler: Arc<Handler>) -> Self {
        Self { handler }
    }

    async fn explain(&self, permit: &Permit<'_>, session_id: &str) -> Result<pb::ExplainResponse, Failure> {
        let handler = &self.handler;
        let (target, answers) = handler.ask_for(permit, session_id).await?;
        let unknown = handler.unknown(target, &answers);
        let merged = handler.merged(&answers, &unknown)?;
        // A session that has ended no longer stores its IDs, so the presented ID cannot be checked.
        if let Some(body) = merged.body().filter(|_| !merged.has_ended()) {
            let checked = handler
                .coordinator
                .check_id(&body.ids, target, handler.coordinator.engine.trusted_wall_ms()?)
                .await;
            let is_denied = |failure: &Failure| failure.reason() == Reason::SessionNotFound;
            checked.map_err(|failure| if is_denied(&failure) { unknown.into() } else { failure })?;
        }
        let (stands, end) = handler.stands_all_told(target, &merged).await?;
        let mut writes = handler.writes(target, &merged).await;
        writes.extend(end);
        let state = merged.encode();
        let membership = handler.coordinator.router.membership();
        let compared = |(replica, answer): &(ReplicaId, Answer)| pb::ReplicaState {
            replica_id: replica.0.into(),
            name: named(&membership, *replica).0,
            region: named(&membership, *replica).1,
            comparison: match answer {
                Answer::Holds(held) if *held == state => pb::Comparison::Equal,
                Answer::Holds(_) => pb::Comparison::Behind,
                Answer::HoldsNothing => pb::Comparison::Missing,
                Answer::None => pb::Comparison::Unreachable,
            }
            .into(),
        };
        Ok(pb::ExplainResponse {
            key: Bytes::copy_from_slice(&target.key.0),
            partition: target.partition.0.into(),
            created_at_ms: merged.birth.created.wall_ms(),
            absolute_deadline_ms: merged.birth.absolute_deadline_ms,
            expires_at_ms: merged.expires_at_ms(),
            liveness: liveness(stands).into(),
            writes: writes.iter().map(|it| message(it, &membership)).collect(),
            replicas: answers.iter().map(compared).collect(),
        })
    }
}

impl Handler {
    /// Returns a session's liveness, taking its principal's logouts and its namespace's policy into account.
    /// If a logout outside the session's record ended it, also returns that write.
    async fn stands_all_told(
        &self,
        target: Target,
        session: &Session,
    ) -> Result<(Liveness, Option<KnownWrite>), Failure> {
        let now_ms = self.coordinator.engine.trusted_wall_ms()?;
        let liveness = session.liveness(now_ms);
        if liveness != Liveness::Live {
            return Ok((liveness, None));
        }
        let Some(denial) = self.coordinator.denial(target.key, &session.encode(), now_ms).await? else {
            return Ok((liveness, None));
        };
        Ok(match denial.failure(now_ms).fact(REVOKE_REASON) {
            Some(reason) => (Liveness::Revoked, Some(end_by_principal(reason))),
            None => (Liveness::Expired, None),
        })
    }

    /// Locates the session with this ID, and fetches its record from every replica.
    async fn ask_for(
        &self,
        permit: &Permit<'_>,
        id: &str,
    ) -> Result<(Target, Vec<(ReplicaId, Answer)>), Failure> {
        let mut first = None;
        // The session may have been created under any of the ID keys, so try each candidate.
        for target in self.service.find(permit, id).await? {
            let answers = self.ask_replicas(target).await;
            if answers.iter().any(|(_, answer)| matches!(answer, Answer::Holds(_))) {
                return Ok((target, answers));
            }
            first.get_or_insert((target, answers));
        }
        first.ok_or_else(Failure::not_found)
    }

    /// Fetches a session's record from every replica, including this node. The results are sorted by replica
    /// ID.
    async fn ask_replicas(&self, target: Target) -> Vec<(ReplicaId, Answer)> {
        let mut answers = Vec::new();
        if self.coordinator.router.is_here(target.partition) {
            let record = self.coordinator.engine.read(target.key).await.ok().flatten();
            let answer = record.map_or(Answer::HoldsNothing, |record| Answer::Holds(record.state));
            answers.push((self.coordinator.router.own(), answer));
        }
        for (replica, fetched) in self.replication.fetch_each(target.key).await {
            let answer = match fetched {
                Some(fetched) => fetched.state.map_or(Answer::HoldsNothing, Answer::Holds),
                None => Answer::None,
            };
            answers.push((replica, answer));
        }
        answers.sort_by_key(|(replica, _)| *replica);
        answers
    }

    /// Reconstructs a session's write history from three sources: its merged state, its cached state from
    /// before it ended, and the superseded writes in this node's log.
    async fn writes(&self, target: Target, session: &Session) -> Vec<KnownWrite> {
        let decode = |state: &Bytes| Session::decode(state, &self.coordinator.decode_limits).ok();
        let before = self.coordinator.engine.final_state(&target.key).as_ref().and_then(decode);
        let mut writes = match &before {
            Some(before) => explain_ended(session, before),
            None => explain(session),
        };
        let entries = self.coordinator.engine.journal(target.key).await;
        let entries: Vec<(Dot, Session)> =
            entries.iter().filter_map(|entry| Some((entry.dot(), decode(&entry.fragment)?))).collect();
        writes.extend(journal(session, before.as_ref(), &entries, &writes));
        writes.extend(additions(session, entries));
        sort(&mut writes);
        writes
    }

    /// Determines how to report a session that no replica returned, based on which replicas responded.
    fn unknown(&self, target: Target, answers: &[(ReplicaId, Answer)]) -> Unknown {
        let membership = self.coordinator.router.membership();
        let mut poll =
            Poll::new(&membership.layout, target.partition, self.coordinator.router.own(), |_| true);
        answers.iter().for_each(|(replica, answer)| poll.hear(*replica, !matches!(answer, Answer::None)));
        poll.so_far()
    }

    /// Merges the states that the replicas returned. Fails if no replica has the session.
    fn merged(&self, answers: &[(ReplicaId, Answer)], unknown: &Unknown) -> Result<Session, Failure> {
        let held = answers.iter().filter_map(|(_, answer)| match answer {
            Answer::Holds(state) => Some(state),
            Answer::HoldsNothing | Answer::None => None,
        });
        let merged = Session::merged(held, &self.coordinator.decode_limits)?;
        let is_answered = answers.iter().any(|(_, answer)| !matches!(answer, Answer::None));
        merged.ok_or_else(|| {
            if is_answered {
                return unknown.clone().into();
            }
            Failure::new(Reason::NoReplica, "no replica of the session's partition is reachable")
        })
    }
}

fn named(membership: &Membership, replica: ReplicaId) -> (String, String) {
    let node = membership.nodes.get(&replica);
    node.map(|node| (node.name.clone(), node.region.clone())).unwrap_or_default()
}

fn message(write: &KnownWrite, membership: &Membership) -> pb::KnownWrite {
    let (replica_name, region) = write.origin.map(|it| named(membership, it.replica)).unwrap_or_default();
    pb::KnownWrite {
        kind: kind(write.kind).into(),
        name: (*write.name).to_owned(),
        replica_id: write.origin.map_or(0, |origin| origin.replica.0.into()),
        replica_name,
        region,
        incarnation: write.origin.map_or(0, |origin| origin.incarnation),
        seq: write.seq,
        at_ms: write.at_ms,
        verdict: verdict(write.verdict).into(),
        size: write.size,
        amount: write.amount,
    }
}

fn liveness(liveness: Liveness) -> pb::Liveness {
    match liveness {
        Liveness::Live => pb::Liveness::Live,
        Liveness::Partial => pb::Liveness::Partial,
        Liveness::Expired => pb::Liveness::Expired,
        Liveness::Revoked => pb::Liveness::Revoked,
    }
}

fn kind(kind: WriteKind) -> pb::WriteKind {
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

fn verdict(verdict: Verdict) -> pb::Verdict {
    match verdict {
        Verdict::Holds => pb::Verdict::Holds,
        Verdict::HoldsHigherStamp => pb::Verdict::HoldsHigherStamp,
        Verdict::HoldsOverRemoval => pb::Verdict::HoldsOverRemoval,
        Verdict::HoldsLowerPrivilege => pb::Verdict::HoldsLowerPrivilege,
        Verdict::HoldsFirstLogin => pb::Verdict::HoldsFirstLogin,
        Verdict::HoldsWithoutGrace => pb::Verdict::HoldsWithoutGrace,
        Verdict::LostToRotationWithoutGrace => pb::Verdict::LostToRotationWithoutGrace,
        Verdict::LostLowerStamp => pb::Verdict::LostLowerStamp,
        Verdict::LostRemoval => pb::Verdict::LostRemoval,
        Verdict::LostHigherPrivilege => pb::Verdict::LostHigherPrivilege,
        Verdict::LostLaterLogin => pb::Verdict::LostLaterLogin,
        Verdict::Counts => pb::Verdict::Counts,
        Verdict::LostToEnd => pb::Verdict::LostToEnd,
        Verdict::Replaced => pb::Verdict::Replaced,
    }
}

#[tonic::async_trait]
impl ExplainService for Explanations {
    async fn explain(
        &self,
        request: Request<pb::ExplainRequest>,
    ) -> Result<Response<pb::ExplainResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let permit = message.permit(&self.handler.caller(&extensions)).map_err(Failure::into_status)?;
        let timeout = timeout::timeout(&metadata)?;
        let explained = self
            .handler
            .service
            .execute(&permit, timeout, |_| Self::explain(self, &permit, &message.session_id))
            .await;
        explained.map(Response::new).map_err(Failure::into_status)
    }
}

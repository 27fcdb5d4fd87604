//! Calls about a session that this node holds: message → coordinator → message.

use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::handler::Handler;
use super::status::{Failure, Reason};
use super::{convert, ids};
use crate::coordinator::{
    Deadline, LiveRecord, ReadAnswer, RevokeSession, RotateSession, SessionChanges, Target, TouchSession,
    UpdateSession, Written,
};
use crate::engine::{Command, Durability, Update};
use crate::session::{DecodeError, Key, SecretHash};

impl Handler {
    /// A read that is answered from memory, or `None`.
    pub(super) fn get_now(&self, request: &pb::GetRequest) -> Option<Reply> {
        let show = |record: LiveRecord<'_>, token: &[u8], key: &Key| {
            Ok(convert::read_answer(ReadAnswer::of(record, token)?, key, self.replica_id()))
        };
        Some(self.read_now(request, show)?.map_or_else(Reply::Error, Reply::Get))
    }

    /// A read that is answered from memory, as `show` gives the record, its causal token and its key; or `None`.
    pub(super) fn read_now<T>(
        &self,
        request: &pb::GetRequest,
        show: impl FnOnce(LiveRecord<'_>, &[u8], &Key) -> Result<T, DecodeError>,
    ) -> Option<Result<T, pb::Error>> {
        let target = self.target_here(&request.namespace, &request.session_id)?;
        let options = convert::read_options(request.options.clone()).ok()?;
        let show = |record: LiveRecord<'_>, token: &[u8]| show(record, token, &target.key);
        let answer = self.coordinator.read_record_now(&request.namespace, &options, target, show)?;
        Some(answer.map_err(Failure::into_error))
    }

    /// An update as [`Self::answer_at_once`] gives it.
    pub(super) fn update_now(
        &self,
        request: &pb::UpdateRequest,
        most: Durability,
    ) -> Option<(Reply, Option<u64>)> {
        if request.return_session {
            return None;
        }
        let command = || {
            let (touch, idle_timeout_ms) = (request.touch, request.idle_timeout_ms);
            if changes_nothing(request) {
                return None;
            }
            let expected = convert::expectations(&request.expected_here).ok()?;
            let changes = request.changes.as_ref().map(convert::changes).transpose().ok()?;
            let SessionChanges { changes, device } = changes.unwrap_or_default();
            let exact_deadline = request.exact_deadline;
            let update = Update { changes, touch, idle_timeout_ms, exact_deadline, expected };
            device.is_empty().then_some(Command::Update(update))
        };
        let options = (request.options.as_ref(), most);
        let (target, written) = self.change_now(&request.namespace, &request.session_id, options, command)?;
        let unsynced = written.unsynced;
        Some((Reply::Update(self.updated(written, &target)), unsynced))
    }

    /// A touch as [`Self::answer_at_once`] gives it.
    pub(super) fn touch_now(
        &self,
        request: &pb::TouchRequest,
        most: Durability,
    ) -> Option<(Reply, Option<u64>)> {
        let command = || Some(Command::touch(request.idle_timeout_ms, request.exact_deadline));
        let options = (request.options.as_ref(), most);
        let (_, written) = self.change_now(&request.namespace, &request.session_id, options, command)?;
        Some((Reply::Touch(self.touched(&written)), written.unsynced))
    }

    /// A change of a live session that this node has in memory.
    fn change_now(
        &self,
        namespace: &str,
        id: &str,
        (options, most): (Option<&pb::WriteOptions>, Durability),
        command: impl FnOnce() -> Option<Command>,
    ) -> Option<(Target, Written)> {
        let target = self.target_here(namespace, id)?;
        let options = convert::write_options(options.cloned()).ok()?;
        Some((target, self.coordinator.change_now(namespace, (&options, most), target, command)?))
    }

    pub(super) async fn serve(
        &self,
        call: Call,
        target: Target,
        deadline: Deadline,
    ) -> Result<Reply, Failure> {
        match call {
            Call::Get(request) => self.get(request, target, deadline).await.map(Reply::Get),
            Call::Update(request) => self.update(request, target, deadline).await.map(Reply::Update),
            Call::Touch(request) => self.touch(request, target, deadline).await.map(Reply::Touch),
            Call::Rotate(request) => self.rotate(request, target, deadline).await.map(Reply::Rotate),
            Call::Revoke(request) => self.revoke(request, target, deadline).await.map(Reply::Revoke),
            Call::Receipt(request) => self.receipt(request, target, deadline).await.map(Reply::Receipt),
            Call::Create(_) | Call::BatchGet(_) => {
                Err(Failure::new(Reason::Internal, "a call took the wrong way inside the node"))
            }
        }
    }

    async fn get(
        &self,
        request: pb::GetRequest,
        target: Target,
        deadline: Deadline,
    ) -> Result<pb::GetResponse, Failure> {
        let options = convert::read_options(request.options)?;
        match self.coordinator.read(&request.namespace, &options, target, deadline).await {
            Ok(answer) => Ok(convert::read_answer(answer, &target.key, self.replica_id())),
            Err(failure) => Err(self.coordinator.with_id_taken(failure, target).await),
        }
    }

    async fn update(
        &self,
        request: pb::UpdateRequest,
        target: Target,
        deadline: Deadline,
    ) -> Result<pb::UpdateResponse, Failure> {
        if changes_nothing(&request) {
            return Err(Failure::field("changes", "at least one change, or touch must be true"));
        }
        let update = UpdateSession {
            namespace: request.namespace,
            changes: convert::changes(&request.changes.unwrap_or_default())?,
            touch: request.touch,
            idle_timeout_ms: request.idle_timeout_ms,
            exact_deadline: request.exact_deadline,
            expected: convert::expectations(&request.expected_here)?,
            return_session: request.return_session,
            options: convert::write_options(request.options)?,
        };
        let written = self.coordinator.update(update, target, deadline).await?;
        Ok(self.updated(written, &target))
    }

    fn updated(&self, written: Written, target: &Target) -> pb::UpdateResponse {
        let expires_after_ms = written.expiry_ms().map_or(0, |(_, after_ms)| after_ms);
        pb::UpdateResponse {
            session: written.session.map(|live| convert::shown(live, &target.key)),
            causal_token: written.causal_token,
            replica_id: self.replica_id(),
            expires_after_ms,
        }
    }

    async fn touch(
        &self,
        request: pb::TouchRequest,
        target: Target,
        deadline: Deadline,
    ) -> Result<pb::TouchResponse, Failure> {
        let touch = TouchSession {
            namespace: request.namespace,
            idle_timeout_ms: request.idle_timeout_ms,
            exact_deadline: request.exact_deadline,
            options: convert::write_options(request.options)?,
        };
        let written = self.coordinator.touch(touch, target, deadline).await?;
        Ok(self.touched(&written))
    }

    fn touched(&self, written: &Written) -> pb::TouchResponse {
        let (expires_at_ms, expires_after_ms) = written.expiry_ms().unwrap_or_default();
        let (causal_token, replica_id) = (written.causal_token.clone(), self.replica_id());
        pb::TouchResponse { expires_at_ms, causal_token, replica_id, expires_after_ms }
    }

    async fn rotate(
        &self,
        request: pb::RotateRequest,
        target: Target,
        deadline: Deadline,
    ) -> Result<pb::RotateResponse, Failure> {
        let pb::RotateRequest { namespace, session_id, end_if_replaced, .. } = request;
        let options = convert::write_options(request.options)?;
        let first_id = ids::parse(&session_id)?.first;
        let (rng, key) = (&self.coordinator.env.rng, &options.idempotency_key);
        let id_secret = self.id_secrets.of(&target.key, &namespace, first_id);
        let secret = ids::new_secret(id_secret, rng, &namespace, &session_id, key)?;
        let new_id = SecretHash::of(id_secret, &namespace, first_id, &secret);
        let session_id = ids::rotated(first_id, &secret);
        let rotate = RotateSession {
            namespace,
            new_id,
            grace_ms: request.grace_ms.map(u64::from),
            changes: convert::changes(&request.changes.unwrap_or_default())?,
            touch: request.touch,
            return_session: request.return_session,
            options,
        };
        let of_namespace = rotate.namespace.clone();
        let written = self.coordinator.rotate(rotate, target, deadline).await;
        let is_replaced = written.as_ref().is_err_and(|failure| failure.reason() == Reason::SessionRotated);
        if end_if_replaced && is_replaced {
            self.coordinator.end_by_replaced_id(of_namespace, target, deadline).await?;
        }
        let written = written.map_err(|failure| failure.with_new_id(&session_id))?;
        Ok(pb::RotateResponse {
            session_id,
            session: written.session.map(|live| convert::shown(live, &target.key)),
            causal_token: written.causal_token,
            replica_id: self.replica_id(),
        })
    }

    async fn revoke(
        &self,
        request: pb::RevokeRequest,
        target: Target,
        deadline: Deadline,
    ) -> Result<pb::RevokeResponse, Failure> {
        let revoke = RevokeSession {
            namespace: request.namespace,
            reason: request.reason,
            wait: convert::receipt_wait(request.wait),
            options: convert::write_options(request.options)?,
        };
        let revoked = self.coordinator.revoke(revoke, target, deadline).await?;
        Ok(pb::RevokeResponse {
            revoked_at_ms: revoked.revoked_at_ms,
            reason: revoked.reason,
            causal_token: revoked.causal_token,
            replica_id: self.replica_id(),
            receipt: Some(convert::receipt(revoked.receipt)),
        })
    }

    async fn receipt(
        &self,
        request: pb::ReceiptRequest,
        target: Target,
        deadline: Deadline,
    ) -> Result<pb::ReceiptResponse, Failure> {
        let wait = convert::receipt_wait(request.wait);
        let receipt = self.coordinator.receipt(&request.token, wait, target, deadline).await?;
        Ok(pb::ReceiptResponse { receipt: Some(convert::receipt(receipt)) })
    }
}

fn changes_nothing(request: &pb::UpdateRequest) -> bool {
    let is_empty = |changes: &pb::Changes| *changes == pb::Changes::default();
    !request.touch && request.idle_timeout_ms.is_none() && request.changes.as_ref().is_none_or(is_empty)
}

//! Forwards a single-key command to its owner, which runs it as a synchronous attempt.
//!
//! The client's node keeps every guard that depends on the client: grants, limits, quotas, the audit log and the
//! request metrics. The owner declines what it cannot finish immediately, and the command becomes a transaction.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::{RequestMethod, traces};
use sojourn_model::command::RedisKeyWrite;
use sojourn_model::session::{Key, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use sojourn_replication::PartitionOwner;
use sojourn_replication::internal::{CommandAccess, CommandOutcome, ExecutedCommands};
use tracing::Span;

use super::attempt::Requester;
use super::{
    KeyRequestContext, RedisFastPathContext, RedisKeyAccessMode, RedisKeyService, RedisKeyView,
    UnacknowledgedWrites,
};
use crate::access::{ClientConcurrencyPermit, Role};
use crate::service::RequestPermit;

const EFFECTS: [(RequestMethod, pb::RedisEffect); 5] = [
    (RequestMethod::Get, pb::RedisEffect::Read),
    (RequestMethod::Create, pb::RedisEffect::Created),
    (RequestMethod::Update, pb::RedisEffect::Updated),
    (RequestMethod::Touch, pb::RedisEffect::Touched),
    (RequestMethod::Revoke, pb::RedisEffect::Deleted),
];

/// Proof that a client's command may be forwarded.
pub struct CommandRoute {
    owner: ReplicaId,
    may_write: bool,
    may_only_update: bool,
    in_flight: Option<ClientConcurrencyPermit>,
}

impl RedisFastPathContext<'_> {
    /// Unstable. Returns where to forward a command on `key`, or `None` if it must run as a transaction.
    #[doc(hidden)]
    pub fn route_command(
        &self,
        permit: &RequestPermit<'_>,
        key: Key,
        may_write: bool,
    ) -> Option<CommandRoute> {
        let engine = &self.service.coordinator.engine;
        let PartitionOwner::Peer(owner) = self.partition_ownership.owner(engine.partition_for_key(&key))
        else {
            return None;
        };
        let may_only_update = permit.caller().has_quota_or_audit_log(permit.namespace());
        // Save the round trip if the owner would certainly decline.
        let creates_key = || engine.try_inspect_record(key, |record| record.is_none()) == Some(true);
        if !self.partition_ownership.has_leases(self.started_at)
            || !self.service.replication.can_forward_command(owner, self.started_at)
            || self.service.fails_without_quorum(&self.policy)
            || may_write && may_only_update && creates_key()
        {
            return None;
        }
        // The transaction reports these rejections.
        permit.require_role(if may_write { Role::App } else { Role::Read }).ok()?;
        let in_flight = permit.caller().acquire_concurrent_request_permit(permit.priority()).ok()?;
        Some(CommandRoute { owner, may_write, may_only_update, in_flight })
    }

    /// Unstable. Runs a command that another node has forwarded, like [`Self::attempt_request`]. Returns `None` if
    /// it is declined, and has changed nothing.
    #[doc(hidden)]
    pub fn attempt_forwarded_command(
        &mut self,
        key: Key,
        access: RedisKeyAccessMode,
        may_only_update: bool,
        unacknowledged: &mut UnacknowledgedWrites,
        handler: impl FnOnce(&mut RedisKeyView<'_>, &KeyRequestContext<'_>) -> Option<RedisKeyWrite>,
    ) -> Option<pb::RedisEffect> {
        let method = match access.may_write {
            true => {
                self.attempt_write(Requester::Peer { may_only_update }, key, access, unacknowledged, handler)
            }
            false => self.attempt_read(key, access, handler),
        };
        let method = method.ok()?;
        Some(
            EFFECTS
                .iter()
                .find(|(known, _)| *known == method)
                .map_or(pb::RedisEffect::Updated, |(_, effect)| *effect),
        )
    }
}

impl RedisKeyService {
    /// Unstable. Forwards a command. `finish` gets `None` if the command did not run, and must not block.
    #[doc(hidden)]
    pub fn forward_command(
        self: &Arc<Self>,
        CommandRoute { owner, may_write, may_only_update, in_flight }: CommandRoute,
        mut command: pb::RedisCommand,
        span: Span,
        finish: impl FnOnce(Option<Result<pb::RedisReply, Failure>>) + Send + 'static,
    ) {
        // A key's name is usually a session ID. The owner declines a name that it cannot decrypt.
        if let Some(name) = command.parts.get_mut(1) {
            *name = self.id_cipher.encrypt(name).unwrap_or_default().into();
        }
        command.may_only_update = may_only_update;
        if !span.is_none() {
            command.traceparent =
                span.in_scope(traces::current_traceparent).as_deref().unwrap_or_default().to_owned();
        }
        let started_at = self.monotonic_now();
        let service = self.clone();
        self.forwarded_command_count.fetch_add(1, Ordering::Relaxed);
        let callback = move |outcome| {
            service.forwarded_command_count.fetch_sub(1, Ordering::Relaxed);
            drop(in_flight);
            let (method, result) = match outcome {
                CommandOutcome::Declined => return finish(None),
                // The transaction that follows counts the request.
                CommandOutcome::Acknowledged(reply) if reply.is_too_large => return finish(Some(Ok(reply))),
                CommandOutcome::Acknowledged(reply) => {
                    let known = EFFECTS.iter().find(|(_, effect)| *effect == reply.effect());
                    (known.map_or(RequestMethod::Update, |(method, _)| *method), Ok(reply))
                }
                CommandOutcome::Unknown => {
                    let message =
                        format!("replica {owner} did not confirm the write; the write may have been applied");
                    (RequestMethod::Update, Err(Failure::new(Reason::TimedOut, message)))
                }
            };
            span.in_scope(|| service.finish_requests(method, 1, result.as_ref().err(), started_at));
            finish(Some(result));
        };
        self.replication.forward_command(
            owner,
            command,
            if may_write { CommandAccess::Write } else { CommandAccess::Read },
            started_at + self.default_timeout(),
            Box::new(callback),
        );
    }

    /// Unstable. Returns the name of a forwarded command's key.
    #[doc(hidden)]
    pub fn decrypt_key_name(&self, command: &pb::RedisCommand) -> Option<Vec<u8>> {
        self.id_cipher.decrypt(command.parts.get(1)?)
    }

    /// Unstable. Hands the writes of forwarded commands to replication, which acknowledges them.
    #[doc(hidden)]
    pub fn finish_forwarded_commands(
        self: Arc<Self>,
        replies: Vec<pb::RedisReply>,
        mut unacknowledged: UnacknowledgedWrites,
    ) -> ExecutedCommands {
        let deadline = self.default_deadline();
        // Replies that reveal no write need only the current status.
        unacknowledged.begin_write(&self.replication.partition_owners_and_leases(self.monotonic_now()));
        let (writes, failover_status) = unacknowledged.take_writes();
        ExecutedCommands {
            replies,
            writes,
            failover_status,
            timeout: self.default_timeout(),
            needs_disk_sync: unacknowledged.needs_disk_sync(),
            acknowledge: Box::new(move |ack| {
                Box::pin(async move { self.wait_for_disks(&unacknowledged, ack, deadline).await.is_ok() })
            }),
        }
    }
}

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
use sojourn_replication::internal::{CommandAccess, CommandOutcome, ExecutedCommands, RedisCommandHandler};
use tracing::Span;

use super::attempt::Requester;
use super::command_messages::{ForwardedCommand, ForwardedReply, decode_reply, encode_reply};
use super::{
    KeyRequestContext, RedisFastPathContext, RedisKeyAccessMode, RedisKeyService, RedisKeyView,
    UnacknowledgedWrites,
};
use crate::access::{ClientConcurrencyPermit, Role};
use crate::service::RequestPermit;

/// The front end, which runs the commands that other nodes forward.
pub trait CommandExecutor: Send + Sync + 'static {
    /// Returns a reply for each command that was not declined, or `None` if this node's settings rule out all of them.
    fn run_commands(
        &self,
        commands: &[ForwardedCommand],
        unacknowledged: &mut UnacknowledgedWrites,
    ) -> Option<Vec<Option<ForwardedReply>>>;
}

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
    ) -> Option<RequestMethod> {
        let method = match access.may_write {
            true => {
                self.attempt_write(Requester::Peer { may_only_update }, key, access, unacknowledged, handler)
            }
            false => self.attempt_read(key, access, handler),
        };
        method.ok()
    }
}

impl RedisKeyService {
    /// Unstable. Starts running forwarded commands. The service keeps only a weak reference to `executor`.
    #[doc(hidden)]
    pub fn set_command_executor(self: &Arc<Self>, executor: &Arc<impl CommandExecutor>) {
        let executor: Arc<dyn CommandExecutor> = executor.clone();
        self.command_executor.get_or_init(|| Arc::downgrade(&executor));
        self.replication.set_redis_command_handler(self);
    }

    /// Unstable. Forwards a command. `finish` gets `None` if the command did not run, and must not block.
    #[doc(hidden)]
    pub fn forward_command(
        self: &Arc<Self>,
        CommandRoute { owner, may_write, may_only_update, in_flight }: CommandRoute,
        mut command: ForwardedCommand,
        span: Span,
        finish: impl FnOnce(Option<Result<ForwardedReply, Failure>>) + Send + 'static,
    ) {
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
                CommandOutcome::Acknowledged(reply) => match decode_reply(reply) {
                    // The transaction that follows counts the request.
                    reply @ ForwardedReply { output: None, .. } => return finish(Some(Ok(reply))),
                    reply => (reply.method, Ok(reply)),
                },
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
            self.encode_command(command),
            if may_write { CommandAccess::Write } else { CommandAccess::Read },
            started_at + self.default_timeout(),
            Box::new(callback),
        );
    }
}

impl RedisCommandHandler for RedisKeyService {
    fn run_commands(self: Arc<Self>, commands: Vec<pb::RedisCommand>) -> Option<ExecutedCommands> {
        let executor = self.command_executor.get()?.upgrade()?;
        let commands: Vec<_> = commands.into_iter().map(|command| self.decode_command(command)).collect();
        let mut unacknowledged = UnacknowledgedWrites::default();
        let replies = executor.run_commands(&commands, &mut unacknowledged)?;
        let deadline = self.default_deadline();
        // Replies that reveal no write need only the current status.
        unacknowledged.begin_write(&self.replication.partition_owners_and_leases(self.monotonic_now()));
        let (writes, failover_status) = unacknowledged.take_writes();
        Some(ExecutedCommands {
            replies: replies.into_iter().map(|reply| reply.map(encode_reply).unwrap_or_default()).collect(),
            writes,
            failover_status,
            timeout: self.default_timeout(),
            needs_disk_sync: unacknowledged.needs_disk_sync(),
            acknowledge: Box::new(move |ack| {
                Box::pin(async move { self.wait_for_disks(&unacknowledged, ack, deadline).await.is_ok() })
            }),
        })
    }
}

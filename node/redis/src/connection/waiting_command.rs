//! A key command that could not finish synchronously. It runs at its owner, or as a transaction in its own task.
//! Either way it completes even if the client disconnects, because it may be a logout or have keys locked.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use sojourn_model::session::Key;
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::{RedisFastPathContext, RedisSlowPathReason};
use tokio::sync::oneshot;
use tracing::{Instrument, Span};

use super::key_commands::KeyCommandInvocation;
use super::pipeline::{EncodedReplies, InFlightKeyAccess, ReplyPipeline};
use crate::client::{ClientContext, WatchedKeyVersions};
use crate::commands::{Command, KeyCommand, args_as_byte_slices, requests_delete};
use crate::forwarded::FORWARDED_COMMAND_BYTES_MAX;
use crate::keyspace::Transaction;
use crate::protocol::{ProtocolVersion, Reply};
use crate::sharded_command::ShardedCommand;

/// The memory that a running command needs for each argument, even an empty one, in its lists of arguments,
/// names and keys.
const ARGUMENT_OVERHEAD_BYTES: usize = 128;

pub(super) struct WaitingCommand {
    client: Arc<ClientContext>,
    version: ProtocolVersion,
    permit: RequestPermit<'static>,
    span: Span,
    command: Command,
    key_command: &'static KeyCommand,
    parts: Vec<Bytes>,
    memory_bytes: usize,
    reply_sender: oneshot::Sender<Outcome>,
}

enum Outcome {
    Reply(EncodedReplies),
    /// It starts only when the connection can send its reply. Hundreds of them would exceed the buffer limit.
    LargeRead(Box<dyn FnOnce() -> oneshot::Receiver<Outcome> + Send>),
}

/// Returns `None` if the connection must close.
async fn wait_for_reply(mut outcome: oneshot::Receiver<Outcome>) -> Option<EncodedReplies> {
    loop {
        match outcome.await.ok()? {
            Outcome::Reply(reply) => return Some(reply),
            Outcome::LargeRead(start) => outcome = start(),
        }
    }
}

impl WaitingCommand {
    /// Copies the command out of the receive buffer, and reserves the position of its reply in the pipeline.
    pub(super) fn enqueue(
        client: &Arc<ClientContext>,
        pipeline: &mut ReplyPipeline,
        version: ProtocolVersion,
        (permit, span): (RequestPermit<'_>, Span),
        keys: SmallVec<[Key; 1]>,
        KeyCommandInvocation { command, key_command, args }: KeyCommandInvocation<'_>,
    ) -> Self {
        let mut buffer = Bytes::from(args.concat());
        let memory_bytes = buffer.len() + args.len() * ARGUMENT_OVERHEAD_BYTES;
        let parts = args.iter().map(|part| buffer.split_to(part.len())).collect();
        let (reply_sender, reply) = oneshot::channel();
        pipeline.enqueue_pending_reply(
            &client.server_state.key_service,
            InFlightKeyAccess { keys, is_write: key_command.access.may_write },
            memory_bytes,
            Box::pin(wait_for_reply(reply)),
        );
        let permit = permit.into_owned();
        Self {
            client: client.clone(),
            version,
            permit,
            span,
            command,
            key_command,
            parts,
            memory_bytes,
            reply_sender,
        }
    }

    /// Continues a command on the single key `key`, whose attempt had to `wait`.
    pub(super) fn forward_or_spawn(
        self,
        batch: &RedisFastPathContext<'_>,
        key: Key,
        wait: RedisSlowPathReason,
    ) {
        let may_write = self.key_command.access.may_write;
        // Only a transaction can finish a delete whose owner fails, and it may be a logout.
        let is_eligible = (may_write || wait == RedisSlowPathReason::NoPartitionLease)
            && self.memory_bytes <= FORWARDED_COMMAND_BYTES_MAX
            && !requests_delete(self.command, &self.parts, || self.client.server_state.env.clock.wall_ms());
        let Some(route) = is_eligible.then(|| batch.route_command(&self.permit, key, may_write)).flatten()
        else {
            return self.spawn(Some(wait));
        };
        let command = self.client.describe_for_owner(&self.parts, self.version);
        let service = self.client.server_state.key_service.clone();
        service.forward_command(route, command, self.span.clone(), move |result| match result {
            Some(Ok(reply)) if reply.is_too_large => self.postpone_large_read(wait),
            Some(Ok(reply)) => {
                self.client.apply_effects_of_forwarded_command(&self.parts[1], &reply);
                self.send_encoded(reply.output.to_vec());
            }
            Some(Err(failure)) => self.send(&failure.into()),
            None => self.spawn(Some(wait)),
        });
    }

    fn postpone_large_read(mut self, wait: RedisSlowPathReason) {
        let (reply_sender, reply) = oneshot::channel();
        let connection = std::mem::replace(&mut self.reply_sender, reply_sender);
        let start = move || {
            self.spawn(Some(wait));
            reply
        };
        drop(connection.send(Outcome::LargeRead(Box::new(start))));
    }

    pub(super) fn spawn(self, wait: Option<RedisSlowPathReason>) {
        let spawner = self.client.server_state.env.spawn.clone();
        let span = self.span.clone();
        let run = async move {
            let reply = self.run_transaction(wait).await;
            self.send(&reply);
        };
        spawner.spawn("redis.command", Box::pin(run.instrument(span)));
    }

    async fn run_transaction(&self, wait: Option<RedisSlowPathReason>) -> Reply {
        let key_command = self.key_command;
        let args = args_as_byte_slices(&self.parts);
        let names: Vec<Bytes> = key_command.key_names(&args).map(Bytes::copy_from_slice).collect();
        let run = |keys: &mut Transaction<'_>| {
            Ok(key_command.run(keys, &args).map_or_else(|error| error, |output| output.into_reply()))
        };
        let watched = WatchedKeyVersions::new();
        let transaction = async {
            if key_command.may_use_shards(self.command, &args)
                && let Some(reply) =
                    Box::pin(ShardedCommand::try_run(&self.client, &self.permit, key_command, &args)).await?
            {
                return Ok(Some(reply));
            }
            self.client
                .run_transaction(
                    &self.permit,
                    names,
                    (key_command.access_for(self.command, &args), wait),
                    &watched,
                    run,
                )
                .await
        };
        let outcome = self.client.server_state.key_service.run_with_forwarding(transaction).await;
        outcome.unwrap_or_else(Some).unwrap_or(Reply::Nil)
    }

    fn send(self, reply: &Reply) {
        if self.client.server_state.must_disconnect_instead_of(reply) {
            // Dropping the sender closes the connection after the earlier replies.
            return self.client.record_command_stats(self.command, reply);
        }
        let mut output = Vec::new();
        reply.encode(self.version, &mut output);
        self.send_encoded(output);
    }

    fn send_encoded(self, bytes: Vec<u8>) {
        let counters = self.client.server_state.key_service.counters().redis();
        counters
            .start_command_count_batch()
            .record_call(self.command.table_index, Reply::is_encoded_error(&bytes));
        let charge = self.client.buffer_memory_account.track_memory(bytes.len());
        // Sending fails only if the connection has closed.
        drop(self.reply_sender.send(Outcome::Reply(EncodedReplies { bytes, charge: Some(charge) })));
    }
}

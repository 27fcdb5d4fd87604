//! Starts key commands. Each command is first attempted synchronously. A command that must wait continues in
//! its own task, so that it does not block the commands behind it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use sojourn_base::telemetry::CommandCountBatch;
use sojourn_model::session::Key;
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::{
    AttemptError, PREFETCH_BATCH_SIZE, RedisFastPathContext, RedisSlowPathReason,
};
use tokio::sync::oneshot;

use super::Connection;
use super::pipeline::{EncodedReplies, InFlightKeyAccess, ReplyPipeline};
use crate::client::{ClientContext, WatchedKeyVersions};
use crate::commands::{Args, Command, KeyCommand, args_as_byte_slices};
use crate::error::CommandResult;
use crate::keyspace::Transaction;
use crate::protocol::{CommandReader, ProtocolVersion, RawCommand, Reply};

/// How long a connection starts commands before other connections get their turn. It bounds how long a client
/// with few commands, such as a logout, waits behind clients with many.
const TURN_DURATION: Duration = Duration::from_micros(200);

/// The memory that a running command needs for each argument, even an empty one, in its lists of arguments,
/// names and keys.
const ARGUMENT_OVERHEAD_BYTES: usize = 128;

/// The connection's next step after it has started a batch of single-key commands.
pub(super) enum ActionAfterCommandBatch {
    ContinueCommandLoop,
    /// Let the tasks of other connections run before continuing, because the batch of commands was large.
    YieldToOtherTasks,
    /// Run the next command outside a batch, because it is not eligible for batching or must wait for an
    /// earlier command.
    DispatchSingleCommand,
}

/// A parsed command that reads or writes keys, together with its arguments.
#[derive(Clone, Copy)]
struct KeyCommandInvocation<'a> {
    command: Command,
    key_command: &'static KeyCommand,
    args: Args<'a>,
}

/// A single-key command whose arguments are still in the receive buffer.
struct BufferedCommand<'a> {
    storage_key: Key,
    command: Command,
    key_command: &'static KeyCommand,
    raw_command: RawCommand<'a>,
}

/// Parses a command that uses exactly one key, and returns the command and the key's name. Returns `None` for
/// an invalid command, and for any other kind of command.
#[inline]
fn parse_single_key_command(parts: RawCommand<'_>) -> Option<(Command, &'static KeyCommand, &[u8])> {
    let mut parts = parts.iter();
    let count = parts.len();
    let (command, key_command) = Command::find_single_key_command(parts.next()?, count)?;
    Some((command, key_command, parts.next()?))
}

impl Connection {
    /// Starts the single-key commands at the front of `reader` as one batch. The batch ends at a command of
    /// any other kind, at a command that must wait for an in-flight command on the same key, or when the
    /// pipeline is full.
    pub(super) fn start_command_batch(&mut self, reader: &mut CommandReader) -> ActionAfterCommandBatch {
        if !self.is_authenticated()
            || self.multi_exec_state.is_in_multi_block()
            || self.is_in_subscribed_mode()
        {
            return ActionAfterCommandBatch::DispatchSingleCommand;
        }
        let keys = &self.client_context.server_state.key_service;
        let first = reader.commands().next().and_then(parse_single_key_command);
        let Some(mut batch) = first.and_then(|_| keys.begin_batch(self.client_context.namespace())) else {
            return ActionAfterCommandBatch::DispatchSingleCommand;
        };
        // Reserve space for typical replies: a session for a command with one argument, such as `GET`, and a
        // short status for the others.
        let reply_bytes = |raw_command: RawCommand<'_>| if raw_command.iter().len() == 2 { 768 } else { 8 };
        self.pipeline.staged_replies.reserve(reader.commands().map(reply_bytes).sum());
        let mut tally = keys.counters().redis().start_command_count_batch();
        let mut started = 0;
        let mut turn_started_at = None;
        let mut commands = reader.commands();
        let mut is_exhausted = false;
        let mut group = SmallVec::<[BufferedCommand<'_>; PREFETCH_BATCH_SIZE]>::new();
        let mut args = SmallVec::<[&[u8]; 6]>::new();
        let next = 'burst: loop {
            // Process commands in groups, so that the records of each group are prefetched into the CPU cache
            // together.
            group.clear();
            while !is_exhausted && group.len() < PREFETCH_BATCH_SIZE {
                match commands
                    .next()
                    .and_then(|raw_command| Some((raw_command, parse_single_key_command(raw_command)?)))
                {
                    Some((raw_command, (command, key_command, name))) => {
                        group.push(BufferedCommand {
                            storage_key: batch.derive_key_and_prefetch(name),
                            command,
                            key_command,
                            raw_command,
                        });
                    }
                    None => is_exhausted = true,
                }
            }
            if group.is_empty() {
                break if started < PREFETCH_BATCH_SIZE {
                    ActionAfterCommandBatch::ContinueCommandLoop
                } else {
                    ActionAfterCommandBatch::YieldToOtherTasks
                };
            }
            // Most batches have only one group, and need not read the clock.
            if !is_exhausted || started > 0 {
                let now = self.client_context.server_state.env.clock.monotonic();
                if now >= *turn_started_at.get_or_insert(now) + TURN_DURATION {
                    break ActionAfterCommandBatch::YieldToOtherTasks;
                }
            }
            batch.prefetch_records(
                group.iter().map(|received| (received.storage_key, received.key_command.access.may_write)),
            );
            for &BufferedCommand { storage_key, command, key_command, raw_command } in &group {
                if self.pipeline.has_conflicting_command(&[storage_key], key_command.access.may_write) {
                    break 'burst if started == 0 {
                        ActionAfterCommandBatch::DispatchSingleCommand
                    } else {
                        ActionAfterCommandBatch::ContinueCommandLoop
                    };
                }
                args.clear();
                raw_command.iter().for_each(|part| args.push(part));
                let request = KeyCommandInvocation { command, key_command, args: &args };
                run_inline_or_spawn_command(
                    &self.client_context,
                    &mut self.pipeline,
                    self.protocol_version,
                    (&mut batch, &mut tally),
                    storage_key,
                    request,
                );
                started += 1;
                if !self.pipeline.has_capacity(keys) {
                    break 'burst ActionAfterCommandBatch::YieldToOtherTasks;
                }
            }
        };
        // Release the borrows of `reader` before it is advanced.
        drop((batch, tally, group, args, commands));
        reader.consume_commands(started);
        next
    }

    /// Starts a command that reads or writes any number of keys. First waits for the in-flight commands that
    /// conflict with it. Two commands conflict if they share a key and at least one of them writes.
    pub(super) async fn start_key_command(
        &mut self,
        command: Command,
        key_command: &'static KeyCommand,
        args: Args<'_>,
    ) {
        let client = &self.client_context;
        let mut keys: SmallVec<[Key; 1]> = key_command
            .key_names(args)
            .map(|name| client.server_state.key_service.record_key(client.namespace(), name))
            .collect();
        keys.sort_unstable();
        self.pipeline.wait_for_conflicting_commands(&keys, key_command.access.may_write).await;
        let request = KeyCommandInvocation { command, key_command, args };
        if let [key] = keys[..]
            && let Some(mut batch) = client.server_state.key_service.begin_batch(client.namespace())
        {
            let mut tally = client.server_state.key_service.counters().redis().start_command_count_batch();
            return run_inline_or_spawn_command(
                client,
                &mut self.pipeline,
                self.protocol_version,
                (&mut batch, &mut tally),
                key,
                request,
            );
        }
        match client.acquire_permit(command.name_for_audit_log(), key_command.required_role()) {
            Ok(permit) => spawn_key_command(
                client,
                &mut self.pipeline,
                self.protocol_version,
                (permit, None),
                keys,
                request,
            ),
            Err(denied) => self.queue_reply(command, &denied),
        }
    }
}

/// Tries to run a single-key command synchronously, and appends its reply to the pipeline. If the command
/// must wait, for example for another node, it continues in a new task.
#[inline]
fn run_inline_or_spawn_command(
    client: &Arc<ClientContext>,
    pipeline: &mut ReplyPipeline,
    version: ProtocolVersion,
    (batch, tally): (&mut RedisFastPathContext<'_>, &mut CommandCountBatch<'_>),
    key: Key,
    request: KeyCommandInvocation<'_>,
) {
    let KeyCommandInvocation { command, key_command, args } = request;
    let reply_start = pipeline.staged_replies.len();
    let mut outcome: CommandResult<()> = Ok(());
    match client.acquire_permit(command.name_for_audit_log(), key_command.required_role()) {
        Ok(permit) => {
            let mut planner = client.new_write_planner();
            let attempted = batch.attempt_request(
                &permit,
                key,
                key_command.access,
                &mut pipeline.unacknowledged_writes,
                |key_view, context| {
                    let mut transaction = Transaction::for_single_key(args[1], context);
                    if let Err(error) = transaction.key_mut(args[1]).load_stored_state(key_view) {
                        outcome = Err(error);
                        return None;
                    }
                    match key_command.run(&mut transaction, args) {
                        Ok(output) => output.encode(version, &mut pipeline.staged_replies),
                        Err(error) => outcome = Err(error),
                    }
                    transaction.plan_single_key_write(&mut planner)
                },
            );
            match attempted {
                Ok(()) => client.apply_commit_effects(planner.commit_effects),
                Err(AttemptError::Failed(failure)) => outcome = Err(failure.into()),
                Err(AttemptError::MustWait(wait)) => {
                    // The attempt may already have written a reply, but it changed nothing. The task produces
                    // the real reply.
                    pipeline.staged_replies.truncate(reply_start);
                    return spawn_key_command(
                        client,
                        pipeline,
                        version,
                        (permit, Some(wait)),
                        smallvec::smallvec![key],
                        request,
                    );
                }
            }
        }
        Err(denied) => outcome = Err(denied),
    }
    tally.record_call(command.table_index, outcome.is_err());
    if let Err(error) = outcome {
        // The write can fail after the handler has written a success reply, so remove that reply first.
        pipeline.staged_replies.truncate(reply_start);
        error.encode(version, &mut pipeline.staged_replies);
    }
}

/// Runs a command that reads or writes keys in its own task, and reserves the position of its reply in the
/// pipeline. The task runs to completion even if the client disconnects, so that it releases its key locks.
fn spawn_key_command(
    client: &Arc<ClientContext>,
    pipeline: &mut ReplyPipeline,
    version: ProtocolVersion,
    (permit, wait): (RequestPermit<'_>, Option<RedisSlowPathReason>),
    keys: SmallVec<[Key; 1]>,
    request: KeyCommandInvocation<'_>,
) {
    let KeyCommandInvocation { command, key_command, .. } = request;
    let parts: Vec<Bytes> = request.args.iter().map(|part| Bytes::copy_from_slice(part)).collect();
    let bytes = parts.iter().map(|part| ARGUMENT_OVERHEAD_BYTES + part.len()).sum();
    let permit = permit.into_owned();
    let (reply_tx, reply) = oneshot::channel();
    let task_client = client.clone();
    let run = async move {
        let args = args_as_byte_slices(&parts);
        let names: Vec<Bytes> = key_command.key_names(&args).map(Bytes::copy_from_slice).collect();
        let run = |keys: &mut Transaction<'_>| {
            Ok(key_command.run(keys, &args).map_or_else(|error| error, |output| output.into_reply()))
        };
        let shared = &task_client.server_state;
        let watched = WatchedKeyVersions::new();
        let outcome = shared
            .key_service
            .run_with_forwarding(task_client.run_transaction(
                &permit,
                names,
                (key_command.access, wait),
                &watched,
                run,
            ))
            .await;
        let reply = outcome.unwrap_or_else(Some).unwrap_or(Reply::Nil);
        task_client.record_command_stats(command, &reply);
        if shared.must_disconnect_instead_of(&reply) {
            // Dropping `reply_tx` closes the connection after the earlier replies.
            return;
        }
        let mut out = Vec::new();
        reply.encode(version, &mut out);
        let charge = task_client.buffer_memory_account.track_memory(out.len());
        // Sending fails only if the connection has closed.
        drop(reply_tx.send(EncodedReplies { bytes: out, charge: Some(charge) }));
    };
    client.server_state.env.spawn.spawn("redis.command", Box::pin(run));
    let key_usage = InFlightKeyAccess { keys, is_write: key_command.access.may_write };
    pipeline.enqueue_pending_reply(
        &client.server_state.key_service,
        key_usage,
        bytes,
        Box::pin(async { reply.await.ok() }),
    );
}

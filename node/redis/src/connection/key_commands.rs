//! Starts key commands. Each command is first attempted synchronously. A command that must wait continues as
//! a `WaitingCommand`, so that it does not block the commands behind it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use sojourn_base::telemetry::CommandCountBatch;
use sojourn_model::session::Key;
use sojourn_service::access::Role;
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::{PREFETCH_BATCH_SIZE, RedisFastPathContext};

use super::Connection;
use super::multi::MultiExecState;
use super::pipeline::ReplyPipeline;
use super::request::{KeyCommandInvocation, OwnedRequest, attempt_on_key};
use super::waiting_command::WaitingCommand;
use crate::client::ClientContext;
use crate::commands::{Access, Args, Command, KeyBlock, KeyCommand, find_unsupported_option};
use crate::protocol::{CommandReader, ProtocolVersion, RawCommand, Reply};

/// How long a connection starts commands before other connections get their turn. It bounds how long a client
/// with few commands, such as a logout, waits behind clients with many.
const TURN_DURATION: Duration = Duration::from_micros(200);

/// The connection's next step after it has started a batch of single-key commands.
pub(super) enum ActionAfterCommandBatch {
    ContinueCommandLoop,
    /// Let the tasks of other connections run before continuing, because the batch of commands was large.
    YieldToOtherTasks,
    /// Run the next command outside a batch, because it is not eligible for batching or must wait for an
    /// earlier command.
    DispatchSingleCommand,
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
pub(super) fn parse_single_key_command(
    parts: RawCommand<'_>,
) -> Option<(Command, &'static KeyCommand, &[u8])> {
    let mut args = parts.iter();
    let count = args.len();
    let (command, key_command) = Command::find_single_key_command(args.next()?, count)
        .filter(|(command, _)| find_unsupported_option(*command, parts.iter()).is_none())?;
    Some((command, key_command, args.next()?))
}

impl Connection {
    pub(super) fn may_batch_commands(&self) -> bool {
        self.is_authenticated() && !self.multi_exec_state.is_in_multi_block() && !self.is_in_subscribed_mode()
    }

    /// Starts the single-key commands at the front of `reader` as one batch. The batch ends at a command of
    /// any other kind, at a command that must wait for an in-flight command on the same key, or when the
    /// pipeline is full.
    pub(super) fn start_command_batch(&mut self, reader: &mut CommandReader) -> ActionAfterCommandBatch {
        if !self.may_batch_commands() {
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
            // A single command has no other cache misses to overlap with.
            if group.len() > 1 {
                batch.prefetch_records(
                    group
                        .iter()
                        .map(|received| (received.storage_key, received.key_command.access.may_write)),
                );
            }
            for &BufferedCommand { storage_key, command, key_command, raw_command } in &group {
                args.clear();
                raw_command.iter().for_each(|part| args.push(part));
                let request = KeyCommandInvocation::new(&self.client_context, command, key_command, &args);
                if request.adds_to_principal_index()
                    || self.pipeline.has_conflicting_command(&[storage_key], request.order)
                {
                    break 'burst if started == 0 {
                        ActionAfterCommandBatch::DispatchSingleCommand
                    } else {
                        ActionAfterCommandBatch::ContinueCommandLoop
                    };
                }
                start_single_key_command(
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

    /// Starts a command that reads or writes any number of keys.
    pub(super) async fn start_key_command(
        &mut self,
        command: Command,
        key_command: &'static KeyCommand,
        args: Args<'_>,
    ) {
        let client = &self.client_context;
        let service = &client.server_state.key_service;
        let request = KeyCommandInvocation::new(client, command, key_command, args);
        let keys = request.ordered_keys(client);
        self.pipeline.wait_for_preceding_writes(service, request.order).await;
        if let [key] = keys[..]
            && !self.pipeline.has_conflicting_command(&keys, request.order)
            && let Some(mut batch) = service.begin_batch(client.namespace())
        {
            let mut tally = service.counters().redis().start_command_count_batch();
            return start_single_key_command(
                client,
                &mut self.pipeline,
                self.protocol_version,
                (&mut batch, &mut tally),
                key,
                request,
            );
        }
        let span = service.start_span(command.name_for_audit_log(), "");
        match span
            .in_scope(|| client.acquire_permit_for(key_command.method_for(command, args), client.namespace()))
        {
            Ok(permit) => WaitingCommand::start_in_order(
                client,
                &mut self.pipeline,
                self.protocol_version,
                (permit, span),
                keys,
                request.into(),
            ),
            Err(denied) => self.queue_reply(command, &denied),
        }
    }

    /// Starts `EXEC` or a script if it uses only one key. Otherwise, returns `false` and changes nothing.
    pub(super) async fn try_start_key_block(&mut self, command: Command, parts: &[Bytes]) -> bool {
        let client = self.client_context.clone();
        let server = &client.server_state;
        let block = match command.name {
            "exec" => self
                .multi_exec_state
                .unconditional_commands()
                .and_then(|queued| KeyBlock::new(server, command, queued)),
            "eval" | "evalsha" => KeyBlock::new(server, command, &[(command, parts.to_vec())]),
            _ => None,
        };
        // In a transaction, only the commands that write are denied.
        let Some(block) = block.filter(|_| client.caller.has_role(Role::App, client.namespace())) else {
            return false;
        };
        if block.is_multi() {
            self.multi_exec_state = MultiExecState::default();
        }
        let access = block.order();
        self.pipeline.wait_for_preceding_writes(&server.key_service, access).await;
        let span = server.key_service.start_span(command.name_for_audit_log(), "");
        let permit = match span.in_scope(|| client.acquire_permit(command.name_for_audit_log(), Role::Read)) {
            Ok(permit) => permit,
            Err(denied) => {
                self.queue_reply(command, &denied);
                return true;
            }
        };
        block.cache_scripts(server);
        let key = server.key_service.record_key(client.namespace(), &block.key_name);
        let keys = smallvec::smallvec![key];
        let pipeline = &mut self.pipeline;
        let version = self.protocol_version;
        let is_next = !pipeline.has_conflicting_command(&keys, access);
        let request = OwnedRequest::Block(block);
        let Some(mut batch) = is_next.then(|| server.key_service.begin_batch(client.namespace())).flatten()
        else {
            WaitingCommand::start_in_order(&client, pipeline, version, (permit, span), keys, request);
            return true;
        };
        let reply_start = pipeline.staged_replies.len();
        let destination = (&mut pipeline.staged_replies, &mut pipeline.unacknowledged_writes);
        match span.in_scope(|| request.attempt(&client, version, (&mut batch, &permit), key, destination)) {
            Ok(counts) => {
                request.count(&client, &permit, &pipeline.staged_replies[reply_start..], counts);
                pipeline.unacknowledged_writes.add_span(span);
                pipeline.queue_latest_replies_of(access, &server.key_service);
            }
            Err(wait) => WaitingCommand::enqueue(&client, pipeline, version, (permit, span), keys, request)
                .forward_or_spawn(&batch, key, wait),
        }
        true
    }
}

/// Tries to run a single-key command synchronously, and appends its reply to the pipeline. Otherwise, forwards
/// the command to its owner, or continues it in a new task.
#[inline]
fn start_single_key_command(
    client: &Arc<ClientContext>,
    pipeline: &mut ReplyPipeline,
    version: ProtocolVersion,
    (batch, tally): (&mut RedisFastPathContext<'_>, &mut CommandCountBatch<'_>),
    key: Key,
    request: KeyCommandInvocation<'_>,
) {
    let KeyCommandInvocation { command, key_command, order, args } = request;
    let reply_start = pipeline.staged_replies.len();
    let span = client.server_state.key_service.start_span(command.name_for_audit_log(), "");
    let entered = span.enter();
    match client.acquire_permit_for(key_command.method_for(command, args), client.namespace()) {
        Ok(permit) if try_lazy_refresh(client, pipeline, version, (batch, &permit), key, request) => {}
        Ok(permit) => {
            let attempted = attempt_on_key(
                client,
                version,
                (batch, &permit),
                (key, key_command.access_for(command, args)),
                (&mut pipeline.staged_replies, &mut pipeline.unacknowledged_writes),
                |state, planner, output| key_command.run_on_key(args, state, planner, version, output),
            );
            if let Err(wait) = attempted {
                drop(entered);
                let keys = smallvec::smallvec![key];
                return WaitingCommand::enqueue(
                    client,
                    pipeline,
                    version,
                    (permit, span),
                    keys,
                    request.into(),
                )
                .forward_or_spawn(batch, key, wait);
            }
        }
        Err(denied) => denied.encode(version, &mut pipeline.staged_replies),
    }
    drop(entered);
    pipeline.unacknowledged_writes.add_span(span);
    tally.record_call(command.table_index, Reply::is_encoded_error(&pipeline.staged_replies[reply_start..]));
    if order == Access::Release {
        // Otherwise, the next delete would wait for this one.
        pipeline.queue_latest_replies_of(order, &client.server_state.key_service);
    }
}

/// Runs the command and appends its reply if it is a small TTL refresh. Returns whether it was one.
#[inline]
fn try_lazy_refresh(
    client: &ClientContext,
    pipeline: &mut ReplyPipeline,
    version: ProtocolVersion,
    (batch, permit): (&mut RedisFastPathContext<'_>, &RequestPermit<'_>),
    key: Key,
    KeyCommandInvocation { command, key_command, args, .. }: KeyCommandInvocation<'_>,
) -> bool {
    if !matches!((command.name, args.len()), ("expire" | "pexpire", 3) | ("getex", 4)) {
        return false;
    }
    let replies = &mut pipeline.staged_replies;
    let reply_start = replies.len();
    let mut planner = client.new_write_planner();
    let is_applied = batch.attempt_lazy_refresh(permit, key, key_command.access, |key_view, context| {
        key_command.run_on_key(args, (key_view, context), &mut planner, version, replies)
    });
    if is_applied {
        client.apply_commit_effects(planner.commit_effects);
    } else {
        replies.truncate(reply_start);
    }
    is_applied
}

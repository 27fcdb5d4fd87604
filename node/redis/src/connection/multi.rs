//! The transaction commands: `MULTI`, `EXEC`, `DISCARD` and `WATCH`.
//!
//! [`BlockPart`] decides which commands of a `MULTI` block run as one transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sojourn_service::access::Role;
use sojourn_service::internal::Method;

use super::Connection;
use crate::client::{ClientContext, WatchedKeyVersions};
use crate::commands::{
    Args, AtomicBlock, BlockPart, Command, CommandKind, QueuedCommand, resolve_script_hashes,
};
use crate::error::{CommandResult, fail_with_reply, find_unsupported_error};
use crate::keyspace::check_reply_size;
use crate::protocol::Reply;

const COMMANDS_PER_TRANSACTION_MAX: usize = 10_000;
const TRANSACTION_BYTES_MAX: usize = 16 << 20;
const WATCHED_KEYS_PER_CONNECTION_MAX: usize = 10_000;
/// The memory of a watched key's map entry and version, without its name.
const WATCHED_KEY_OVERHEAD_BYTES: usize = 96;

/// A connection's `MULTI` and `WATCH` state: its queued commands and its watched keys.
#[derive(Default)]
pub(super) struct MultiExecState {
    command_queue: Option<CommandQueue>,
    /// The keys that the client has passed to `WATCH`, with their versions at that time, by database number.
    watched_keys_by_database: BTreeMap<u32, WatchedKeyVersions>,
    watched_key_bytes: usize,
}

#[derive(Default)]
struct CommandQueue {
    commands: Vec<QueuedCommand>,
    total_bytes: usize,
    has_rejected_command: bool,
}

impl MultiExecState {
    pub(super) fn is_in_multi_block(&self) -> bool {
        self.command_queue.is_some()
    }

    /// Returns the commands that `EXEC` would now run unconditionally.
    pub(super) fn unconditional_commands(&self) -> Option<&[QueuedCommand]> {
        let queue = self.command_queue.as_ref()?;
        (!queue.has_rejected_command && self.watched_keys_by_database.is_empty()).then_some(&queue.commands)
    }

    pub(super) fn unwatch_all_keys(&mut self) {
        self.watched_keys_by_database.clear();
        self.watched_key_bytes = 0;
    }

    /// Returns the memory that the queued commands and the watched keys use, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.command_queue.as_ref().map_or(0, |queue| queue.total_bytes) + self.watched_key_bytes
    }

    /// Handles a command that was rejected before it could be queued, and returns its error reply. An open
    /// `MULTI` block is marked so that `EXEC` fails. If the rejected command is `EXEC` itself, the block is
    /// discarded.
    pub(super) fn reject_command(&mut self, args: Args<'_>, error: Reply) -> Reply {
        let is_exec = args.first().is_some_and(|name| name.eq_ignore_ascii_case(b"exec"));
        match (&error, &mut self.command_queue) {
            (Reply::Error(message), queue) if is_exec => {
                if queue.is_some() {
                    *self = Self::default();
                }
                Reply::Error(format!(
                    "EXECABORT Transaction discarded because of: {}",
                    message.trim_start_matches("ERR ")
                ))
            }
            (_, Some(queue)) => {
                *queue = CommandQueue { has_rejected_command: true, ..CommandQueue::default() };
                error
            }
            _ => error,
        }
    }

    pub(super) fn enqueue_command(
        &mut self,
        client: &ClientContext,
        command: Command,
        parts: Vec<Bytes>,
    ) -> Reply {
        let Some(queue) = &mut self.command_queue else { return Reply::Nil };
        queue.total_bytes += parts.iter().map(|part| part.len() + size_of::<Bytes>()).sum::<usize>();
        let check_result = match &command.spec().kind {
            _ if queue.commands.len() >= COMMANDS_PER_TRANSACTION_MAX
                || queue.total_bytes > TRANSACTION_BYTES_MAX =>
            {
                fail_with_reply(format!(
                    "ERR a transaction may have at most {COMMANDS_PER_TRANSACTION_MAX} commands and {TRANSACTION_BYTES_MAX} bytes"
                ))
            }
            CommandKind::Subscription => fail_with_reply("ERR Command not allowed inside a transaction"),
            // Each queued command counts against the rate limit. `EXEC` checks the grants again, for the
            // database that is selected when the command runs.
            CommandKind::KeyCommand(key_command) => {
                client.acquire_permit_for(key_command.method(command), client.namespace()).map(drop)
            }
            _ => Ok(()),
        };
        match check_result {
            Ok(()) if queue.has_rejected_command => {}
            Ok(()) => queue.commands.push((command, parts)),
            Err(error) => return self.reject_command(&[], error),
        }
        Reply::simple_string("QUEUED")
    }
}

impl Connection {
    pub(super) async fn run_transaction_control_command(
        &mut self,
        name: &str,
        parts: &[Bytes],
    ) -> CommandResult {
        match (name, self.multi_exec_state.is_in_multi_block()) {
            ("multi", true) => fail_with_reply("ERR MULTI calls can not be nested"),
            ("multi", false) => {
                self.multi_exec_state.command_queue = Some(CommandQueue::default());
                Ok(Reply::OK)
            }
            ("watch", true) => fail_with_reply("ERR WATCH inside MULTI is not allowed"),
            ("watch", false) => self.watch_keys(parts).await,
            (_, false) => fail_with_reply(format!("ERR {} without MULTI", name.to_uppercase())),
            ("discard", true) => {
                self.multi_exec_state = MultiExecState::default();
                Ok(Reply::OK)
            }
            (_, true) => match std::mem::take(&mut self.multi_exec_state) {
                MultiExecState { command_queue: Some(mut queue), watched_keys_by_database, .. }
                    if !queue.has_rejected_command =>
                {
                    resolve_script_hashes(&mut queue.commands);
                    self.run_queued_commands(&queue.commands, watched_keys_by_database).await
                }
                _ => fail_with_reply("EXECABORT Transaction discarded because of previous errors."),
            },
        }
    }

    async fn watch_keys(&mut self, names: &[Bytes]) -> CommandResult {
        let watched = self
            .multi_exec_state
            .watched_keys_by_database
            .values()
            .flat_map(WatchedKeyVersions::keys)
            .chain(names);
        let (count, bytes) = watched.fold((0, 0), |(count, bytes), name| (count + 1, bytes + name.len()));
        if count > WATCHED_KEYS_PER_CONNECTION_MAX || bytes > TRANSACTION_BYTES_MAX {
            return fail_with_reply(format!(
                "ERR a connection may watch at most {WATCHED_KEYS_PER_CONNECTION_MAX} keys, whose names may total at most \
                 {TRANSACTION_BYTES_MAX} bytes"
            ));
        }
        let permit = self.client_context.acquire_permit("WATCH", Role::Read)?;
        let versions =
            self.client_context.read_key_versions(&permit, names.iter().cloned().collect()).await?;
        // The versions include those of the keys' shards.
        let count = count + versions.len().saturating_sub(names.len());
        self.multi_exec_state.watched_key_bytes = bytes + count * WATCHED_KEY_OVERHEAD_BYTES;
        let watched = self
            .multi_exec_state
            .watched_keys_by_database
            .entry(self.client_context.selected_database)
            .or_default();
        for (name, version) in versions {
            // Watching a key again keeps its first version, so that a change between the two `WATCH` commands
            // still aborts `EXEC`.
            watched.entry(name).or_insert(version);
        }
        Ok(Reply::OK)
    }

    async fn run_queued_commands(
        &mut self,
        mut commands: &[QueuedCommand],
        mut watched: BTreeMap<u32, WatchedKeyVersions>,
    ) -> CommandResult {
        let mut part = BlockPart::first(commands, self.client_context.selected_database);
        let mut watched_in_part = watched.remove(&part.database).unwrap_or_default();
        // A transaction covers only one database, so watched keys in other databases are checked beforehand.
        for (database, watched_versions) in watched {
            let client = self.client_context.with_database(database);
            if client
                .read_key_versions(
                    &client.acquire_permit("EXEC", Role::Read)?,
                    watched_versions.keys().cloned().collect(),
                )
                .await?
                != watched_versions
            {
                return Ok(Reply::NilArray);
            }
        }
        let mut replies = Vec::with_capacity(commands.len());
        // Once the replies exceed their limit, the remaining commands fail without running.
        let mut reply_bytes = self.client_context.buffer_memory_account.track_memory(0);
        // An empty block still needs one iteration to check its watched keys.
        while !commands.is_empty() || !watched_in_part.is_empty() {
            let outcome = match check_reply_size(reply_bytes.bytes()) {
                Ok(()) => {
                    let block = AtomicBlock::new(part.transaction_commands());
                    self.run_atomically("EXEC", part.database, block, &std::mem::take(&mut watched_in_part))
                        .await
                }
                Err(exceeded) => Err(exceeded),
            };
            let mut results = match outcome {
                Ok(Some(results)) => results.into_iter(),
                Ok(None) => return Ok(Reply::NilArray),
                // phpredis raises an error inside the reply of `EXEC`, but not one that replaces it.
                Err(error) if find_unsupported_error(&error).is_some() => {
                    replies.extend(vec![error; commands.len()]);
                    break;
                }
                Err(error) if replies.is_empty() => return Err(error),
                // Earlier parts are already committed, so the client still needs their replies.
                Err(error) => vec![error; part.commands.len()].into_iter(),
            };
            for ((command, parts), is_in_transaction) in &part.commands {
                let reply = match check_reply_size(reply_bytes.bytes()) {
                    _ if *is_in_transaction => results.next().unwrap_or(Reply::Nil),
                    Ok(()) => self.run_command(*command, parts).await.unwrap_or_else(|error| error),
                    Err(exceeded) => exceeded,
                };
                reply_bytes.resize(reply_bytes.bytes() + reply.memory_bytes());
                // Yield periodically, because commands that never wait would otherwise starve other clients
                // on this thread.
                tokio::task::consume_budget().await;
                self.client_context.record_command_stats(*command, &reply);
                replies.push(reply);
            }
            commands = &commands[part.commands.len()..];
            part = BlockPart::first(commands, self.client_context.selected_database);
        }
        Ok(Reply::Array(replies))
    }

    /// Runs one command as its own transaction.
    pub(super) async fn run_as_transaction(&mut self, command: Command, parts: &[Bytes]) -> CommandResult {
        let queued = (command, parts.to_vec());
        let replies = self
            .run_atomically(
                command.name_for_audit_log(),
                self.client_context.selected_database,
                AtomicBlock::new([&queued]),
                &WatchedKeyVersions::new(),
            )
            .await?;
        Ok(replies.and_then(|mut replies| replies.pop()).unwrap_or(Reply::Nil))
    }

    /// Returns one reply per command of `block`, or `None` if a watched key has changed.
    async fn run_atomically(
        &mut self,
        audit_name: &'static str,
        database: u32,
        block: AtomicBlock<'_>,
        watched: &WatchedKeyVersions,
    ) -> CommandResult<Option<Vec<Reply>>> {
        if block.commands.is_empty() && watched.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let client = match database == self.client_context.selected_database {
            true => self.client_context.clone(),
            false => Arc::new(self.client_context.with_database(database)),
        };
        self.wait_for_commands_on_keys(client.namespace(), &block.names).await;
        // Some clients wrap every pipeline in `MULTI`. A block that only deletes is the same request as one `DEL`
        // of all its keys, so it gets the allowance of logouts too.
        let only_deletes =
            block.access.may_write && block.commands.iter().all(|(command, _)| command.is_logout());
        let method = if only_deletes {
            Method::logout("DEL", Role::Read)
        } else {
            Method::new(audit_name, Role::Read)
        };
        let permit = client.acquire_permit_for(method, client.namespace())?;
        client.run_block(&permit, &block, watched).await
    }
}

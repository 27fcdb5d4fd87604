//! The transaction commands: `MULTI`, `EXEC`, `DISCARD` and `WATCH`.
//!
//! The key commands and scripts of a `MULTI` block run as one transaction. Commands that use no key, such as
//! `PUBLISH`, run after that transaction commits. `SELECT` and database-wide commands split the block into
//! several transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_service::access::Role;
use sojourn_service::internal::Method;
use sojourn_service::service::keys::RedisKeyAccessMode;

use super::scripts::split_keys_and_argv;
use super::{Args, Command, CommandKind, TransactionRunner, args_as_byte_slices};
use crate::client::{ClientContext, WatchedKeyVersions};
use crate::connection::Connection;
use crate::error::{CommandResult, fail_with_reply};
use crate::keyspace::{Transaction, check_reply_size};
use crate::protocol::Reply;
use crate::script::ScriptExecutionPermit;

const COMMANDS_PER_TRANSACTION_MAX: usize = 10_000;
const TRANSACTION_BYTES_MAX: usize = 16 << 20;
const WATCHED_KEYS_PER_CONNECTION_MAX: usize = 10_000;
/// The memory of a watched key's map entry and version, without its name.
const WATCHED_KEY_OVERHEAD_BYTES: usize = 96;
/// The maximum number of distinct `KEYS`, `SCAN` and `DBSIZE` calls that the scripts of one transaction may
/// make. Each such call causes the transaction to run again.
const KEY_SCANS_PER_TRANSACTION_MAX: usize = 256;
/// The maximum number of commands in a transaction that runs directly on an async worker thread. A larger
/// transaction may be slow, so it runs as a blocking computation and counts against the limit on concurrent
/// scripts.
const SMALL_TRANSACTION_COMMANDS_MAX: usize = 64;

type QueuedCommand = (Command, Vec<Bytes>);

/// A connection's `MULTI` and `WATCH` state: its queued commands and its watched keys.
#[derive(Default)]
pub(crate) struct MultiExecState {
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
    pub(crate) fn is_in_multi_block(&self) -> bool {
        self.command_queue.is_some()
    }

    pub(crate) fn unwatch_all_keys(&mut self) {
        self.watched_keys_by_database.clear();
        self.watched_key_bytes = 0;
    }

    /// Returns the memory that the queued commands and the watched keys use, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.command_queue.as_ref().map_or(0, |queue| queue.total_bytes) + self.watched_key_bytes
    }

    /// Handles a command that was rejected before it could be queued, and returns its error reply. An open
    /// `MULTI` block is marked so that `EXEC` fails. If the rejected command is `EXEC` itself, the block is
    /// discarded.
    pub(crate) fn reject_command(&mut self, args: Args<'_>, error: Reply) -> Reply {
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

    pub(crate) fn enqueue_command(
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
    pub(crate) async fn run_transaction_control_command(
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
                MultiExecState { command_queue: Some(queue), watched_keys_by_database, .. }
                    if !queue.has_rejected_command =>
                {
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
        let mut watched_in_current_db =
            watched.remove(&self.client_context.selected_database).unwrap_or_default();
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
        while !commands.is_empty() || !watched_in_current_db.is_empty() {
            let splits_block = |(command, _): &QueuedCommand| {
                matches!(command.kind, CommandKind::DatabaseWide) || command.name == "select"
            };
            let atomic_len = commands.iter().position(splits_block).unwrap_or(commands.len());
            let outcome = match check_reply_size(reply_bytes.bytes()) {
                Ok(()) => {
                    self.run_atomically(
                        "EXEC",
                        &commands[..atomic_len],
                        &std::mem::take(&mut watched_in_current_db),
                    )
                    .await
                }
                Err(exceeded) => Err(exceeded),
            };
            let mut results = match outcome {
                Ok(Some(results)) => results.into_iter(),
                Ok(None) => return Ok(Reply::NilArray),
                Err(error) if replies.is_empty() => return Err(error),
                // Earlier segments are already committed, so the client still needs their replies.
                Err(error) => vec![error; atomic_len].into_iter(),
            };
            // Collect the replies in command order. The segment's keyless commands, and the command that
            // split the block, run only now, after the commit.
            let (segment, rest) = commands.split_at(commands.len().min(atomic_len + 1));
            for (command, parts) in segment {
                let reply = match command.kind {
                    CommandKind::KeyCommand(_) | CommandKind::Eval => results.next().unwrap_or(Reply::Nil),
                    _ => match check_reply_size(reply_bytes.bytes()) {
                        Ok(()) => self.run_command(*command, parts).await.unwrap_or_else(|error| error),
                        Err(exceeded) => exceeded,
                    },
                };
                reply_bytes.resize(reply_bytes.bytes() + reply.memory_bytes());
                // Yield periodically, because commands that never wait would otherwise starve other clients
                // on this thread.
                tokio::task::consume_budget().await;
                self.client_context.record_command_stats(*command, &reply);
                replies.push(reply);
            }
            commands = rest;
        }
        Ok(Reply::Array(replies))
    }

    /// Runs one command as its own transaction.
    pub(crate) async fn run_as_transaction(&mut self, command: Command, parts: &[Bytes]) -> CommandResult {
        let replies = self
            .run_atomically(
                command.name_for_audit_log(),
                &[(command, parts.to_vec())],
                &WatchedKeyVersions::new(),
            )
            .await?;
        Ok(replies.and_then(|mut replies| replies.pop()).unwrap_or(Reply::Nil))
    }

    /// Runs the scripts and the commands that read or write keys as one atomic transaction, and returns their
    /// replies. Skips all other entries of `commands`, such as `PUBLISH`. Returns `None` if a watched key has
    /// changed.
    async fn run_atomically(
        &mut self,
        audit_name: &'static str,
        commands: &[QueuedCommand],
        watched: &WatchedKeyVersions,
    ) -> CommandResult<Option<Vec<Reply>>> {
        let commands = commands
            .iter()
            .filter(|(command, _)| matches!(command.kind, CommandKind::KeyCommand(_) | CommandKind::Eval));
        let commands: Vec<_> =
            commands.map(|(command, parts)| (*command, args_as_byte_slices(parts))).collect();
        if commands.is_empty() && watched.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let mut names = Vec::new();
        let mut access =
            RedisKeyAccessMode { may_write: false, needs_cross_region_lookup: false, needs_locks: true };
        for (command, args) in &commands {
            match &command.kind {
                CommandKind::KeyCommand(key_command) => {
                    names.extend(key_command.key_names(args).map(Bytes::copy_from_slice))
                }
                _ => names.extend(
                    split_keys_and_argv(args)
                        .unwrap_or_default()
                        .0
                        .iter()
                        .map(|name| Bytes::copy_from_slice(name)),
                ),
            }
            // Every script is assumed to write, because its commands are not known in advance.
            access.may_write |= !matches!(&command.kind, CommandKind::KeyCommand(key_command) if !key_command.access.may_write);
        }
        self.wait_for_commands_on_keys(&names).await;
        let client = &self.client_context;
        // Some clients wrap every pipeline in `MULTI`. A block that only deletes is the same request as one `DEL`
        // of all its keys, so it gets the allowance of logouts too.
        let only_deletes = access.may_write && commands.iter().all(|(command, _)| command.is_logout());
        let method = if only_deletes {
            Method::logout("DEL", Role::Read)
        } else {
            Method::new(audit_name, Role::Read)
        };
        let permit = client.acquire_permit_for(method, client.namespace())?;
        let hashes: Vec<_> = commands
            .iter()
            .filter(|(command, _)| command.name == "evalsha")
            .map(|(_, args)| args[1])
            .collect();
        client.server_state.key_service.fetch_missing_scripts(&hashes).await;
        let may_take_long = commands.len() > SMALL_TRANSACTION_COMMANDS_MAX
            || commands.iter().any(|(command, _)| matches!(command.kind, CommandKind::Eval));
        let slots = &client.server_state.script_limiter;
        let mut script_slot: Option<ScriptExecutionPermit> = None;
        let mut runner = TransactionRunner::new(client, &permit);
        let mut listings = 0;
        // Each iteration runs the whole transaction. It is repeated after waiting for a script slot, or after
        // fetching a key listing that a script needs.
        while listings <= KEY_SCANS_PER_TRANSACTION_MAX {
            let mut lacks_slot = false;
            let run = |keys: &mut Transaction<'_>| {
                if !may_take_long {
                    return runner.run_commands(keys, &commands);
                }
                // The slot is kept if the run must be repeated with more keys. Otherwise, it is released
                // before the commit.
                script_slot = script_slot.take().or_else(|| slots.try_acquire_permit(client.user_name()));
                lacks_slot = script_slot.is_none();
                let mut replies = Err(Reply::Nil);
                if !lacks_slot {
                    client
                        .server_state
                        .env
                        .spawn
                        .run_cpu_bound(&mut || replies = runner.run_commands(keys, &commands));
                }
                script_slot.take_if(|_| keys.accessed_only_loaded_keys());
                replies
            };
            let outcome = client.run_transaction(&permit, names.clone(), (access, None), watched, run).await;
            if lacks_slot {
                // Nothing has run and the keys are unlocked again, so waiting for a slot blocks no other
                // transaction.
                script_slot = Some(slots.acquire_permit(client.user_name()).await?);
            } else if runner.run_pending_key_scan().await? {
                listings += 1;
            } else {
                runner.finish_transaction(matches!(outcome, Ok(Some(_))));
                return outcome;
            }
        }
        fail_with_reply(format!(
            "ERR a script may call KEYS, SCAN and DBSIZE at most {KEY_SCANS_PER_TRANSACTION_MAX} times"
        ))
    }
}

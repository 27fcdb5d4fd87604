//! A script or `MULTI` block that uses only one key. Like a single command, it is first attempted at the key's owner
//! without a lock. An attempt that would be slow or needs anything else changes nothing, and a transaction follows.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::env::Clock;
use sojourn_model::command::{RedisKeyAction, RedisKeyWrite};
use sojourn_service::internal::{BlockCounts, ScriptStore};
use sojourn_service::service::keys::{KeyRequestContext, RedisKeyAccessMode, RedisKeyView};

use super::table::KeyPositions;
use super::{
    Access, Args, Command, CommandKind, KeyCommandReply, QueuedCommand, args_as_byte_slices,
    find_unsupported_option, requests_delete,
};
use crate::client::SharedServerState;
use crate::error::find_unsupported_error;
use crate::keyspace::{Transaction, WritePlanner, is_principal_index};
use crate::protocol::{ProtocolVersion, Reply};
use crate::script::{self, ScriptDeadline, ScriptInvocation};

/// Each command has a bit in [`BlockCounts::failed_commands`].
const COMMANDS_MAX: usize = 32;
const ARGUMENT_BYTES_MAX: usize = 48 << 10;
const REPLY_BYTES_MAX: usize = 64 << 10;
/// An attempt holds its partition's lock.
const ATTEMPT_TIME_MAX: Duration = Duration::from_millis(1);

pub(crate) struct KeyBlock {
    /// `EXEC`, or the command that runs the only script.
    pub(crate) command: Command,
    pub(crate) key_name: Bytes,
    /// The arguments of a script are always those of `EVAL`, because the owner's cache may lack it.
    pub(crate) commands: Vec<QueuedCommand>,
    pub(crate) access: RedisKeyAccessMode,
    /// The scripts that the client has sent as text.
    new_scripts: Vec<Bytes>,
}

pub(crate) fn key_position(command: Command) -> usize {
    if matches!(command.kind, CommandKind::Eval) { 3 } else { 1 }
}

/// Returns whether a script may write, or `None` unless it uses only its first key and cannot simply delete it.
fn script_may_write(source: &[u8]) -> Option<bool> {
    script::find_calls_on_first_key(source)?.iter().try_fold(false, |may_write, call| {
        let command = Command::find_by_name(call.command)?;
        let CommandKind::KeyCommand(key_command) = &command.spec().kind else { return None };
        let has_one_key =
            key_command.key_positions == KeyPositions::FirstArgument || !call.has_more_arguments;
        let deletes = command.is_logout() || command.name == "getdel";
        (has_one_key && !deletes).then_some(may_write || key_command.access.may_write)
    })
}

impl KeyBlock {
    /// Returns `None` if `commands` must run as a transaction. That includes deletes, which must be staged or repeated,
    /// blocks that only read, which must not fail with their owner, and writes to a principal index, which use its sessions too.
    pub(crate) fn new(
        server: &SharedServerState,
        command: Command,
        commands: &[QueuedCommand],
    ) -> Option<Self> {
        if commands.len() > COMMANDS_MAX || argument_bytes(commands) > ARGUMENT_BYTES_MAX {
            return None;
        }
        let (first, first_parts) = commands.first()?;
        let key_name =
            first_parts.get(key_position(*first)).filter(|name| !is_principal_index(name))?.clone();
        let access =
            RedisKeyAccessMode { may_write: false, needs_cross_region_lookup: false, needs_locks: false };
        let mut block = Self {
            command,
            key_name,
            commands: Vec::with_capacity(commands.len()),
            access,
            new_scripts: Vec::new(),
        };
        commands.iter().try_for_each(|(command, parts)| block.add(server, *command, parts.clone()))?;
        (block.access.may_write && argument_bytes(&block.commands) <= ARGUMENT_BYTES_MAX).then_some(block)
    }

    fn add(&mut self, server: &SharedServerState, command: Command, mut parts: Vec<Bytes>) -> Option<()> {
        if *parts.get(key_position(command))? != self.key_name || command.is_read_only_script() {
            return None;
        }
        if matches!(command.kind, CommandKind::Eval) {
            if command.name == "evalsha" {
                parts[0] = Bytes::from_static(b"eval");
                parts[1] = server.script_cache.get(&parts[1])?;
            } else {
                self.new_scripts.push(parts[1].clone());
            }
            self.access.may_write |= script_may_write(&parts[1]).filter(|_| parts[2] == "1")?;
            self.access.needs_locks = true;
        } else {
            let (_, key_command) = Command::find_single_key_command(&parts[0], parts.len())?;
            if requests_delete(command.name, &parts, || server.env.clock.wall_ms()) {
                return None;
            }
            self.access.may_write |= key_command.access.may_write;
            self.access.needs_locks |=
                key_command.access_for(command, &args_as_byte_slices(&parts)).needs_locks
                    || matches!(command.name, "ttl" | "pttl" | "expiretime" | "pexpiretime");
        }
        self.commands.push((command, parts));
        Some(())
    }

    /// Makes the scripts that compile available to `EVALSHA`, before the next command of the pipeline starts.
    pub(crate) fn cache_scripts(&self, server: &SharedServerState) {
        for text in self.new_scripts.iter().filter(|text| script::check_syntax(text).is_ok()) {
            server.script_cache.insert(text);
        }
    }

    pub(crate) fn is_multi(&self) -> bool {
        self.command.name == "exec"
    }

    pub(crate) fn order(&self) -> Access {
        if self.is_multi() { Access::Multi } else { Access::Script }
    }

    pub(crate) fn argument_bytes(&self) -> usize {
        argument_bytes(&self.commands)
    }

    pub(crate) fn combine_replies(&self, mut replies: Vec<Reply>) -> (Reply, BlockCounts) {
        let is_error = |(index, reply): (usize, &Reply)| u32::from(matches!(reply, Reply::Error(_))) << index;
        let failed_commands = replies.iter().enumerate().map(is_error).sum();
        let reply = if self.is_multi() { Reply::Array(replies) } else { replies.pop().unwrap_or(Reply::Nil) };
        (reply, BlockCounts { failed_commands, script_commands: 0 })
    }

    /// Like [`super::KeyCommand::run_on_key`]. Sets `counts` if the block has run to its end.
    pub(crate) fn run_on_key(
        &self,
        (clock, counts): (&Arc<dyn Clock>, &mut BlockCounts),
        (key_view, context): (&mut RedisKeyView<'_>, &KeyRequestContext<'_>),
        planner: &mut WritePlanner<'_>,
        version: ProtocolVersion,
        output: &mut Vec<u8>,
    ) -> Option<RedisKeyWrite> {
        planner.needs_transaction = true;
        let mut transaction = Transaction::for_single_key(&self.key_name, context);
        transaction.key_mut(&self.key_name).load_stored_state(key_view).ok()?;
        let deadline =
            ScriptDeadline { expires_at: clock.monotonic() + ATTEMPT_TIME_MAX, clock: clock.clone() };
        let mut attempt = Attempt { transaction, reply_bytes: 0, script_commands: 0, deadline };
        let run = |(command, parts): &QueuedCommand| match command.kind {
            CommandKind::Eval => attempt.run_script(&args_as_byte_slices(parts)),
            _ => attempt.run_command(&args_as_byte_slices(parts)),
        };
        let (reply, failures) = self.combine_replies(self.commands.iter().map(run).collect::<Option<_>>()?);
        if !attempt.transaction.accessed_only_loaded_keys() {
            return None;
        }
        *counts = BlockCounts { script_commands: attempt.script_commands, ..failures };
        reply.encode(version, output);
        planner.needs_transaction = false;
        let write = attempt.transaction.plan_single_key_write(planner)?;
        // A TTL in a script can delete the key after all.
        planner.needs_transaction = matches!(write.action, RedisKeyAction::Delete { .. });
        (!planner.needs_transaction).then_some(write)
    }
}

fn argument_bytes(commands: &[QueuedCommand]) -> usize {
    commands.iter().flat_map(|(_, parts)| parts).map(|part| part.len() + size_of::<Bytes>()).sum()
}

/// Its methods return `None` to give up. The transaction then reports any exceeded limit in the usual words.
struct Attempt<'r> {
    transaction: Transaction<'r>,
    reply_bytes: usize,
    script_commands: u32,
    deadline: ScriptDeadline,
}

impl Attempt<'_> {
    fn run_command(&mut self, args: Args<'_>) -> Option<Reply> {
        let (_, key_command) = Command::find_single_key_command(args.first()?, args.len())
            .filter(|(command, _)| find_unsupported_option(*command, args.iter().copied()).is_none())?;
        self.deadline.check_not_expired().ok()?;
        let reply = key_command
            .run(&mut self.transaction, args)
            .map_or_else(|error| error, KeyCommandReply::into_reply);
        self.count_reply(reply)
    }

    fn run_script(&mut self, args: Args<'_>) -> Option<Reply> {
        let script = ScriptInvocation { source: args[1], keys: &args[3..4], arguments: &args[4..] };
        let deadline = self.deadline.clone();
        let mut has_given_up = false;
        self.script_commands += 1;
        let reply = script::try_small_script(&script, &deadline, &mut |args| {
            self.script_commands += 1;
            let reply = if has_given_up { None } else { self.run_command(args) };
            has_given_up = reply.is_none();
            reply.unwrap_or_else(|| Reply::Error("ERR the script will run again as a transaction".to_owned()))
        });
        // Only a transaction reports a missing feature.
        self.count_reply(reply.filter(|reply| !has_given_up && find_unsupported_error(reply).is_none())?)
    }

    fn count_reply(&mut self, reply: Reply) -> Option<Reply> {
        self.reply_bytes += reply.memory_bytes();
        (self.reply_bytes <= REPLY_BYTES_MAX).then_some(reply)
    }
}

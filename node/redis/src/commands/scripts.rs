//! Runs scripts inside a transaction, and implements the `SCRIPT` command.
//!
//! A script that declares all of its keys runs once. If it uses an undeclared key or lists keys, the run is
//! discarded without any effect. The missing data is then fetched, and the script runs again.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use sojourn_service::access::Role;
use sojourn_service::internal::ScriptStore;
use sojourn_service::service::RequestPermit;

use super::arguments::{
    count_to_reply, escape_for_error_message, parse_integer, uppercase_keyword, wrong_arity_error,
};
use super::keys::{NO_SUCH_KEY_ERROR, is_rename};
use super::stateless::run_stateless_command;
use super::uncommitted_listing::apply_writes;
use super::{Args, Command, CommandKind, KeyCommand, KeyCommandReply, UnsupportedCall, args_as_byte_slices};
use crate::channels::{ChannelKind, PubSubMessage};
use crate::client::ClientContext;
use crate::error::{CommandResult, fail_with_reply, find_unsupported_error, unsupported_error};
use crate::keyspace::{Transaction, check_reply_size};
use crate::protocol::Reply;
use crate::script::{self, ScriptDeadline, ScriptInvocation, TRANSACTION_EXECUTION_TIME_MAX};

/// The maximum total size of the messages that one transaction's scripts may publish, in bytes.
const PUBLISHED_BYTES_PER_TRANSACTION_MAX: usize = 16 << 20;

/// Runs the commands and scripts of one transaction. A transaction may be rerun several times before it
/// commits. Between runs, the runner keeps the remaining time budget, and the replies to its `KEYS`,
/// `SCAN` and `DBSIZE` calls.
pub(crate) struct TransactionRunner<'a> {
    client: &'a ClientContext,
    permit: &'a RequestPermit<'a>,
    /// The replies to the `KEYS`, `SCAN` and `DBSIZE` calls for the stored keys, each with the call's arguments.
    ///
    /// A transaction cannot await these async commands. It is therefore aborted while the command executes, and
    /// then rerun with the cached reply.
    cached_key_scan_replies: Vec<(Vec<Bytes>, Reply)>,
    pending_key_scan: Option<(Command, Vec<Bytes>)>,
    /// The messages that scripts have published. They are sent only after the commit.
    messages_to_publish: Vec<(ChannelKind, PubSubMessage)>,
    bytes_to_publish: usize,
    /// The number of scripts that have run, plus the number of Redis commands that they have called. This
    /// total is charged to the client's rate limit. It is reset when the transaction is rerun.
    script_command_count: u64,
    /// The labels of the unsupported calls in the latest run, even if a script has caught their errors.
    unsupported_commands: BTreeSet<&'static str>,
    run_time_left: Duration,
}

pub(super) fn is_evalsha(args: Args<'_>) -> bool {
    args[0].eq_ignore_ascii_case(b"evalsha") || args[0].eq_ignore_ascii_case(b"evalsha_ro")
}

/// Splits the arguments of `EVAL` or `EVALSHA` into `KEYS` and `ARGV`.
pub(super) fn split_keys_and_argv(args: Args<'_>) -> CommandResult<(Args<'_>, Args<'_>)> {
    let Ok(count) = usize::try_from(parse_integer(args[2])?) else {
        return fail_with_reply("ERR Number of keys can't be negative");
    };
    args[3..]
        .split_at_checked(count)
        .map_or_else(|| fail_with_reply("ERR Number of keys can't be greater than number of args"), Ok)
}

fn may_change_state(command: Command) -> bool {
    match &command.kind {
        CommandKind::KeyCommand(key_command) => key_command.access.may_write,
        _ => matches!(command.name, "publish" | "spublish"),
    }
}

impl<'a> TransactionRunner<'a> {
    pub(super) fn new(client: &'a ClientContext, permit: &'a RequestPermit<'a>) -> Self {
        Self {
            client,
            permit,
            cached_key_scan_replies: Vec::new(),
            pending_key_scan: None,
            messages_to_publish: Vec::new(),
            bytes_to_publish: 0,
            script_command_count: 0,
            unsupported_commands: BTreeSet::new(),
            run_time_left: TRANSACTION_EXECUTION_TIME_MAX,
        }
    }

    /// Runs the transaction's commands and scripts in order, and returns their replies. If this fails, the
    /// transaction must not be committed.
    ///
    /// A transaction can be retried, so each call first discards the previous attempt's unpublished pub/sub
    /// messages and resets its command count.
    pub(super) fn run_commands(
        &mut self,
        keys: &mut Transaction<'_>,
        commands: &[(Command, Vec<&[u8]>)],
    ) -> CommandResult<Vec<Reply>> {
        self.pending_key_scan = None;
        self.messages_to_publish.clear();
        self.bytes_to_publish = 0;
        self.script_command_count = 0;
        self.unsupported_commands.clear();
        let clock = self.client.server_state.env.clock.clone();
        let deadline = ScriptDeadline { expires_at: clock.monotonic() + self.run_time_left, clock };
        let run = |(command, args): &(Command, Vec<&[u8]>)| {
            deadline.check_not_expired().or_else(|exceeded| fail_with_reply(format!("ERR {exceeded}")))?;
            keys.run_and_count_reply_bytes(|keys| match &command.kind {
                CommandKind::KeyCommand(key_command) => self.run_key_command(keys, key_command, args),
                CommandKind::Eval => self.run_eval_command(keys, *command, args, &deadline),
                _ => self.run_key_scan(keys, *command, args),
            })
        };
        let replies = commands.iter().map(run).collect();
        // All reruns share one time budget. Only the time spent running counts against it.
        self.run_time_left = deadline.time_left();
        // The error only prevents the commit. The caller fetches the listing and reruns, so the client never
        // sees this error.
        if self.has_pending_key_scan() { Err(Reply::Nil) } else { replies }
    }

    /// Runs `KEYS`, `SCAN` or `DBSIZE`. If the command fails, returns `Ok` with its error reply.
    fn run_key_scan(&mut self, keys: &Transaction<'_>, command: Command, args: Args<'_>) -> CommandResult {
        let Some((_, reply)) = self.cached_key_scan_replies.iter().find(|(parts, _)| parts == args) else {
            let parts = || args.iter().map(|part| Bytes::copy_from_slice(part)).collect();
            self.pending_key_scan.get_or_insert_with(|| (command, parts()));
            return fail_with_reply(
                "ERR the script will be rerun once the result of this command is available",
            );
        };
        Ok(apply_writes(args, reply.clone(), &keys.written_keys()).unwrap_or_else(|error| error))
    }

    fn has_pending_key_scan(&self) -> bool {
        self.pending_key_scan.is_some()
    }

    /// Runs the `KEYS`, `SCAN` or `DBSIZE` command that the transaction could not await. Caches the
    /// reply for the next run. Returns `false` if no such
    /// command is pending.
    pub(super) async fn run_pending_key_scan(&mut self) -> CommandResult<bool> {
        let Some((command, parts)) = self.pending_key_scan.take() else { return Ok(false) };
        let reply = self.client.run_database_command(command.spec().name, &args_as_byte_slices(&parts)).await;
        self.cached_key_scan_replies.push((parts, reply.unwrap_or_else(|error| error)));
        let bytes = |(parts, reply): &(Vec<Bytes>, Reply)| {
            parts.iter().map(Bytes::len).sum::<usize>() + reply.memory_bytes()
        };
        check_reply_size(self.cached_key_scan_replies.iter().map(bytes).sum()).map(|()| true)
    }

    /// Charges the client's rate limit for the scripts that the transaction ran, and for the commands that
    /// they called, and reports unsupported ones. If the transaction was retried, only its last run counts. If it was committed, also
    /// publishes the scripts' pub/sub messages, and waits for the neighbors as `PUBLISH` does.
    pub(super) async fn finish_transaction(self, is_committed: bool) {
        // The permit has already counted one command.
        self.permit.caller().charge_rate_limit(self.script_command_count.saturating_sub(1));
        self.unsupported_commands.iter().for_each(|command| self.client.report_unsupported(command));
        let mut last_confirmation = None;
        for (kind, message) in self.messages_to_publish.into_iter().filter(|_| is_committed) {
            (_, last_confirmation) =
                self.client.server_state.pubsub_broker.publish_and_confirm(kind, message);
        }
        // Neighbors receive messages in order, so this confirms the earlier ones too.
        if let Some(confirmation) = last_confirmation {
            confirmation.await;
        }
    }

    /// Runs one command that reads or writes keys. If the command fails, returns `Ok` with its error reply.
    /// `Err` means that the whole transaction exceeded a size limit.
    fn run_key_command(
        &self,
        keys: &mut Transaction<'_>,
        key_command: &KeyCommand,
        args: Args<'_>,
    ) -> CommandResult {
        if let Err(denied) = self.permit.require_role(key_command.required_role()) {
            return Ok(denied.into());
        }
        let string_len = |keys: &mut Transaction<'_>| {
            keys.key_mut(args[1]).as_string().ok().flatten().map_or(0, <[u8]>::len)
        };
        let argument_bytes = args.iter().map(|part| part.len() + size_of::<Bytes>()).sum();
        keys.add_argument_bytes_and_check_limit(argument_bytes)?;
        // Logout rules apply at the commit, when a stale write would already be under a name that was never logged out.
        if is_rename(args) && self.client.new_write_planner().would_discard_content(keys.key_mut(args[1])) {
            return Ok(Reply::Error(NO_SUCH_KEY_ERROR.to_owned()));
        }
        let len_before = string_len(keys);
        let reply = key_command.run(keys, args).map_or_else(|error| error, KeyCommandReply::into_reply);
        // Short arguments can create a large string, for example with `SETRANGE`, so growth beyond the
        // argument size is charged too.
        let growth = string_len(keys).saturating_sub(len_before);
        keys.add_argument_bytes_and_check_limit(growth.saturating_sub(argument_bytes))?;
        Ok(reply)
    }

    /// Runs `EVAL` or `EVALSHA`. If the script raises an error, returns `Ok` with an error reply. `Err` means
    /// that the script exceeded a resource limit or needs a missing feature, so the transaction must not be committed.
    fn run_eval_command(
        &mut self,
        keys: &mut Transaction<'_>,
        command: Command,
        args: Args<'_>,
        deadline: &ScriptDeadline,
    ) -> CommandResult {
        let scripts = &self.client.server_state.script_cache;
        let is_hash = is_evalsha(args);
        let unknown = || Reply::Error("NOSCRIPT No matching script. Please use EVAL.".to_owned());
        if is_hash && args[1].len() != 40 {
            return Ok(unknown());
        }
        let (names, arguments) = match split_keys_and_argv(args) {
            Ok(parts) => parts,
            Err(invalid) => return Ok(invalid),
        };
        let text = if is_hash { scripts.get(args[1]) } else { Some(Bytes::copy_from_slice(args[1])) };
        let Some(text) = text else { return Ok(unknown()) };
        // A script with a shebang may write unless it has the flag `no-writes`, which the syntax check rejects.
        if command.is_read_only_script() && text.starts_with(b"#!") && script::check_syntax(&text).is_ok() {
            scripts.insert(&text);
            return Ok(Reply::Error(
                "ERR Can not execute a script with write flag using *_ro command.".to_owned(),
            ));
        }
        let script = ScriptInvocation { source: &text, keys: names, arguments };
        self.script_command_count += 1;
        let mut call =
            |args: &[&[u8]]| self.run_command_from_script(keys, command, args).unwrap_or_else(|error| error);
        let reply = script::run_script(&script, deadline, &mut call)?;
        // Check the input limit again, because the script may have caught the error of a command that
        // exceeded it.
        keys.add_argument_bytes_and_check_limit(0)?;
        // A script that raised an error is still cached, provided that it compiles.
        if !is_hash && (!matches!(reply, Reply::Error(_)) || script::check_syntax(&text).is_ok()) {
            scripts.insert(&text);
        }
        // On Redis, the script would have finished, so its first half must not remain. Laravel's queue, for example,
        // removes due jobs from a sorted set before it pushes them to a list.
        let Some(error) = find_unsupported_error(&reply) else { return Ok(reply) };
        if self.unsupported_commands.is_empty() && !self.has_rejected_key_scan() {
            self.unsupported_commands.insert(command.name);
        }
        Err(error)
    }

    fn has_rejected_key_scan(&self) -> bool {
        self.cached_key_scan_replies.iter().any(|(_, reply)| find_unsupported_error(reply).is_some())
    }

    /// Runs a command that a script has issued with `redis.call` or `redis.pcall`. `eval` started the script.
    fn run_command_from_script(
        &mut self,
        keys: &mut Transaction<'_>,
        eval: Command,
        args: Args<'_>,
    ) -> CommandResult {
        self.script_command_count += 1;
        let parsed = Command::parse(args);
        if let Some(call) = UnsupportedCall::find(&parsed, args) {
            self.unsupported_commands.insert(call.label);
            return Err(call.error);
        }
        let command = match parsed {
            Ok(command) => command,
            Err(_) if args.first().is_some_and(|name| Command::find_by_name(name).is_some()) => {
                return fail_with_reply("ERR Wrong number of args calling Redis command from script");
            }
            Err(_) => return fail_with_reply("ERR Unknown Redis command called from script"),
        };
        let owned_args = || args.iter().map(|part| Bytes::copy_from_slice(part)).collect::<Vec<_>>();
        match (&command.kind, command.name) {
            _ if eval.is_read_only_script() && may_change_state(command) => {
                fail_with_reply("ERR Write commands are not allowed from read-only scripts.")
            }
            (CommandKind::KeyCommand(key_command), _) => self.run_key_command(keys, key_command, args),
            (_, "select" | "flushdb" | "flushall" | "info" | "command") => {
                self.unsupported_commands.insert(eval.name);
                Err(unsupported_error(format_args!("a script cannot call {}", command.name_for_audit_log())))
            }
            (_, name @ ("publish" | "spublish")) => {
                let kind = if name == "spublish" { ChannelKind::Shard } else { ChannelKind::Plain };
                let message = self
                    .client
                    .build_pubsub_message(Bytes::copy_from_slice(args[1]), Bytes::copy_from_slice(args[2]))?;
                self.permit.caller().require_role("PUBLISH", Role::App, &message.namespace)?;
                if self.bytes_to_publish + message.size_bytes() > PUBLISHED_BYTES_PER_TRANSACTION_MAX {
                    return fail_with_reply(format!(
                        "ERR a script may publish at most {PUBLISHED_BYTES_PER_TRANSACTION_MAX} bytes"
                    ));
                }
                self.bytes_to_publish += message.size_bytes();
                let receivers = self.client.server_state.pubsub_broker.count_receivers(kind, &message);
                self.messages_to_publish.push((kind, message));
                Ok(count_to_reply(receivers))
            }
            (_, "pubsub") => self.client.inspect_subscriptions(command, &owned_args()[1..]),
            (_, "keys" | "scan" | "dbsize") => self.run_key_scan(keys, command, args),
            (_, name) => run_stateless_command(name, &owned_args()[1..], keys.now_ms())
                .unwrap_or_else(|| fail_with_reply("ERR This Redis command is not allowed from script")),
        }
    }
}

impl ClientContext {
    /// Runs `SCRIPT LOAD`, `SCRIPT EXISTS` or `SCRIPT FLUSH`.
    pub(super) async fn run_script_cache_command(&self, args: Args<'_>) -> CommandResult {
        let scripts = &self.server_state.script_cache;
        let action = uppercase_keyword(args[1]);
        self.acquire_permit("SCRIPT", if action == "FLUSH" { Role::App } else { Role::Read })?;
        match (action.as_ref(), &args[2..]) {
            ("LOAD", [text]) => {
                // Compiling can be slow and cannot be interrupted, so it needs a slot like running a script
                // does.
                let _slot = self.server_state.script_limiter.acquire_permit(self.user_name()).await?;
                let mut checked = Ok(());
                self.server_state.env.spawn.run_cpu_bound(&mut || checked = script::check_syntax(text));
                checked.inspect_err(|error| {
                    if find_unsupported_error(error).is_some() {
                        self.report_unsupported("script");
                    }
                })?;
                Ok(Reply::bulk(scripts.insert(&Bytes::copy_from_slice(text))))
            }
            ("EXISTS", hashes @ [_, ..]) => {
                self.server_state.key_service.fetch_missing_scripts(hashes).await;
                Ok(Reply::Array(
                    hashes.iter().map(|hash| Reply::Integer(scripts.get(hash).is_some().into())).collect(),
                ))
            }
            ("FLUSH", options) if !super::database::are_valid_flush_options(options) => {
                fail_with_reply("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
            }
            ("FLUSH", _) => {
                self.server_state.key_service.flush_scripts().await;
                Ok(Reply::OK)
            }
            ("LOAD" | "EXISTS", _) => wrong_arity_error(&format!("script|{}", action.to_lowercase())),
            _ => fail_with_reply(format!(
                "ERR unknown subcommand '{}'. Try SCRIPT HELP.",
                escape_for_error_message(args[1])
            )),
        }
    }
}

//! The command table: the name, arity, key positions, access mode and priority of every supported command.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::iter::StepBy;
use std::ops::{Deref, Range};
use std::sync::LazyLock;

use sojourn_model::command::RedisKeyWrite;
use sojourn_service::access::Role;
use sojourn_service::internal::Method;
use sojourn_service::service::keys::{KeyRequestContext, RedisKeyAccessMode, RedisKeyView};

use self::KeyPositions::{AllArguments, FirstArgument, KeyValuePairs};
use super::arguments::{escape_for_error_message, wrong_arity_error};
use super::{
    Access, Args, KeyCommandResult, hashes, keys, member_scans, migration, ranges, sets, sorted_sets, strings,
};
use crate::error::{CommandResult, fail_with_reply};
use crate::keyspace::{MemberScope, Transaction, WritePlanner, is_expiration_set};
use crate::protocol::ProtocolVersion;

const READ_ACCESS: RedisKeyAccessMode =
    RedisKeyAccessMode { may_write: false, needs_cross_region_lookup: true, needs_locks: false };
const WRITE_ACCESS: RedisKeyAccessMode =
    RedisKeyAccessMode { may_write: true, needs_cross_region_lookup: false, needs_locks: false };
const READ_WRITE_ACCESS: RedisKeyAccessMode =
    RedisKeyAccessMode { may_write: true, needs_cross_region_lookup: true, needs_locks: false };

const NAMED_MEMBERS: ScopeOfArguments = |args| MemberScope::Members(args[2..].to_vec());
const REMOVED_MEMBERS: ScopeOfArguments = |args| MemberScope::Removal(&args[2..]);
const ADDED_MEMBERS: ScopeOfArguments = sorted_sets::added_members;
const RANGE_MEMBERS: ScopeOfArguments = ranges::selected_members;
const ALL_MEMBERS: ScopeOfArguments = |_| MemberScope::All;

/// All supported commands. The table is searched linearly, so the commands that session libraries send most
/// often come first.
pub(crate) static COMMANDS: &[CommandSpec] = &[
    key_command_spec("get", 2, READ_ACCESS, FirstArgument, strings::get),
    key_command_spec("set", -3, WRITE_ACCESS, FirstArgument, strings::set).ordered_as(Access::Acquire),
    key_command_spec("expire", -3, WRITE_ACCESS, FirstArgument, keys::expire).ordered_as(Access::TtlChange),
    key_command_spec("setex", 4, WRITE_ACCESS, FirstArgument, strings::setex),
    logout_command_spec("del", -2, AllArguments, keys::del),
    key_command_spec("exists", -2, READ_ACCESS, AllArguments, keys::exists),
    key_command_spec("hgetall", 2, READ_ACCESS, FirstArgument, hashes::hgetall),
    key_command_spec("psetex", 4, WRITE_ACCESS, FirstArgument, strings::psetex),
    key_command_spec("setnx", 3, WRITE_ACCESS, FirstArgument, strings::setnx).ordered_as(Access::Acquire),
    key_command_spec("getset", 3, WRITE_ACCESS, FirstArgument, strings::getset),
    key_command_spec("getdel", 2, READ_WRITE_ACCESS, FirstArgument, strings::getdel)
        .ordered_as(Access::Release),
    key_command_spec("getex", -2, READ_WRITE_ACCESS, FirstArgument, strings::getex)
        .ordered_as(Access::TtlChange),
    key_command_spec("mget", -2, READ_ACCESS, AllArguments, strings::mget),
    key_command_spec("mset", -3, WRITE_ACCESS, KeyValuePairs, strings::mset),
    key_command_spec("msetnx", -3, WRITE_ACCESS, KeyValuePairs, strings::msetnx),
    key_command_spec("strlen", 2, READ_ACCESS, FirstArgument, strings::strlen),
    key_command_spec("append", 3, WRITE_ACCESS, FirstArgument, strings::append),
    key_command_spec("getrange", 4, READ_ACCESS, FirstArgument, strings::getrange),
    key_command_spec("setrange", 4, WRITE_ACCESS, FirstArgument, strings::setrange),
    key_command_spec("incr", 2, WRITE_ACCESS, FirstArgument, strings::incr),
    key_command_spec("decr", 2, WRITE_ACCESS, FirstArgument, strings::decr),
    key_command_spec("incrby", 3, WRITE_ACCESS, FirstArgument, strings::incrby),
    key_command_spec("decrby", 3, WRITE_ACCESS, FirstArgument, strings::decrby),
    key_command_spec("hset", -4, WRITE_ACCESS, FirstArgument, hashes::hset),
    key_command_spec("hmset", -4, WRITE_ACCESS, FirstArgument, hashes::hmset),
    key_command_spec("hsetnx", 4, WRITE_ACCESS, FirstArgument, hashes::hsetnx),
    key_command_spec("hincrby", 4, WRITE_ACCESS, FirstArgument, hashes::hincrby),
    key_command_spec("hdel", -3, WRITE_ACCESS, FirstArgument, hashes::hdel),
    key_command_spec("hget", 3, READ_ACCESS, FirstArgument, hashes::hget),
    key_command_spec("hmget", -3, READ_ACCESS, FirstArgument, hashes::hmget),
    key_command_spec("hexists", 3, READ_ACCESS, FirstArgument, hashes::hexists),
    key_command_spec("hstrlen", 3, READ_ACCESS, FirstArgument, hashes::hstrlen),
    key_command_spec("hlen", 2, READ_ACCESS, FirstArgument, hashes::hlen),
    key_command_spec("hkeys", 2, READ_ACCESS, FirstArgument, hashes::hkeys),
    key_command_spec("hvals", 2, READ_ACCESS, FirstArgument, hashes::hvals),
    key_command_spec("sadd", -3, WRITE_ACCESS, FirstArgument, sets::sadd).on(NAMED_MEMBERS),
    key_command_spec("srem", -3, WRITE_ACCESS, FirstArgument, sets::srem).on(REMOVED_MEMBERS),
    key_command_spec("smembers", 2, READ_ACCESS, FirstArgument, sets::smembers).on(ALL_MEMBERS),
    key_command_spec("sismember", 3, READ_ACCESS, FirstArgument, sets::sismember).on(NAMED_MEMBERS),
    key_command_spec("smismember", -3, READ_ACCESS, FirstArgument, sets::smismember).on(NAMED_MEMBERS),
    key_command_spec("scard", 2, READ_ACCESS, FirstArgument, sets::scard).on(ALL_MEMBERS),
    logout_command_spec("unlink", -2, AllArguments, keys::del),
    key_command_spec("touch", -2, READ_ACCESS, AllArguments, keys::exists),
    key_command_spec("type", 2, READ_ACCESS, FirstArgument, keys::run_type_command),
    key_command_spec("pexpire", -3, WRITE_ACCESS, FirstArgument, keys::pexpire).ordered_as(Access::TtlChange),
    key_command_spec("expireat", -3, WRITE_ACCESS, FirstArgument, keys::expireat),
    key_command_spec("pexpireat", -3, WRITE_ACCESS, FirstArgument, keys::pexpireat),
    key_command_spec("persist", 2, WRITE_ACCESS, FirstArgument, keys::persist),
    key_command_spec("ttl", 2, READ_ACCESS, FirstArgument, keys::ttl),
    key_command_spec("pttl", 2, READ_ACCESS, FirstArgument, keys::pttl),
    key_command_spec("expiretime", 2, READ_ACCESS, FirstArgument, keys::expiretime),
    key_command_spec("pexpiretime", 2, READ_ACCESS, FirstArgument, keys::pexpiretime),
    key_command_spec("rename", 3, WRITE_ACCESS, AllArguments, keys::rename).on(ALL_MEMBERS),
    key_command_spec("renamenx", 3, WRITE_ACCESS, AllArguments, keys::renamenx).on(ALL_MEMBERS),
    CommandSpec { name: "eval", arity: -3, kind: CommandKind::Eval },
    CommandSpec { name: "evalsha", arity: -3, kind: CommandKind::Eval },
    CommandSpec { name: "eval_ro", arity: -3, kind: CommandKind::Eval },
    CommandSpec { name: "evalsha_ro", arity: -3, kind: CommandKind::Eval },
    CommandSpec { name: "script", arity: -2, kind: CommandKind::DatabaseWide },
    CommandSpec { name: "multi", arity: 1, kind: CommandKind::TransactionControl },
    CommandSpec { name: "exec", arity: 1, kind: CommandKind::TransactionControl },
    CommandSpec { name: "discard", arity: 1, kind: CommandKind::TransactionControl },
    CommandSpec { name: "watch", arity: -2, kind: CommandKind::TransactionControl },
    CommandSpec { name: "unwatch", arity: 1, kind: CommandKind::ConnectionOrServer },
    key_command_spec("zadd", -4, WRITE_ACCESS, FirstArgument, sorted_sets::zadd).on(ADDED_MEMBERS),
    key_command_spec("zincrby", 4, WRITE_ACCESS, FirstArgument, sorted_sets::zadd).on(ADDED_MEMBERS),
    key_command_spec("zrem", -3, WRITE_ACCESS, FirstArgument, sorted_sets::zrem).on(REMOVED_MEMBERS),
    key_command_spec("zscore", 3, READ_ACCESS, FirstArgument, sorted_sets::zscore).on(NAMED_MEMBERS),
    key_command_spec("zmscore", -3, READ_ACCESS, FirstArgument, sorted_sets::zmscore).on(NAMED_MEMBERS),
    key_command_spec("zcard", 2, READ_ACCESS, FirstArgument, ranges::zcard).on(ALL_MEMBERS),
    key_command_spec("zcount", 4, READ_ACCESS, FirstArgument, ranges::zcount).on(RANGE_MEMBERS),
    key_command_spec("zrank", 3, READ_ACCESS, FirstArgument, ranges::zrank).on(ALL_MEMBERS),
    key_command_spec("zrevrank", 3, READ_ACCESS, FirstArgument, ranges::zrank).on(ALL_MEMBERS),
    key_command_spec("zrange", -4, READ_ACCESS, FirstArgument, ranges::zrange).on(RANGE_MEMBERS),
    key_command_spec("zrevrange", -4, READ_ACCESS, FirstArgument, ranges::zrange).on(RANGE_MEMBERS),
    key_command_spec("zrangebyscore", -4, READ_ACCESS, FirstArgument, ranges::zrange).on(RANGE_MEMBERS),
    key_command_spec("zrevrangebyscore", -4, READ_ACCESS, FirstArgument, ranges::zrange).on(RANGE_MEMBERS),
    key_command_spec("zremrangebyrank", 4, WRITE_ACCESS, FirstArgument, ranges::zremrange).on(ALL_MEMBERS),
    key_command_spec("zremrangebyscore", 4, WRITE_ACCESS, FirstArgument, ranges::zremrange).on(ALL_MEMBERS),
    key_command_spec("hscan", -3, READ_ACCESS, FirstArgument, member_scans::hscan),
    key_command_spec("sscan", -3, READ_ACCESS, FirstArgument, member_scans::sscan).on(ALL_MEMBERS),
    key_command_spec("zscan", -3, READ_ACCESS, FirstArgument, member_scans::zscan).on(ALL_MEMBERS),
    CommandSpec { name: "keys", arity: 2, kind: CommandKind::DatabaseWide },
    CommandSpec { name: "scan", arity: -2, kind: CommandKind::DatabaseWide },
    CommandSpec { name: "dbsize", arity: 1, kind: CommandKind::DatabaseWide },
    CommandSpec { name: "flushdb", arity: -1, kind: CommandKind::DatabaseWide },
    CommandSpec { name: "flushall", arity: -1, kind: CommandKind::DatabaseWide },
    CommandSpec { name: "info", arity: -1, kind: CommandKind::DatabaseWide },
    CommandSpec { name: "publish", arity: 3, kind: CommandKind::PubSub },
    CommandSpec { name: "pubsub", arity: -2, kind: CommandKind::PubSub },
    CommandSpec { name: "subscribe", arity: -2, kind: CommandKind::Subscription },
    CommandSpec { name: "psubscribe", arity: -2, kind: CommandKind::Subscription },
    CommandSpec { name: "unsubscribe", arity: -1, kind: CommandKind::Subscription },
    CommandSpec { name: "punsubscribe", arity: -1, kind: CommandKind::Subscription },
    CommandSpec { name: "spublish", arity: 3, kind: CommandKind::PubSub },
    CommandSpec { name: "ssubscribe", arity: -2, kind: CommandKind::Subscription },
    CommandSpec { name: "sunsubscribe", arity: -1, kind: CommandKind::Subscription },
    CommandSpec { name: "ping", arity: -1, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "echo", arity: 2, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "time", arity: 1, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "role", arity: 1, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "sentinel", arity: -2, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "select", arity: 2, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "auth", arity: -2, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "hello", arity: -1, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "quit", arity: -1, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "reset", arity: 1, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "client", arity: -2, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "command", arity: -1, kind: CommandKind::ConnectionOrServer },
    CommandSpec { name: "config", arity: -2, kind: CommandKind::ConnectionOrServer },
    key_command_spec("sojourn.inspect", 2, READ_ACCESS, FirstArgument, migration::inspect).on(ALL_MEMBERS),
    key_command_spec("sojourn.cas", -4, WRITE_ACCESS, FirstArgument, migration::compare_and_set)
        .on(ALL_MEMBERS),
    CommandSpec { name: "sojourn.listed", arity: 2, kind: CommandKind::DatabaseWide },
];

pub(crate) struct CommandSpec {
    /// The command name in lowercase.
    pub(crate) name: &'static str,
    /// The number of arguments, including the command name. As in Redis's `COMMAND` reply, `-n` means at
    /// least `n`.
    pub(crate) arity: i32,
    pub(crate) kind: CommandKind,
}

impl CommandSpec {
    /// Declares which members of a sharded collection the command needs. Its handler may not see any others.
    const fn on(mut self, scope: ScopeOfArguments) -> Self {
        if let CommandKind::KeyCommand(command) = &mut self.kind {
            command.scope = Some(scope);
        }
        self
    }

    const fn ordered_as(mut self, order: Access) -> Self {
        if let CommandKind::KeyCommand(command) = &mut self.kind {
            command.order = order;
        }
        self
    }
}

pub(crate) enum CommandKind {
    /// A command that reads or writes keys inside a transaction.
    KeyCommand(KeyCommand),
    /// `EVAL`, `EVALSHA` or their read-only variant, which runs a script inside a transaction.
    Eval,
    /// A command that operates on a whole database or on the script cache, such as `SCAN`, `INFO` or
    /// `SCRIPT`. It starts only after all earlier commands of the connection have finished.
    DatabaseWide,
    /// `MULTI`, `EXEC`, `DISCARD` or `WATCH`.
    TransactionControl,
    /// `PUBLISH`, `SPUBLISH` or `PUBSUB`.
    PubSub,
    /// A command that subscribes to or unsubscribes from channels or patterns.
    Subscription,
    /// A connection or server command, such as `AUTH` or `PING`. It runs immediately, even if earlier
    /// commands of the connection are still in flight.
    ConnectionOrServer,
}

pub(crate) struct KeyCommand {
    pub(crate) access: RedisKeyAccessMode,
    pub(crate) key_positions: KeyPositions,
    /// Whether the command is still admitted when other requests have exhausted a limit.
    is_logout: bool,
    /// The strictest order that the command can need in a pipeline.
    order: Access,
    scope: Option<ScopeOfArguments>,
    handler: KeyCommandHandler,
}

type ScopeOfArguments = for<'a> fn(Args<'a>) -> MemberScope<'a>;
type KeyCommandHandler = for<'t> fn(&'t mut Transaction<'_>, Args<'_>) -> KeyCommandResult<'t>;

/// The positions of the key names among a command's arguments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyPositions {
    FirstArgument,
    AllArguments,
    /// The arguments alternate between keys and values, as in `MSET key value key value`.
    KeyValuePairs,
}

const fn key_command_spec(
    name: &'static str,
    arity: i32,
    access: RedisKeyAccessMode,
    key_positions: KeyPositions,
    handler: KeyCommandHandler,
) -> CommandSpec {
    let order = if access.may_write { Access::Command } else { Access::Read };
    let command = KeyCommand { access, key_positions, is_logout: false, order, scope: None, handler };
    CommandSpec { name, arity, kind: CommandKind::KeyCommand(command) }
}

const fn logout_command_spec(
    name: &'static str,
    arity: i32,
    key_positions: KeyPositions,
    handler: KeyCommandHandler,
) -> CommandSpec {
    let command = KeyCommand {
        access: WRITE_ACCESS,
        key_positions,
        is_logout: true,
        order: Access::Release,
        scope: None,
        handler,
    };
    CommandSpec { name, arity, kind: CommandKind::KeyCommand(command) }
}

/// A handle to a supported command, which refers to its entry in the command table.
#[derive(Clone, Copy)]
pub(crate) struct Command {
    /// The command's index in [`COMMANDS`].
    pub(crate) table_index: usize,
}

impl Command {
    #[inline]
    pub(crate) fn find_by_name(name: &[u8]) -> Option<Self> {
        COMMANDS
            .iter()
            .position(|spec| name.eq_ignore_ascii_case(spec.name.as_bytes()))
            .map(|table_index| Self { table_index })
    }

    #[inline]
    pub(crate) fn parse(args: Args<'_>) -> CommandResult<Self> {
        let name = args.first().copied().unwrap_or_default();
        let Some(command) = Self::find_by_name(name) else {
            // Redis quotes the arguments here. They are omitted because they may contain session IDs.
            return fail_with_reply(format!(
                "ERR unknown command '{}', with args beginning with: ",
                escape_for_error_message(name)
            ));
        };
        if command.accepts_argument_count(args.len()) { Ok(command) } else { wrong_arity_error(command.name) }
    }

    /// Looks up a command that uses exactly one key. `part_count` is the number of arguments, including the
    /// command name. Returns `None` if the command is unknown, has the wrong number of arguments, or does not
    /// use exactly one key.
    #[inline]
    pub(crate) fn find_single_key_command(
        name: &[u8],
        part_count: usize,
    ) -> Option<(Self, &'static KeyCommand)> {
        let command =
            Self::find_by_name(name).filter(|command| command.accepts_argument_count(part_count))?;
        let CommandKind::KeyCommand(key_command) = &command.spec().kind else { return None };
        (key_command.key_argument_indexes(part_count).len() == 1).then_some((command, key_command))
    }

    #[inline]
    fn accepts_argument_count(self, argument_count: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        argument_count == arity || self.arity < 0 && argument_count > arity
    }

    #[inline]
    pub(crate) fn spec(self) -> &'static CommandSpec {
        &COMMANDS[self.table_index]
    }

    pub(crate) fn is_logout(self) -> bool {
        matches!(self.kind, CommandKind::KeyCommand(KeyCommand { is_logout: true, .. }))
    }

    pub(crate) fn is_read_only_script(self) -> bool {
        matches!(self.name, "eval_ro" | "evalsha_ro")
    }

    /// Returns the command name in uppercase, as it appears in the audit log.
    #[inline]
    pub(crate) fn name_for_audit_log(self) -> &'static str {
        static UPPERCASE_NAMES: LazyLock<Vec<String>> =
            LazyLock::new(|| COMMANDS.iter().map(|spec| spec.name.to_uppercase()).collect());
        &UPPERCASE_NAMES[self.table_index]
    }
}

impl Deref for Command {
    type Target = CommandSpec;

    fn deref(&self) -> &CommandSpec {
        self.spec()
    }
}

impl KeyCommand {
    /// Returns the name, role and priority for a permit. `command` is the table entry that contains `self`.
    #[inline]
    pub(crate) fn method(&self, command: Command) -> Method {
        let name = command.name_for_audit_log();
        let role = self.required_role();
        if self.is_logout { Method::logout(name, role) } else { Method::new(name, role) }
    }

    /// Like [`Self::method`], but also recognizes a logout by its arguments.
    #[inline]
    pub(crate) fn method_for(&self, command: Command, args: Args<'_>) -> Method {
        if keys::is_spring_logout(command.name, args) {
            Method::logout(command.name_for_audit_log(), Role::App)
        } else {
            self.method(command)
        }
    }

    /// Returns the access for a single-key command. One that keeps or compares the deadline must not miss a lazy refresh.
    #[inline]
    pub(crate) fn access_for(&self, command: Command, args: Args<'_>) -> RedisKeyAccessMode {
        let reads_deadline = match command.name {
            "set" => args[3..].iter().any(|option| option.eq_ignore_ascii_case(b"keepttl")),
            "expire" | "pexpire" | "expireat" | "pexpireat" => args.len() > 3,
            name => matches!(name, "append" | "setrange" | "incr" | "decr" | "incrby" | "decrby"),
        };
        RedisKeyAccessMode { needs_locks: self.access.needs_locks || reads_deadline, ..self.access }
    }

    /// Returns how the command is ordered in a pipeline. `is_session` recognizes the keys whose deletes are logouts.
    #[inline]
    pub(crate) fn order_for(
        &self,
        command: Command,
        args: Args<'_>,
        is_session: impl Fn(&[u8]) -> bool,
    ) -> Access {
        let has_nx = || args[3..].iter().any(|option| option.eq_ignore_ascii_case(b"nx"));
        match self.order {
            Access::Acquire if command.name == "set" && !has_nx() => Access::Command,
            Access::Release if self.key_names(args).all(is_session) => Access::Command,
            order => order,
        }
    }

    /// Returns the access control role that a client needs in order to run the command: `app` if the command
    /// may write, and otherwise `read`.
    pub(crate) fn required_role(&self) -> Role {
        if self.access.may_write { Role::App } else { Role::Read }
    }

    #[inline]
    pub(crate) fn key_names<'a>(&self, args: Args<'a>) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        self.key_argument_indexes(args.len()).map(|index| args[index])
    }

    #[inline]
    fn key_argument_indexes(&self, argument_count: usize) -> StepBy<Range<usize>> {
        let end = if self.key_positions == FirstArgument { 2 } else { argument_count };
        (1..end).step_by(if self.key_positions == KeyValuePairs { 2 } else { 1 })
    }

    pub(crate) fn member_scope<'a>(&self, args: Args<'a>) -> MemberScope<'a> {
        self.scope.map_or(MemberScope::Existence, |scope| scope(args))
    }

    /// Returns whether the command uses members of one key that can have shards.
    pub(crate) fn may_use_shards(&self, command: Command, args: Args<'_>) -> bool {
        self.scope.is_some()
            && self.key_positions == FirstArgument
            && (command.name.starts_with('z')
                || command.name == "sojourn.inspect"
                || is_expiration_set(args[1]))
    }

    /// Runs a single-key command, appends its reply to `output`, and returns its write. The reply is invalid if
    /// this sets the planner's `needs_transaction`.
    #[inline]
    pub(crate) fn run_on_key(
        &self,
        args: Args<'_>,
        (key_view, context): (&mut RedisKeyView<'_>, &KeyRequestContext<'_>),
        planner: &mut WritePlanner<'_>,
        version: ProtocolVersion,
        output: &mut Vec<u8>,
    ) -> Option<RedisKeyWrite> {
        let mut transaction = Transaction::for_single_key(args[1], context);
        if let Err(error) = transaction.key_mut(args[1]).load_stored_state(key_view) {
            error.encode(version, output);
            return None;
        }
        match self.run(&mut transaction, args) {
            Ok(reply) => reply.encode(version, output),
            Err(error) => error.encode(version, output),
        }
        transaction.plan_single_key_write(planner)
    }

    /// Runs the command's handler in `transaction`. `args` must have been validated by [`Command::parse`].
    #[inline]
    pub(crate) fn run<'t>(
        &self,
        transaction: &'t mut Transaction<'_>,
        args: Args<'_>,
    ) -> KeyCommandResult<'t> {
        if self.access.needs_cross_region_lookup {
            self.key_names(args).for_each(|name| transaction.key_mut(name).mark_as_read());
        }
        for name in self.key_names(args) {
            transaction.load_members(name, || self.member_scope(args))?;
        }
        (self.handler)(transaction, args)
    }
}

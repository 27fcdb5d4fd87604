//! The command table: the name, arity, key positions and access mode of every supported command.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::iter::StepBy;
use std::ops::{Deref, Range};
use std::sync::LazyLock;

use sojourn_service::access::Role;
use sojourn_service::service::keys::KeyAccess;

use self::KeyPositions::{All, First, Pairs};
use super::arguments::{text, wrong_count};
use super::{Args, Outcome, hashes, keys, sets, strings};
use crate::error::{Answer, error};
use crate::keyspace::Transaction;

const READ: KeyAccess = KeyAccess { writes: false, looks_up: true, locks_first: false };
const WRITE: KeyAccess = KeyAccess { writes: true, looks_up: false, locks_first: false };
const READ_WRITE: KeyAccess = KeyAccess { writes: true, looks_up: true, locks_first: false };

/// All supported commands. Lookup is linear, so the commands that session libraries send most often come
/// first.
pub(crate) static COMMANDS: &[Spec] = &[
    on_keys("get", 2, READ, First, strings::get),
    on_keys("set", -3, WRITE, First, strings::set),
    on_keys("expire", -3, WRITE, First, keys::expire),
    on_keys("setex", 4, WRITE, First, strings::setex),
    on_keys("del", -2, WRITE, All, keys::del),
    on_keys("exists", -2, READ, All, keys::exists),
    on_keys("hgetall", 2, READ, First, hashes::hgetall),
    on_keys("psetex", 4, WRITE, First, strings::psetex),
    on_keys("setnx", 3, WRITE, First, strings::setnx),
    on_keys("getset", 3, WRITE, First, strings::getset),
    on_keys("getdel", 2, READ_WRITE, First, strings::getdel),
    on_keys("getex", -2, READ_WRITE, First, strings::getex),
    on_keys("mget", -2, READ, All, strings::mget),
    on_keys("mset", -3, WRITE, Pairs, strings::mset),
    on_keys("msetnx", -3, WRITE, Pairs, strings::msetnx),
    on_keys("strlen", 2, READ, First, strings::strlen),
    on_keys("append", 3, WRITE, First, strings::append),
    on_keys("getrange", 4, READ, First, strings::getrange),
    on_keys("setrange", 4, WRITE, First, strings::setrange),
    on_keys("incr", 2, WRITE, First, strings::incr),
    on_keys("decr", 2, WRITE, First, strings::decr),
    on_keys("incrby", 3, WRITE, First, strings::incrby),
    on_keys("decrby", 3, WRITE, First, strings::decrby),
    on_keys("hset", -4, WRITE, First, hashes::hset),
    on_keys("hmset", -4, WRITE, First, hashes::hmset),
    on_keys("hsetnx", 4, WRITE, First, hashes::hsetnx),
    on_keys("hincrby", 4, WRITE, First, hashes::hincrby),
    on_keys("hdel", -3, WRITE, First, hashes::hdel),
    on_keys("hget", 3, READ, First, hashes::hget),
    on_keys("hmget", -3, READ, First, hashes::hmget),
    on_keys("hexists", 3, READ, First, hashes::hexists),
    on_keys("hstrlen", 3, READ, First, hashes::hstrlen),
    on_keys("hlen", 2, READ, First, hashes::hlen),
    on_keys("hkeys", 2, READ, First, hashes::hkeys),
    on_keys("hvals", 2, READ, First, hashes::hvals),
    on_keys("sadd", -3, WRITE, First, sets::sadd),
    on_keys("srem", -3, WRITE, First, sets::srem),
    on_keys("smembers", 2, READ, First, sets::smembers),
    on_keys("sismember", 3, READ, First, sets::sismember),
    on_keys("smismember", -3, READ, First, sets::smismember),
    on_keys("scard", 2, READ, First, sets::scard),
    on_keys("unlink", -2, WRITE, All, keys::del),
    on_keys("touch", -2, READ, All, keys::exists),
    on_keys("type", 2, READ, First, keys::type_name),
    on_keys("pexpire", -3, WRITE, First, keys::pexpire),
    on_keys("expireat", -3, WRITE, First, keys::expireat),
    on_keys("pexpireat", -3, WRITE, First, keys::pexpireat),
    on_keys("persist", 2, WRITE, First, keys::persist),
    on_keys("ttl", 2, READ, First, keys::ttl),
    on_keys("pttl", 2, READ, First, keys::pttl),
    on_keys("expiretime", 2, READ, First, keys::expiretime),
    on_keys("pexpiretime", 2, READ, First, keys::pexpiretime),
    on_keys("rename", 3, WRITE, All, keys::rename),
    on_keys("renamenx", 3, WRITE, All, keys::renamenx),
    Spec { name: "eval", arity: -3, kind: Kind::Eval },
    Spec { name: "evalsha", arity: -3, kind: Kind::Eval },
    Spec { name: "script", arity: -2, kind: Kind::Database },
    Spec { name: "multi", arity: 1, kind: Kind::Multi },
    Spec { name: "exec", arity: 1, kind: Kind::Multi },
    Spec { name: "discard", arity: 1, kind: Kind::Multi },
    Spec { name: "watch", arity: -2, kind: Kind::Multi },
    Spec { name: "unwatch", arity: 1, kind: Kind::Connection },
    Spec { name: "keys", arity: 2, kind: Kind::Database },
    Spec { name: "scan", arity: -2, kind: Kind::Database },
    Spec { name: "dbsize", arity: 1, kind: Kind::Database },
    Spec { name: "flushdb", arity: -1, kind: Kind::Database },
    Spec { name: "flushall", arity: -1, kind: Kind::Database },
    Spec { name: "info", arity: -1, kind: Kind::Database },
    Spec { name: "publish", arity: 3, kind: Kind::Channels },
    Spec { name: "pubsub", arity: -2, kind: Kind::Channels },
    Spec { name: "subscribe", arity: -2, kind: Kind::Subscription },
    Spec { name: "psubscribe", arity: -2, kind: Kind::Subscription },
    Spec { name: "unsubscribe", arity: -1, kind: Kind::Subscription },
    Spec { name: "punsubscribe", arity: -1, kind: Kind::Subscription },
    Spec { name: "ping", arity: -1, kind: Kind::Connection },
    Spec { name: "echo", arity: 2, kind: Kind::Connection },
    Spec { name: "time", arity: 1, kind: Kind::Connection },
    Spec { name: "role", arity: 1, kind: Kind::Connection },
    Spec { name: "sentinel", arity: -2, kind: Kind::Connection },
    Spec { name: "select", arity: 2, kind: Kind::Connection },
    Spec { name: "auth", arity: -2, kind: Kind::Connection },
    Spec { name: "hello", arity: -1, kind: Kind::Connection },
    Spec { name: "quit", arity: -1, kind: Kind::Connection },
    Spec { name: "reset", arity: 1, kind: Kind::Connection },
    Spec { name: "client", arity: -2, kind: Kind::Connection },
    Spec { name: "command", arity: -1, kind: Kind::Connection },
    Spec { name: "config", arity: -2, kind: Kind::Connection },
];

pub(crate) struct Spec {
    /// The command name in lowercase.
    pub(crate) name: &'static str,
    /// The number of arguments, including the command name. As in Redis's `COMMAND` reply, `-n` means at
    /// least `n`.
    pub(crate) arity: i32,
    pub(crate) kind: Kind,
}

pub(crate) enum Kind {
    /// A command that reads or writes keys inside a transaction.
    Keys(KeyCommand),
    /// `EVAL` or `EVALSHA`, which runs a script inside a transaction.
    Eval,
    /// A command that operates on a whole database or on the script cache. It waits for all earlier commands
    /// of the connection.
    Database,
    /// `MULTI`, `EXEC`, `DISCARD` or `WATCH`.
    Multi,
    /// `PUBLISH` or `PUBSUB`.
    Channels,
    /// A command that subscribes to or unsubscribes from channels or patterns.
    Subscription,
    /// A connection or server command. It does not wait for earlier commands.
    Connection,
}

pub(crate) struct KeyCommand {
    pub(crate) access: KeyAccess,
    pub(crate) positions: KeyPositions,
    handler: Handler,
}

type Handler = for<'t> fn(&'t mut Transaction<'_>, Args<'_>) -> Outcome<'t>;

/// The positions of the key names among a command's arguments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyPositions {
    First,
    All,
    /// Every second argument is a key, as in `MSET key value key value`.
    Pairs,
}

const fn on_keys(
    name: &'static str,
    arity: i32,
    access: KeyAccess,
    positions: KeyPositions,
    handler: Handler,
) -> Spec {
    Spec { name, arity, kind: Kind::Keys(KeyCommand { access, positions, handler }) }
}

/// A known command with a valid number of arguments.
#[derive(Clone, Copy)]
pub(crate) struct Command {
    /// The command's index in [`COMMANDS`].
    pub(crate) index: usize,
}

impl Command {
    #[inline]
    pub(crate) fn find(name: &[u8]) -> Option<Self> {
        COMMANDS
            .iter()
            .position(|spec| name.eq_ignore_ascii_case(spec.name.as_bytes()))
            .map(|index| Self { index })
    }

    #[inline]
    pub(crate) fn parse(args: Args<'_>) -> Answer<Self> {
        let name = args.first().copied().unwrap_or_default();
        let Some(command) = Self::find(name) else {
            // Redis quotes the arguments here. They are omitted because they may contain session IDs.
            return error(format!("ERR unknown command '{}', with args beginning with: ", text(name)));
        };
        if command.takes(args.len()) { Ok(command) } else { wrong_count(command.name) }
    }

    /// Looks up a command that uses exactly one key. `part_count` includes the command name. Returns `None`
    /// if the command is unknown, has the wrong number of arguments, or does not use exactly one key.
    #[inline]
    pub(crate) fn with_one_key(name: &[u8], parts: usize) -> Option<(Self, &'static KeyCommand)> {
        let command = Self::find(name).filter(|command| command.takes(parts))?;
        let Kind::Keys(on_keys) = &command.spec().kind else { return None };
        (on_keys.key_indexes(parts).len() == 1).then_some((command, on_keys))
    }

    #[inline]
    fn takes(self, parts: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        parts == arity || self.arity < 0 && parts > arity
    }

    #[inline]
    pub(crate) fn spec(self) -> &'static Spec {
        &COMMANDS[self.index]
    }

    /// Returns the command name in uppercase, as it appears in the audit log.
    #[inline]
    pub(crate) fn audit_name(self) -> &'static str {
        static NAMES: LazyLock<Vec<String>> =
            LazyLock::new(|| COMMANDS.iter().map(|spec| spec.name.to_uppercase()).collect());
        &NAMES[self.index]
    }
}

impl Deref for Command {
    type Target = Spec;

    fn deref(&self) -> &Spec {
        self.spec()
    }
}

impl KeyCommand {
    /// Returns the role that the command requires in the selected database's namespace.
    pub(crate) fn role(&self) -> Role {
        if self.access.writes { Role::App } else { Role::Read }
    }

    #[inline]
    pub(crate) fn keys<'a>(&self, args: Args<'a>) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        self.key_indexes(args.len()).map(|index| args[index])
    }

    #[inline]
    fn key_indexes(&self, parts: usize) -> StepBy<Range<usize>> {
        let end = if self.positions == First { 2 } else { parts };
        (1..end).step_by(if self.positions == Pairs { 2 } else { 1 })
    }

    /// Runs the command's handler in `transaction`. `args` must have been validated by [`Command::parse`].
    #[inline]
    pub(crate) fn run<'t>(&self, transaction: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
        if self.access.looks_up {
            self.keys(args).for_each(|name| transaction.key(name).note_read());
        }
        (self.handler)(transaction, args)
    }
}

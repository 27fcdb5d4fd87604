//! Formats planned commands in Redis's inline command syntax.
//!
//! Many Redis commands have the same effect on a workload key, so the oracle knows only that effect. A task's *variant*
//! selects the commands that produce it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::internal::plan::redis::{ELEMENTS_PER_HASH_OR_SET, KeyKind, WorkloadCommand, WorkloadKey};
use crate::internal::record::RedisReply;

/// The database whose policy makes writes `SYNCED`.
pub(super) const SYNCED_DATABASE: usize = 15;
/// The TTL of web sessions, in seconds. It exceeds the largest clock offset, so that no session expires.
const SESSION_TTL_S: u64 = 7 * 24 * 3_600;
/// More members than the root of a sorted set takes.
const FILLER_MEMBER_COUNT: usize = 136;
const RELEASE_LOCK_SCRIPT: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) else return 0 end";
const GETSET_TWO_KEYS_SCRIPT: &str =
    "return {redis.call('GETSET', KEYS[1], ARGV[1]), redis.call('GETSET', KEYS[2], ARGV[1])}";
const RATE_LIMIT_SCRIPT: &str =
    "local n = redis.call('INCR', KEYS[1]) redis.call('EXPIRE', KEYS[1], ARGV[1]) return n";
const RATE_LIMIT_SCRIPT_SHA1: &str = "23a788c54abe3836732b8730fff1cbdf3668783c";
const IMPORT_SCRIPT: &str = "local version = redis.call('SOJOURN.INSPECT', KEYS[1])[2] \
    return redis.call('SOJOURN.CAS', KEYS[1], version, 'PERSIST', 'STRING', ARGV[1])";

/// The lines that a client sends for one planned command.
pub(super) struct CommandLines {
    pub(super) lines: Vec<String>,
    /// The line whose reply is the result.
    result_index: usize,
    /// Converts that reply to the one that the oracle expects of the planned command.
    convert: fn(RedisReply) -> RedisReply,
}

impl CommandLines {
    fn new(lines: Vec<String>) -> Self {
        Self { result_index: lines.len() - 1, lines, convert: |reply| reply }
    }

    fn one(line: String) -> Self {
        Self::new(vec![line])
    }

    fn transaction(lines: [String; 2]) -> Self {
        Self::new(["MULTI".to_owned()].into_iter().chain(lines).chain(["EXEC".to_owned()]).collect())
    }

    fn converted_by(self, convert: fn(RedisReply) -> RedisReply) -> Self {
        Self { convert, ..self }
    }

    /// Marks the reply as revealing nothing about the previous value.
    fn blind(self) -> Self {
        self.converted_by(|_| ok_reply())
    }

    fn in_database(mut self, database: usize) -> Self {
        self.lines.insert(0, format!("SELECT {database}"));
        self.lines.push("SELECT 0".to_owned());
        Self { result_index: self.result_index + 1, ..self }
    }

    /// Returns the result, given the reply to each line. The first error is the result of all of them.
    pub(super) fn result(&self, mut replies: Vec<RedisReply>) -> RedisReply {
        match replies.iter().find(|reply| matches!(reply, RedisReply::ErrorOrNoReply(_))) {
            Some(RedisReply::ErrorOrNoReply(error)) if error == "ERR no such key" => RedisReply::Nil,
            Some(error) => error.clone(),
            None => (self.convert)(replies.swap_remove(self.result_index)),
        }
    }
}

fn ok_reply() -> RedisReply {
    RedisReply::Text("OK".to_owned())
}

fn ok_or_nil(reply: RedisReply) -> RedisReply {
    if reply == RedisReply::Integer(1) { ok_reply() } else { RedisReply::Nil }
}

fn without_sign(reply: RedisReply) -> RedisReply {
    match reply {
        RedisReply::Integer(count) => RedisReply::Integer(-count),
        RedisReply::Text(count) => RedisReply::Text(count.trim_start_matches('-').to_owned()),
        other => other,
    }
}

/// Derives a key in the format of express-session: `sess:` followed by 32 URL-safe characters.
pub(in crate::full_level::clients) fn express_session_key(label: &str) -> String {
    let mut bytes = xxh3_128(label.as_bytes()).to_le_bytes().to_vec();
    bytes.extend(xxh3_64(label.as_bytes()).to_le_bytes());
    format!("sess:{}", URL_SAFE_NO_PAD.encode(bytes))
}

fn key_name(key: WorkloadKey) -> String {
    let home = key.sole_writer_region.map_or_else(|| "all".to_owned(), |region| region.to_string());
    // A key's name determines its partition, so changing one of these prefixes changes the run of every seed.
    let prefix = match key.kind {
        KeyKind::Text => "Text",
        KeyKind::Hash => "Hash",
        KeyKind::Set => "Set",
        KeyKind::Counter => "Counter",
        KeyKind::Lock => "Lock",
        KeyKind::AtomicKeyPair => "Pair",
        KeyKind::ExpressSession => "ExpressSession",
        KeyKind::PhpSession => "PhpSession",
        KeyKind::SortedSet => "SortedSet",
        KeyKind::RenamedKey => "Renamed",
        KeyKind::SyncedText => "Synced",
        KeyKind::FlushedText => "Flushed",
    };
    let label = format!("{prefix}:{home}:{}", key.number_within_kind);
    match key.kind {
        KeyKind::ExpressSession => express_session_key(&label),
        KeyKind::PhpSession => format!("PHPREDIS_SESSION:{:032x}", xxh3_128(label.as_bytes())),
        _ => label,
    }
}

/// Formats `command`. `id` is the request's unique ID, which writes also use as their value.
pub(super) fn format_command(
    id: usize,
    key: WorkloadKey,
    command: WorkloadCommand,
    variant: u64,
) -> CommandLines {
    let name = key_name(key);
    match key.kind {
        KeyKind::Counter => format_counter_command(&name, key, command, variant),
        KeyKind::AtomicKeyPair | KeyKind::RenamedKey => format_pair_command(id, &name, command, variant),
        KeyKind::Hash | KeyKind::Set | KeyKind::SortedSet => {
            format_collection_command(id, &name, key.kind, command, variant)
        }
        KeyKind::ExpressSession | KeyKind::PhpSession => format_session_command(id, &name, command, variant),
        KeyKind::Text | KeyKind::Lock => format_string_command(id, &name, key, command, variant),
        KeyKind::SyncedText => format_string_command(id, &name, key, command, 0).in_database(SYNCED_DATABASE),
        KeyKind::FlushedText => format_string_command(id, &name, key, command, 0)
            .in_database(1 + key.sole_writer_region.unwrap_or_default()),
    }
}

fn format_string_command(
    id: usize,
    name: &str,
    key: WorkloadKey,
    command: WorkloadCommand,
    variant: u64,
) -> CommandLines {
    use WorkloadCommand::{Delete, FlushAll, FlushDatabase, GetDel, GetSet, ReleaseLock, Set, SetIfAbsent};
    let one = CommandLines::one;
    match (command, variant % 6) {
        (Set(None), 1) => one(format!("MSET {name} {id}")),
        (Set(None), 2) => {
            CommandLines::transaction([format!("SET {name} {id} PX 900"), format!("PERSIST {name}")]).blind()
        }
        (Set(None), 3) => one(format!("EVAL \"{IMPORT_SCRIPT}\" 1 {name} {id}")).converted_by(ok_or_nil),
        // These keys have no TTL to keep, and no longer value.
        (Set(None), 4) if key.sole_writer_region.is_none() => {
            one(format!("SETRANGE {name} 0 {id:08}")).blind()
        }
        (Set(None), _) => one(format!("SET {name} {id}")),
        (Set(Some(ms)), 1 | 2) => one(format!("PSETEX {name} {ms} {id}")),
        (Set(Some(ms)), 3 | 4) => {
            CommandLines::transaction([format!("SET {name} {id}"), format!("PEXPIRE {name} {ms}")]).blind()
        }
        (Set(Some(ms)), _) => one(format!("SET {name} {id} PX {ms}")),
        (SetIfAbsent(None), 1 | 2) => one(format!("SETNX {name} {id}")).converted_by(ok_or_nil),
        (SetIfAbsent(None), 3 | 4) => one(format!("MSETNX {name} {id}")).converted_by(ok_or_nil),
        (SetIfAbsent(None), _) => one(format!("SET {name} {id} NX")),
        (SetIfAbsent(Some(ms)), _) => one(format!("SET {name} {id} NX PX {ms}")),
        (GetSet, _) => one(format!("GETSET {name} {id}")),
        (GetDel, _) => one(format!("GETDEL {name}")),
        (Delete, 1 | 2) => one(format!("UNLINK {name}")),
        (Delete, _) => one(format!("DEL {name}")),
        (ReleaseLock(holder), _) => one(format!("EVAL \"{RELEASE_LOCK_SCRIPT}\" 1 {name} {holder}")),
        (FlushDatabase, _) => one("FLUSHDB".to_owned()),
        (FlushAll, _) => one("FLUSHALL".to_owned()),
        _ => one(format!("GET {name}")),
    }
}

fn format_session_command(id: usize, name: &str, command: WorkloadCommand, variant: u64) -> CommandLines {
    CommandLines::one(match (command, variant % 6) {
        (WorkloadCommand::Set(_), _) => format!("SETEX {name} {SESSION_TTL_S} {id}"),
        (WorkloadCommand::RefreshTtl, ..=3) => format!("EXPIRE {name} {SESSION_TTL_S}"),
        (WorkloadCommand::RefreshTtl, _) => format!("PEXPIRE {name} {SESSION_TTL_S}000"),
        (WorkloadCommand::Delete, 1) => format!("EXPIREAT {name} 1"),
        (WorkloadCommand::Delete, 2) => format!("PEXPIREAT {name} 1"),
        (WorkloadCommand::Delete, _) => format!("DEL {name}"),
        (_, 1 | 2) => format!("GETEX {name} EX {SESSION_TTL_S}"),
        _ => format!("GET {name}"),
    })
}

fn format_collection_command(
    id: usize,
    name: &str,
    kind: KeyKind,
    command: WorkloadCommand,
    variant: u64,
) -> CommandLines {
    use WorkloadCommand::{AddFillerMembers, Delete, PutFieldOrMember, RemoveFieldOrMember};
    let one = CommandLines::one;
    match (command, kind, variant % 4) {
        (Delete, ..) => one(format!("DEL {name}")),
        (PutFieldOrMember(slot), KeyKind::Hash, 1) => one(format!("HMSET {name} {slot} {id}")),
        (PutFieldOrMember(slot), KeyKind::Hash, 2) => {
            CommandLines::transaction([format!("HDEL {name} {slot}"), format!("HSETNX {name} {slot} {id}")])
                .blind()
        }
        (PutFieldOrMember(slot), KeyKind::Hash, _) => one(format!("HSET {name} {slot} {id}")),
        (RemoveFieldOrMember(slot), KeyKind::Hash, _) => one(format!("HDEL {name} {slot}")),
        (_, KeyKind::Hash, _) => one(format!("HGETALL {name}")),
        (PutFieldOrMember(slot), KeyKind::Set, _) => one(format!("SADD {name} {slot}")),
        (RemoveFieldOrMember(slot), KeyKind::Set, _) => one(format!("SREM {name} {slot}")),
        (_, KeyKind::Set, _) => one(format!("SMEMBERS {name}")),
        (PutFieldOrMember(slot), ..) => one(format!("ZADD {name} {slot} {slot}")),
        (RemoveFieldOrMember(slot), _, 1) => one(format!("ZREMRANGEBYSCORE {name} {slot} {slot}")),
        (RemoveFieldOrMember(slot), _, 2) => CommandLines::transaction([
            format!("ZADD {name} -1 {slot}"),
            format!("ZREMRANGEBYRANK {name} 0 0"),
        ])
        .blind(),
        (RemoveFieldOrMember(slot), ..) => one(format!("ZREM {name} {slot}")),
        (AddFillerMembers, ..) => {
            let members: Vec<String> =
                (0..FILLER_MEMBER_COUNT).map(|number| format!("9 filler{number}")).collect();
            one(format!("ZADD {name} {}", members.join(" "))).blind()
        }
        _ => one(format!("ZRANGEBYSCORE {name} 0 {ELEMENTS_PER_HASH_OR_SET}")),
    }
}

/// Each counter keeps one representation, which its number selects.
fn format_counter_command(
    name: &str,
    key: WorkloadKey,
    command: WorkloadCommand,
    variant: u64,
) -> CommandLines {
    let one = CommandLines::one;
    let representation = (key.number_within_kind + key.sole_writer_region.unwrap_or_default() as u64) % 6;
    match (command == WorkloadCommand::Increment, representation, variant % 5) {
        (true, 1, ..=2) => one(format!("DECR {name}")).converted_by(without_sign),
        (true, 1, _) => one(format!("DECRBY {name} 1")).converted_by(without_sign),
        (false, 1, _) => one(format!("GET {name}")).converted_by(without_sign),
        (true, 2, _) => one(format!("HINCRBY {name} count 1")),
        (false, 2, _) => one(format!("HGET {name} count")),
        (true, 4, _) => one(format!("APPEND {name} x")),
        (false, 4, _) => one(format!("STRLEN {name}")),
        (true, 5, _) => one(format!("ZINCRBY {name} 1 count")),
        (false, 5, _) => one(format!("ZSCORE {name} count")),
        (true, _, 1) => one(format!("INCRBY {name} 1")),
        (true, _, 2) => CommandLines {
            result_index: 0,
            ..CommandLines::new(vec![format!("INCR {name}"), format!("EXPIRE {name} {SESSION_TTL_S}")])
        },
        (true, _, 3) => one(format!("EVAL \"{RATE_LIMIT_SCRIPT}\" 1 {name} {SESSION_TTL_S}")),
        (true, _, 4) => CommandLines::new(vec![
            format!("SCRIPT LOAD \"{RATE_LIMIT_SCRIPT}\""),
            format!("EVALSHA {RATE_LIMIT_SCRIPT_SHA1} 1 {name} {SESSION_TTL_S}"),
        ]),
        (true, ..) => one(format!("INCR {name}")),
        (false, ..) => one(format!("GET {name}")),
    }
}

fn format_pair_command(id: usize, name: &str, command: WorkloadCommand, variant: u64) -> CommandLines {
    let one = CommandLines::one;
    let sides = [format!("{name}:a"), format!("{name}:b")];
    let [a, b] = &sides;
    let side = |index: u8| &sides[usize::from(index % 2)];
    let transaction =
        |verb: &str| CommandLines::transaction([format!("{verb} {a} {id}"), format!("{verb} {b} {id}")]);
    match command {
        WorkloadCommand::SetTwoKeysInScript => {
            one(format!("EVAL \"{GETSET_TWO_KEYS_SCRIPT}\" 2 {a} {b} {id}"))
        }
        WorkloadCommand::SetTwoKeysInTransaction => transaction("GETSET"),
        WorkloadCommand::CommitTwoWatchedKeys(_) => transaction("SET"),
        WorkloadCommand::WatchAndReadTwoKeys => {
            CommandLines::new(vec![format!("WATCH {a} {b}"), format!("MGET {a} {b}")])
        }
        WorkloadCommand::ReadOneOfTwoKeys(index) => one(format!("GET {}", side(index))),
        WorkloadCommand::Set(_) => one(format!("SET {a} {id}")),
        WorkloadCommand::Rename(from) if variant.is_multiple_of(3) => {
            one(format!("RENAMENX {} {}", side(from), side(from + 1))).converted_by(ok_or_nil)
        }
        WorkloadCommand::Rename(from) => one(format!("RENAME {} {}", side(from), side(from + 1))),
        _ => one(format!("MGET {a} {b}")),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use sojourn_node::redis::internal::write_command_names;

    use super::*;
    use crate::internal::plan::redis::RedisClientTask;
    use crate::internal::plan::{SimulationDetailLevel, generate_redis_tasks, generate_simulation_plan};

    #[test]
    fn random_plans_send_every_write_command() {
        let mut missing: BTreeSet<String> = write_command_names().map(str::to_uppercase).collect();
        let plans = (0..16).map(|seed| generate_simulation_plan(seed, SimulationDetailLevel::FullStack));
        for scheduled in plans.flat_map(|plan| generate_redis_tasks(&plan)) {
            let (RedisClientTask::Pipeline(commands) | RedisClientTask::AfterFinalReads(commands)) =
                &scheduled.task
            else {
                continue;
            };
            for (key, command) in commands {
                for line in format_command(0, *key, *command, scheduled.at_ms).lines {
                    missing.retain(|name| {
                        line.split(' ').next() != Some(name) && !line.contains(&format!("('{name}'"))
                    });
                }
            }
        }
        assert_eq!(missing, BTreeSet::new());
    }
}

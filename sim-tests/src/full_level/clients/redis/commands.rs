//! Formats planned commands in Redis's inline command syntax.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::internal::plan::redis::{KeyKind, WorkloadCommand, WorkloadKey};

/// The TTL of web sessions, in seconds. It exceeds the largest clock offset, so that no session expires.
const SESSION_TTL_S: u64 = 7 * 24 * 3_600;
const RELEASE_LOCK_SCRIPT: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) else return 0 end";
const GETSET_TWO_KEYS_SCRIPT: &str =
    "return {redis.call('GETSET', KEYS[1], ARGV[1]), redis.call('GETSET', KEYS[2], ARGV[1])}";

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
    };
    let label = format!("{prefix}:{home}:{}", key.number_within_kind);
    match key.kind {
        KeyKind::ExpressSession => express_session_key(&label),
        KeyKind::PhpSession => format!("PHPREDIS_SESSION:{:032x}", xxh3_128(label.as_bytes())),
        _ => label,
    }
}

/// Formats `command` as one or more lines of inline Redis commands. `id` is the request's unique ID, which
/// writes also use as their value. With several lines, as in a transaction, the reply to the last line is the
/// result.
pub(super) fn format_command_lines(id: usize, key: WorkloadKey, command: WorkloadCommand) -> Vec<String> {
    let name = key_name(key);
    let pair = format!("{name}:a {name}:b");
    let ttl = |ttl_ms: Option<u64>| ttl_ms.map(|ms| format!(" PX {ms}")).unwrap_or_default();
    let transaction = |verb: &str| {
        let write = |side: &str| format!("{verb} {name}:{side} {id}");
        vec!["MULTI".to_owned(), write("a"), write("b"), "EXEC".to_owned()]
    };
    let line = match (command, key.kind) {
        (WorkloadCommand::Read, KeyKind::Hash) => format!("HGETALL {name}"),
        (WorkloadCommand::Read, KeyKind::Set) => format!("SMEMBERS {name}"),
        (WorkloadCommand::Read, KeyKind::AtomicKeyPair) => format!("MGET {pair}"),
        (WorkloadCommand::Read, _) => format!("GET {name}"),
        (WorkloadCommand::Set(_), KeyKind::ExpressSession | KeyKind::PhpSession) => {
            format!("SETEX {name} {SESSION_TTL_S} {id}")
        }
        (WorkloadCommand::Set(ttl_ms), _) => format!("SET {name} {id}{}", ttl(ttl_ms)),
        (WorkloadCommand::SetIfAbsent(ttl_ms), _) => format!("SET {name} {id} NX{}", ttl(ttl_ms)),
        (WorkloadCommand::GetSet, _) => format!("GETSET {name} {id}"),
        (WorkloadCommand::GetDel, _) => format!("GETDEL {name}"),
        (WorkloadCommand::Delete, _) => format!("DEL {name}"),
        (WorkloadCommand::PutFieldOrMember(slot), KeyKind::Set) => format!("SADD {name} {slot}"),
        (WorkloadCommand::PutFieldOrMember(slot), _) => format!("HSET {name} {slot} {id}"),
        (WorkloadCommand::RemoveFieldOrMember(slot), KeyKind::Set) => format!("SREM {name} {slot}"),
        (WorkloadCommand::RemoveFieldOrMember(slot), _) => format!("HDEL {name} {slot}"),
        (WorkloadCommand::Increment, _) => format!("INCR {name}"),
        (WorkloadCommand::ReleaseLock(holder), _) => {
            format!("EVAL \"{RELEASE_LOCK_SCRIPT}\" 1 {name} {holder}")
        }
        (WorkloadCommand::SetTwoKeysInScript, _) => {
            format!("EVAL \"{GETSET_TWO_KEYS_SCRIPT}\" 2 {pair} {id}")
        }
        (WorkloadCommand::SetTwoKeysInTransaction, _) => return transaction("GETSET"),
        (WorkloadCommand::CommitTwoWatchedKeys(_), _) => return transaction("SET"),
        (WorkloadCommand::WatchAndReadTwoKeys, _) => {
            return vec![format!("WATCH {pair}"), format!("MGET {pair}")];
        }
    };
    vec![line]
}

//! Reads keys from a store, and writes them with compare-and-set.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use redis::cluster_routing::Slot;
use redis::{Cmd, Value};
use sojourn_toolkit::host;

use super::deployment::Deployment;
use super::error::{MigrationError, MigrationResult};
use super::key_type::{KEY_BYTES_MAX, KeyType};
use super::large_copy;
use super::plan::Action;
use super::record::{Expiry, Observation, Presence};
use super::report::Reason;

const REDIS_TARGET_SCRIPT: &str = include_str!("redis_target.lua");
const RECEIPT_PREFIX: &str = "sojourn:receipt:";
const CLUSTER_SLOT_COUNT: usize = 16_384;

/// A hash tag for each cluster slot, because a script's keys must share a slot.
static HASH_TAG_BY_SLOT: LazyLock<HashMap<Slot, u32>> = LazyLock::new(|| {
    let mut tags = HashMap::new();
    let mut tag = 0_u32;
    while tags.len() < CLUSTER_SLOT_COUNT {
        tags.entry(Slot::for_key(tag.to_string())).or_insert(tag);
        tag += 1;
    }
    tags
});

/// A key as it was read from a store.
pub(super) struct Snapshot {
    pub(super) observation: Observation,
    /// The token for compare-and-set.
    version: Vec<u8>,
    pub(super) type_name: &'static str,
    pub(super) items: Vec<Vec<u8>>,
}

pub(super) type ReadResult = Result<Snapshot, Reason>;

/// A planned write, with the snapshots that it is based on.
pub(super) struct Write<'a> {
    pub(super) key: &'a Bytes,
    pub(super) action: Action,
    pub(super) source: &'a Snapshot,
    pub(super) target: &'a Snapshot,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum StoreKind {
    Sojourn,
    /// Needs only read commands.
    RedisSource,
    RedisTarget,
}

pub(super) struct Store {
    pub(super) kind: StoreKind,
    pub(super) deployment: Deployment,
}

impl Store {
    pub(super) fn read(&mut self, keys: &[Bytes]) -> MigrationResult<Vec<ReadResult>> {
        if self.kind == StoreKind::RedisSource {
            return self.read_with_standard_commands(keys);
        }
        let name = if self.kind == StoreKind::Sojourn { "SOJOURN.INSPECT" } else { "EVAL" };
        let commands: Vec<_> = keys.iter().map(|key| (&key[..], self.command(name, key))).collect();
        let sent_ms = host::now_unix_ms();
        let replies = self.deployment.run(name, &commands)?;
        let measured = Expiry { earliest: sent_ms, latest: host::now_unix_ms() };
        let parse = |(key, reply): (&Bytes, Value)| {
            parse_inspection(self.kind, key, reply, measured)
                .ok_or_else(|| MigrationError::unexpected_reply(name))
        };
        keys.iter().zip(replies).map(parse).collect()
    }

    fn read_with_standard_commands(&mut self, keys: &[Bytes]) -> MigrationResult<Vec<ReadResult>> {
        let mut results: Vec<ReadResult> = Vec::with_capacity(keys.len());
        let mut readable = Vec::new();
        let commands: Vec<_> = keys.iter().map(|key| (&key[..], self.command("TYPE", key))).collect();
        for (index, reply) in self.deployment.run("TYPE", &commands)?.into_iter().enumerate() {
            let name = into_bytes(reply).ok_or_else(|| MigrationError::unexpected_reply("TYPE"))?;
            readable.extend(KeyType::find(&name).map(|key_type| (index, key_type)));
            results.push(if name == b"none" {
                Ok(Snapshot::missing())
            } else {
                Err(Reason::UnsupportedType)
            });
        }
        // Check lengths first, so that a huge key is never loaded.
        let length = |&(index, key_type): &(usize, &KeyType)| {
            (&keys[index][..], self.command(key_type.length_command, &keys[index]))
        };
        let commands: Vec<_> = readable.iter().map(length).collect();
        let mut lengths = self.deployment.run("STRLEN, HLEN, SCARD or ZCARD", &commands)?.into_iter();
        readable.retain(|&(index, key_type)| {
            results[index] = Err(Reason::TooLarge);
            !matches!(lengths.next(), Some(Value::Int(length)) if length > key_type.length_max(&keys[index]))
        });
        let read = |&(index, key_type): &(usize, &KeyType)| {
            let key = &keys[index][..];
            let mut content = self.command(key_type.read_command, key);
            content.arg(key_type.read_arguments);
            [(key, content), (key, self.command("PTTL", key))]
        };
        let commands: Vec<_> = readable.iter().flat_map(read).collect();
        let sent_ms = host::now_unix_ms();
        let mut replies =
            self.deployment.run("GET, HGETALL, SMEMBERS, ZRANGE or PTTL", &commands)?.into_iter();
        let measured = Expiry { earliest: sent_ms, latest: host::now_unix_ms() };
        for (index, key_type) in readable {
            let items = match replies.next() {
                Some(Value::Array(items)) => items.into_iter().map(into_bytes).collect(),
                Some(Value::BulkString(value)) => Some(vec![value]),
                Some(Value::Nil) => Some(Vec::new()),
                _ => None,
            };
            results[index] = match (items, replies.next()) {
                (Some(items), Some(Value::Int(ttl_ms))) if items.is_empty() || ttl_ms == -2 => {
                    Ok(Snapshot::missing())
                }
                (Some(items), Some(Value::Int(ttl_ms))) => {
                    Snapshot::live(&keys[index], key_type, items, ttl_ms, measured)
                }
                // The key's type changed between the commands.
                _ => Err(Reason::Busy),
            };
        }
        Ok(results)
    }

    /// Sends writes. Each outcome is `Busy` if the key had changed, or `TooLarge` if it exceeds a limit.
    pub(super) fn write(&mut self, writes: &[Write<'_>]) -> MigrationResult<Vec<Result<(), Reason>>> {
        let name = if self.kind == StoreKind::Sojourn { "SOJOURN.CAS" } else { "EVAL" };
        let now_ms = host::now_unix_ms();
        let build = |write: &Write<'_>| {
            let expiry = match write.action {
                Action::Copy(expiry) => expiry,
                Action::SetExpiry(expiry) => Some(expiry),
                // A logout wins over any change, so it needs no comparison.
                _ => return self.command("DEL", write.key),
            };
            let mut command = self.command(name, write.key);
            command.arg(&write.target.version[..]);
            match expiry {
                None => command.arg("KEEPTTL"),
                Some(Expiry::NEVER) => command.arg("PERSIST"),
                Some(expiry) => command.arg(expiry.latest.saturating_sub(now_ms).max(1)),
            };
            if matches!(write.action, Action::Copy(_)) {
                command.arg(write.source.type_name);
                for item in &write.source.items {
                    command.arg(&item[..]);
                }
            }
            command
        };
        let mut commands = Vec::new();
        // For each command: the index of its write, and whether a reply of 0 means that the key has changed.
        let mut origins = Vec::new();
        for (index, write) in writes.iter().enumerate() {
            let steps =
                (self.kind == StoreKind::Sojourn).then(|| large_copy::plan_commands(write, now_ms)).flatten();
            let compares = steps.is_none() && write.action != Action::Delete;
            for command in steps.unwrap_or_else(|| vec![build(write)]) {
                commands.push((&write.key[..], command));
                origins.push((index, compares));
            }
        }
        let mut outcomes = vec![Ok(()); writes.len()];
        for ((index, compares), reply) in origins.into_iter().zip(self.deployment.run(name, &commands)?) {
            match reply {
                Value::Int(0) if compares => outcomes[index] = Err(Reason::Busy),
                Value::Int(_) => {}
                Value::ServerError(_) => outcomes[index] = Err(Reason::TooLarge),
                _ => return Err(MigrationError::unexpected_reply(name)),
            }
        }
        Ok(outcomes)
    }

    /// Deletes the receipts of writes whose outcome is in the state file.
    pub(super) fn delete_receipts(&mut self, keys: &[Bytes]) -> MigrationResult<()> {
        if self.kind != StoreKind::RedisTarget {
            return Ok(());
        }
        let commands: Vec<_> =
            keys.iter().map(|key| (&key[..], self.command("DEL", receipt_name(key).as_bytes()))).collect();
        self.deployment.run("DEL", &commands).map(drop)
    }

    fn command(&self, name: &str, key: &[u8]) -> Cmd {
        let mut command = redis::cmd(name);
        if self.kind == StoreKind::RedisTarget && name == "EVAL" {
            command.arg(REDIS_TARGET_SCRIPT).arg(2).arg(key).arg(receipt_name(key));
        } else {
            command.arg(key);
        }
        command
    }
}

/// Returns why a scanned key cannot be migrated because of its name, if that is so.
pub(super) fn check_key_name(key: &[u8]) -> Result<(), Reason> {
    if key.len() > KEY_BYTES_MAX { Err(Reason::TooLarge) } else { Ok(()) }
}

pub(super) fn is_receipt(key: &[u8]) -> bool {
    key.starts_with(RECEIPT_PREFIX.as_bytes())
}

fn receipt_name(key: &[u8]) -> String {
    let tag = HASH_TAG_BY_SLOT.get(&Slot::for_key(key)).copied().unwrap_or_default();
    format!("{RECEIPT_PREFIX}{{{tag}}}:{}", blake3::hash(key).to_hex())
}

fn into_bytes(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) => Some(text.into_bytes()),
        _ => None,
    }
}

fn truncate_hash(hash: blake3::Hash) -> u128 {
    hash.as_bytes().first_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes))
}

/// Parses `[state, version, counter, TTL, content...]`. The counter is the last delete in Sojourn, and the
/// number of receipts in Redis.
fn parse_inspection(kind: StoreKind, key: &[u8], reply: Value, measured: Expiry) -> Option<ReadResult> {
    let fields = match reply {
        Value::Array(fields) => fields,
        Value::ServerError(_) if kind == StoreKind::Sojourn => return Some(Err(Reason::TooLarge)),
        _ => return None,
    };
    let mut fields = fields.into_iter();
    let state = into_bytes(fields.next()?)?;
    let version = into_bytes(fields.next()?)?;
    let counter: u64 = String::from_utf8(into_bytes(fields.next()?)?).ok()?.parse().ok()?;
    let Value::Int(ttl_ms) = fields.next()? else { return None };
    let mut snapshot = Snapshot::missing();
    match (&state[..], KeyType::find(&state)) {
        (_, Some(key_type)) => {
            match Snapshot::live(
                key,
                key_type,
                fields.map(into_bytes).collect::<Option<_>>()?,
                ttl_ms,
                measured,
            ) {
                Ok(live) => snapshot = live,
                Err(reason) => return Some(Err(reason)),
            }
        }
        (b"none", _) => snapshot.observation.absence_stamp = counter,
        (b"unknown", _) => snapshot.observation.presence = Presence::Unknown,
        (b"deleted", _) => snapshot.observation.presence = Presence::Deleted,
        (b"expired", _) => snapshot.observation.presence = Presence::Expired,
        (b"incomplete", _) => return Some(Err(Reason::Busy)),
        _ => return Some(Err(Reason::UnsupportedType)),
    }
    if kind == StoreKind::Sojourn {
        snapshot.observation.last_delete = counter;
        snapshot.observation.absence_stamp = truncate_hash(blake3::hash(&version)) as u64;
    }
    snapshot.version = version;
    Some(Ok(snapshot))
}

impl Snapshot {
    fn missing() -> Self {
        let observation = Observation { presence: Presence::Missing, last_delete: 0, absence_stamp: 0 };
        Self { observation, version: Vec::new(), type_name: "none", items: Vec::new() }
    }

    /// Builds the snapshot of an existing key, whose TTL was read within the period `measured`.
    fn live(
        key: &[u8],
        key_type: &'static KeyType,
        mut items: Vec<Vec<u8>>,
        ttl_ms: i64,
        measured: Expiry,
    ) -> ReadResult {
        if items.iter().map(Vec::len).sum::<usize>() > key_type.bytes_max(key) {
            return Err(Reason::TooLarge);
        }
        key_type.normalize(&mut items);
        // Servers return fields and members in no particular order.
        let mut elements: Vec<_> = items.chunks(key_type.items_per_element).collect();
        elements.sort_unstable();
        let mut hasher = blake3::Hasher::new();
        hasher.update(key_type.name.as_bytes());
        for item in elements.into_iter().flatten() {
            hasher.update(&(item.len() as u64).to_be_bytes()).update(item);
        }
        let expiry = u64::try_from(ttl_ms).map_or(Expiry::NEVER, |ttl_ms| Expiry {
            earliest: measured.earliest.saturating_add(ttl_ms),
            latest: measured.latest.saturating_add(ttl_ms),
        });
        let mut snapshot = Self { type_name: key_type.name, items, ..Self::missing() };
        snapshot.observation.presence = Presence::Live {
            digest: truncate_hash(hasher.finalize()),
            is_set: matches!(key_type.name, "set" | "zset"),
            expiry,
        };
        Ok(snapshot)
    }
}

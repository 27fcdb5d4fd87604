//! Copies a collection that is too large for one command to Sojourn, by sending only the members that differ.

use std::collections::BTreeMap;

use redis::Cmd;

use super::key_type::KeyType;
use super::plan::Action;
use super::record::Expiry;
use super::store::{Snapshot, Write};

/// Each member can be in another record, and a command locks all of its records.
const MEMBERS_PER_COMMAND_MAX: usize = 256;

/// Returns the commands for `write`, or `None` if a single compare-and-set can do it.
pub(super) fn plan_commands(write: &Write<'_>, now_ms: u64) -> Option<Vec<Cmd>> {
    let key_type = KeyType::find(write.source.type_name.as_bytes()).filter(|it| it.is_sharded(write.key))?;
    let expiry = match write.action {
        Action::Copy(expiry) => expiry,
        Action::SetExpiry(expiry) => Some(expiry),
        _ => return None,
    };
    let wanted = scores_by_member(write.source, key_type);
    let present = scores_by_member(write.target, key_type);
    if wanted.len().max(present.len()) <= MEMBERS_PER_COMMAND_MAX {
        return None;
    }
    let command = |name: &str, arguments: &[&[u8]]| {
        let mut command = redis::cmd(name);
        command.arg(&write.key[..]).arg(arguments);
        command
    };
    let [add, remove] = if key_type.name == "zset" { ["ZADD", "ZREM"] } else { ["SADD", "SREM"] };
    let differing = wanted.iter().filter(|(member, score)| present.get(*member) != Some(*score));
    let added: Vec<&[u8]> =
        differing.flat_map(|(member, score)| score.iter().copied().chain([*member])).collect();
    let removed: Vec<&[u8]> = present.keys().copied().filter(|member| !wanted.contains_key(member)).collect();
    let has_other_type = present.is_empty() && !write.target.items.is_empty();
    let mut commands = Vec::from_iter(has_other_type.then(|| command("DEL", &[])));
    // Add before removing, so that the key is never empty, which would drop its TTL.
    commands.extend(
        added.chunks(MEMBERS_PER_COMMAND_MAX * key_type.items_per_element).map(|it| command(add, it)),
    );
    commands.extend(removed.chunks(MEMBERS_PER_COMMAND_MAX).map(|it| command(remove, it)));
    commands.extend(expiry.or(write.target.observation.expiry().filter(|_| has_other_type)).map(|expiry| {
        match expiry {
            Expiry::NEVER => command("PERSIST", &[]),
            _ => command("PEXPIRE", &[expiry.latest.saturating_sub(now_ms).max(1).to_string().as_bytes()]),
        }
    }));
    Some(commands)
}

/// Returns nothing for a key of another type.
fn scores_by_member<'a>(key: &'a Snapshot, key_type: &KeyType) -> BTreeMap<&'a [u8], Option<&'a [u8]>> {
    let elements = key.items.chunks(key_type.items_per_element).filter(|_| key.type_name == key_type.name);
    elements.map(|element| (&element[0][..], element.get(1).map(Vec::as_slice))).collect()
}

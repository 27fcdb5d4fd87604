//! `SOJOURN.INSPECT` and `SOJOURN.CAS`, the commands behind `sojourn import redis` and `sojourn export redis`.
//!
//! Standard commands cannot distinguish a deleted key from one that never existed, and their compare-and-set
//! (`WATCH`) cannot be pipelined.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;

use bytes::Bytes;
use sojourn_model::session::RedisKeyGeneration;
use sojourn_service::service::keys::RedisKeyStatus;
use xxhash_rust::xxh3::Xxh3Default;

use super::arguments::{ExpiryFormat, parse_score, uppercase_keyword};
use super::{Args, KeyCommandResult};
use crate::error::{CommandResult, SYNTAX_ERROR, fail_with_reply};
use crate::keyspace::{KeyContent, KeyInTransaction, Transaction};
use crate::number::format_double;
use crate::protocol::Reply;

/// Runs `SOJOURN.INSPECT key`. The reply is `[state, version, last delete, TTL, content...]`.
pub(super) fn inspect<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    let now_ms = keys.now_ms();
    let key = keys.key_mut(args[1]);
    let generation = key.stored_generation();
    let was_deleted = generation.was_deleted_since(RedisKeyGeneration::NONE);
    let last_delete = if was_deleted { generation.major_version_hlc } else { 0 };
    let ttl_ms = match key.effective_expiry_ms() {
        _ if !key.exists() => -2,
        Some(at_ms) => i64::try_from(at_ms.saturating_sub(now_ms)).unwrap_or(i64::MAX),
        None => -1,
    };
    let mut reply = vec![
        Reply::bulk(state_name(key)),
        Reply::bulk(version(key)),
        Reply::bulk(last_delete.to_string()),
        Reply::Integer(ttl_ms),
    ];
    for_each_content_item(key, |item| reply.push(Reply::BulkString(Bytes::copy_from_slice(item))));
    Ok(Reply::Array(reply).into())
}

/// Runs `SOJOURN.CAS key version ttl [type content...]`, which writes the key if it still has `version`.
pub(super) fn compare_and_set<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    let now_ms = keys.now_ms();
    let new_expiry = match uppercase_keyword(args[3]).as_ref() {
        "KEEPTTL" => None,
        "PERSIST" => Some(None),
        _ => {
            Some(Some(ExpiryFormat::RelativeMillis.parse_positive_expiry(args[3], now_ms, "sojourn.cas")?))
        }
    };
    let content = parse_content(&args[4..])?;
    let key = keys.key_mut(args[1]);
    if version(key).as_bytes() != args[2] || content.is_none() && !key.exists() {
        return Ok(false.into());
    }
    if let Some(content) = content {
        key.import_content(content)?;
    }
    if let Some(at_ms) = new_expiry {
        key.set_expiry(at_ms);
    }
    Ok(true.into())
}

fn parse_content(args: Args<'_>) -> CommandResult<Option<KeyContent<'static>>> {
    let Some((type_name, items)) = args.split_first() else { return Ok(None) };
    let owned = |item: &[u8]| Cow::Owned(item.to_vec());
    Ok(Some(match (uppercase_keyword(type_name).as_ref(), items) {
        ("STRING", [value]) => KeyContent::String(owned(value)),
        ("HASH", [_, ..]) if items.len().is_multiple_of(2) => {
            KeyContent::Hash(items.chunks_exact(2).map(|pair| (owned(pair[0]), owned(pair[1]))).collect())
        }
        ("SET", [_, ..]) => {
            KeyContent::Set(items.iter().map(|member| Bytes::copy_from_slice(member)).collect())
        }
        ("ZSET", [_, ..]) if items.len().is_multiple_of(2) => {
            let parse = |pair: &[&[u8]]| Ok((Bytes::copy_from_slice(pair[0]), parse_score(pair[1])?));
            KeyContent::SortedSet(items.chunks_exact(2).map(parse).collect::<CommandResult<_>>()?)
        }
        _ => return fail_with_reply(SYNTAX_ERROR),
    }))
}

/// Returns the key's type, or the reason why the key does not exist.
fn state_name(key: &KeyInTransaction<'_>) -> &'static str {
    match (key.content(), key.stored_status()) {
        (Some(content), _) => content.type_name(),
        (None, RedisKeyStatus::NoRecord) => "unknown",
        (None, RedisKeyStatus::LocalRecordIncomplete) => "incomplete",
        (None, RedisKeyStatus::Expired) => "expired",
        // A live record without content is a hash or set whose last element was removed.
        (
            None,
            RedisKeyStatus::Deleted
            | RedisKeyStatus::InvalidatedByLogoutOrRotation
            | RedisKeyStatus::Live { .. },
        ) => "deleted",
    }
}

/// Returns a hash of the key's state, generation, expiry time and content.
fn version(key: &KeyInTransaction<'_>) -> String {
    let generation = key.stored_generation();
    let mut hasher = Xxh3Default::new();
    hasher.update(state_name(key).as_bytes());
    hasher.update(&generation.major_version_hlc.to_be_bytes());
    hasher.update(&generation.minor_version.to_be_bytes());
    hasher.update(&key.effective_expiry_ms().unwrap_or(u64::MAX).to_be_bytes());
    for_each_content_item(key, |item| {
        hasher.update(&(item.len() as u64).to_be_bytes());
        hasher.update(item);
    });
    format!("{:032x}", hasher.digest128())
}

/// Visits a string's value, a hash's fields and values in turn, or a set's members, each with its score if it has one.
fn for_each_content_item(key: &KeyInTransaction<'_>, mut visit: impl FnMut(&[u8])) {
    match key.content() {
        None => {}
        Some(KeyContent::String(value)) => visit(value),
        Some(KeyContent::Hash(fields)) => {
            for (field, value) in fields {
                visit(field);
                visit(value);
            }
        }
        Some(KeyContent::Set(members)) => members.iter().for_each(|member| visit(member)),
        Some(KeyContent::SortedSet(members)) => {
            for (member, score) in members {
                visit(member);
                visit(format_double(*score).as_bytes());
            }
        }
    }
}

//! Commands that work on keys of any type, such as `DEL`, `EXPIRE` and `RENAME`.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::arguments::{ExpiryFormat, escape_for_error_message, parse_integer, uppercase_keyword};
use super::{Args, KeyCommandResult};
use crate::error::{CommandResult, fail_with_reply};
use crate::keyspace::{KeyContent, Transaction, is_logout_field};
use crate::protocol::Reply;

pub(super) fn del<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    Ok(args[1..].iter().filter(|name| keys.key_mut(name).delete()).count().into())
}

pub(super) fn exists<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    Ok(args[1..].iter().filter(|name| keys.key_mut(name).exists()).count().into())
}

pub(super) fn run_type_command<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    Ok(Reply::simple_string(keys.key_mut(args[1]).content().map_or("none", KeyContent::type_name)).into())
}

fn run_expire_command<'t>(
    keys: &mut Transaction<'_>,
    args: Args<'_>,
    expiry_format: ExpiryFormat,
    command: &str,
) -> KeyCommandResult<'t> {
    const EXPIRE_CONDITIONS: [&str; 4] = ["NX", "XX", "GT", "LT"];
    let mut flags = [false; 4];
    for option in &args[3..] {
        let Some(index) = EXPIRE_CONDITIONS.iter().position(|flag| *flag == uppercase_keyword(option)) else {
            return fail_with_reply(format!("ERR Unsupported option {}", escape_for_error_message(option)));
        };
        flags[index] = true;
    }
    let [nx, xx, gt, lt] = flags;
    if nx && (xx || gt || lt) {
        return fail_with_reply("ERR NX and XX, GT or LT options at the same time are not compatible");
    }
    if gt && lt {
        return fail_with_reply("ERR GT and LT options at the same time are not compatible");
    }
    let now_ms = keys.now_ms();
    let at_ms =
        u64::try_from(expiry_format.to_unix_ms(parse_integer(args[2])?, now_ms, command)?).unwrap_or(0);
    let key = keys.key_mut(args[1]);
    // A key without a TTL counts as having an infinite TTL, so `GT` never applies to it and `LT` always does.
    let is_excluded = match key.effective_expiry_ms() {
        Some(old_ms) => nx || gt && at_ms <= old_ms || lt && at_ms >= old_ms,
        None => xx || gt,
    };
    // Like `DEL`, this also applies to a key that has not arrived yet.
    if at_ms <= now_ms && !is_excluded {
        return Ok(key.delete().into());
    }
    if !key.exists() || is_excluded {
        return Ok(false.into());
    }
    key.set_expiry(Some(at_ms));
    Ok(true.into())
}

#[inline]
pub(super) fn is_spring_logout(command_name: &str, parts: &[impl AsRef<[u8]>]) -> bool {
    let ("hset" | "hmset", [_, name, pairs @ ..]) = (command_name, parts) else { return false };
    pairs.chunks_exact(2).any(|pair| is_logout_field(name.as_ref(), pair[0].as_ref(), pair[1].as_ref()))
}

/// Returns whether a single-key command asks to delete its key: directly, through a time in the past, or as Spring does.
pub(crate) fn requests_delete(
    command_name: &str,
    parts: &[impl AsRef<[u8]>],
    now_ms: impl Fn() -> u64,
) -> bool {
    let has_option =
        |option: &str| parts.get(2).is_some_and(|part| part.as_ref().eq_ignore_ascii_case(option.as_bytes()));
    let (position, now) = match command_name {
        "del" | "unlink" | "getdel" => return true,
        "expire" | "pexpire" => (2, 0),
        "expireat" => (2, now_ms() / 1_000),
        "pexpireat" => (2, now_ms()),
        "getex" if has_option("exat") => (3, now_ms() / 1_000),
        "getex" if has_option("pxat") => (3, now_ms()),
        _ => return is_spring_logout(command_name, parts),
    };
    parts
        .get(position)
        .is_some_and(|time| parse_integer(time.as_ref()).is_ok_and(|time| i128::from(time) <= now.into()))
}

pub(super) fn expire<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    run_expire_command(keys, args, ExpiryFormat::RelativeSeconds, "expire")
}

pub(super) fn pexpire<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    run_expire_command(keys, args, ExpiryFormat::RelativeMillis, "pexpire")
}

pub(super) fn expireat<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    run_expire_command(keys, args, ExpiryFormat::UnixSeconds, "expireat")
}

pub(super) fn pexpireat<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    run_expire_command(keys, args, ExpiryFormat::UnixMillis, "pexpireat")
}

pub(super) fn persist<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    let key = keys.key_mut(args[1]);
    let has_ttl = key.exists() && key.effective_expiry_ms().is_some();
    if has_ttl {
        key.set_expiry(None);
    }
    Ok(has_ttl.into())
}

/// Builds the reply of `TTL`, `EXPIRETIME` or their millisecond variants. The reply is the key's expiry time
/// minus `since_ms`, divided by `unit_ms` and rounded. It is -1 if the key has no TTL, and -2 if the key does
/// not exist.
fn build_ttl_reply<'t>(
    keys: &mut Transaction<'_>,
    name: &[u8],
    since_ms: u64,
    unit_ms: u64,
) -> KeyCommandResult<'t> {
    let key = keys.key_mut(name);
    let rounded = |at_ms: u64| {
        i64::try_from(at_ms.saturating_sub(since_ms).saturating_add(unit_ms / 2) / unit_ms)
            .unwrap_or(i64::MAX)
    };
    Ok(Reply::Integer(if key.exists() { key.effective_expiry_ms().map_or(-1, rounded) } else { -2 }).into())
}

pub(super) fn ttl<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    build_ttl_reply(keys, args[1], keys.now_ms(), 1_000)
}

pub(super) fn pttl<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    build_ttl_reply(keys, args[1], keys.now_ms(), 1)
}

pub(super) fn expiretime<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    build_ttl_reply(keys, args[1], 0, 1_000)
}

pub(super) fn pexpiretime<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    build_ttl_reply(keys, args[1], 0, 1)
}

pub(super) const NO_SUCH_KEY_ERROR: &str = "ERR no such key";

pub(super) fn is_rename(args: Args<'_>) -> bool {
    args[0].eq_ignore_ascii_case(b"rename") || args[0].eq_ignore_ascii_case(b"renamenx")
}

/// Renames the key `from` to `to`. Returns `false` if the names are equal, or if `to` exists and `overwrites`
/// is false.
fn rename_key(keys: &mut Transaction<'_>, from: &[u8], to: &[u8], overwrites: bool) -> CommandResult<bool> {
    if !keys.key_mut(from).exists() {
        return fail_with_reply(NO_SUCH_KEY_ERROR);
    }
    if from == to || !overwrites && keys.key_mut(to).exists() {
        return Ok(false);
    }
    // The new name may not allow shards.
    if let Some(content) =
        Some(keys.key_mut(from)).filter(|key| key.has_shards()).and_then(|key| key.content().cloned())
    {
        keys.key_mut(to).check_content_size(&content)?;
    }
    keys.rename(from, to);
    Ok(true)
}

pub(super) fn rename<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    rename_key(keys, args[1], args[2], true).map(|_| Reply::OK.into())
}

pub(super) fn renamenx<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    Ok(rename_key(keys, args[1], args[2], false)?.into())
}

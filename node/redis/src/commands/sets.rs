//! The set commands, such as `SADD` and `SMEMBERS`.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::{Args, KeyCommandResult};
use crate::keyspace::{SetMembers, Transaction};
use crate::protocol::Reply;

pub(super) fn sadd<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    let added = keys.key_mut(args[1]).add_set_members(&args[2..])?;
    keys.list_sessions(args[1], &args[2..], false);
    Ok(added.into())
}

pub(super) fn srem<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    let key = keys.key_mut(args[1]);
    // Fails with `WRONGTYPE` if the key is not a set.
    key.as_set()?;
    Ok(key.remove_fields_or_members(&args[2..]).into())
}

pub(super) fn smembers<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    Ok(Reply::Set(
        keys.key_mut(args[1]).as_set()?.into_iter().flatten().cloned().map(Reply::BulkString).collect(),
    )
    .into())
}

pub(super) fn sismember<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    Ok(keys.key_mut(args[1]).as_set()?.is_some_and(|members| members.contains(args[2])).into())
}

pub(super) fn smismember<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    let members = keys.key_mut(args[1]).as_set()?;
    let is_member = |member: &&[u8]| Reply::Integer(members.is_some_and(|all| all.contains(*member)).into());
    Ok(Reply::Array(args[2..].iter().map(is_member).collect()).into())
}

pub(super) fn scard<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    Ok(keys.key_mut(args[1]).as_set()?.map_or(0, SetMembers::len).into())
}

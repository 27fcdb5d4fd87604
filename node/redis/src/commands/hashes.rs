//! The hash commands, such as `HSET` and `HGETALL`.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::arguments::{integer, wrong_count};
use super::strings::OVERFLOW;
use super::{Args, Outcome, bulk};
use crate::error::{Answer, error};
use crate::keyspace::{Fields, Transaction};
use crate::protocol::Reply;

fn value<'t>(keys: &'t mut Transaction<'_>, name: &[u8], field: &[u8]) -> Answer<Option<&'t [u8]>> {
    Ok(keys.key(name).fields()?.and_then(|fields| fields.get(field)).map(|value| &**value))
}

fn set_pairs(keys: &mut Transaction<'_>, args: Args<'_>, command: &str) -> Answer<usize> {
    let (pairs, []) = args[2..].as_chunks() else { return wrong_count(command) };
    keys.key(args[1]).set_fields(pairs.iter().map(|[field, value]| (*field, *value)).collect())
}

pub(super) fn hset<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    Ok(set_pairs(keys, args, "hset")?.into())
}

pub(super) fn hmset<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    set_pairs(keys, args, "hmset").map(|_| Reply::OK.into())
}

pub(super) fn hsetnx<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    if value(keys, args[1], args[2])?.is_some() {
        return Ok(false.into());
    }
    Ok(set_pairs(keys, args, "hsetnx")?.into())
}

pub(super) fn hincrby<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    let amount = integer(args[3])?;
    let Ok(old) = value(keys, args[1], args[2])?.map_or(Ok(0), integer) else {
        return error("ERR hash value is not an integer");
    };
    let Some(sum) = old.checked_add(amount) else { return error(OVERFLOW) };
    keys.key(args[1]).set_fields([(args[2], sum.to_string().as_bytes())].into())?;
    Ok(Reply::Integer(sum).into())
}

pub(super) fn hdel<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    let key = keys.key(args[1]);
    // Fails with `WRONGTYPE` if the key is not a hash.
    key.fields()?;
    Ok(key.remove(&args[2..]).into())
}

pub(super) fn hget<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    Ok(value(keys, args[1], args[2])?.into())
}

pub(super) fn hmget<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    let mut values = Vec::with_capacity(args.len() - 2);
    for field in &args[2..] {
        let value = bulk(value(keys, args[1], field)?);
        keys.charge(value.bytes())?;
        values.push(value);
    }
    Ok(Reply::Array(values).into())
}

pub(super) fn hexists<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    Ok(value(keys, args[1], args[2])?.is_some().into())
}

pub(super) fn hstrlen<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    Ok(value(keys, args[1], args[2])?.map_or(0, <[u8]>::len).into())
}

pub(super) fn hlen<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    Ok(keys.key(args[1]).fields()?.map_or(0, Fields::len).into())
}

fn each<T>(keys: &mut Transaction<'_>, name: &[u8], item: impl Fn(&[u8], &[u8]) -> T) -> Answer<Vec<T>> {
    Ok(keys.key(name).fields()?.into_iter().flatten().map(|(field, value)| item(field, value)).collect())
}

pub(super) fn hgetall<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    Ok(Reply::Map(each(keys, args[1], |field, value| (bulk(Some(field)), bulk(Some(value))))?).into())
}

pub(super) fn hkeys<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    Ok(Reply::Array(each(keys, args[1], |field, _| bulk(Some(field)))?).into())
}

pub(super) fn hvals<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> Outcome<'t> {
    Ok(Reply::Array(each(keys, args[1], |_, value| bulk(Some(value)))?).into())
}

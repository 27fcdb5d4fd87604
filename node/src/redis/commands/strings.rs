//! Commands about strings.

use bytes::Bytes;
use futures::future::join_all;

use super::Command;
use super::arguments::{MILLISECONDS, Options, SECONDS, count, integer, timeout};
use crate::redis::error::{Answer, SYNTAX, WRONG_TYPE, error};
use crate::redis::keyspace::{Condition, Edit, Held, Ttl, Write, Written};
use crate::redis::protocol::Reply;

/// How often a number is read again because others have changed it.
const ATTEMPTS_MAX: u32 = 64;
/// Values in one reply, which is made whole before it is sent.
const VALUES_MAX: usize = 1_024;
/// Keys that are read at the same time: another region may have to be asked for each.
const VALUES_AT_ONCE: usize = 64;

impl Command<'_> {
    pub(super) async fn of_strings(&self) -> Answer {
        match (self.name, self.parts) {
            ("GET", [key]) => self.get(key).await,
            ("SET", [key, value, options @ ..]) => self.set_with(key, value, options).await,
            ("SETEX" | "PSETEX", [key, time, value]) => {
                let form = if self.name == "SETEX" { SECONDS } else { MILLISECONDS };
                let ttl = timeout(self.name, form, time, self.keyspace.now_ms())?;
                self.set(key, value, ttl, Condition::None).await.map(|written| (&written).into())
            }
            ("SETNX", [key, value]) => {
                let written = self.set(key, value, Ttl::Longest, Condition::IfAbsent).await?;
                Ok(Reply::Integer(matches!(written, Written::Made { .. }).into()))
            }
            ("GETSET", [key, value]) => old_value(self.set(key, value, Ttl::Longest, Condition::None).await?),
            ("GETDEL", [key]) => {
                let value = self.get(key).await?;
                self.keyspace.delete(&self.key(key)).await?;
                Ok(value)
            }
            ("GETEX", [key, options @ ..]) => {
                let options = Options::read(self.name, options, self.keyspace.now_ms())?;
                let value = self.get(key).await?;
                match options.ttl {
                    Some(Ttl::Ms(timeout_ms)) => self.keyspace.expire(&self.key(key), timeout_ms).await?,
                    Some(Ttl::Longest) => self.keyspace.expire(&self.key(key), u64::MAX).await?,
                    Some(Ttl::Keep) | None => false,
                };
                Ok(value)
            }
            ("MGET", [_, ..]) if self.parts.len() > VALUES_MAX => {
                error(format!("ERR MGET gives at most {VALUES_MAX} values"))
            }
            ("MGET", [_, ..]) => {
                let mut values = Vec::with_capacity(self.parts.len());
                for keys in self.parts.chunks(VALUES_AT_ONCE) {
                    let reads: Vec<_> = keys.iter().map(|key| self.get(key)).collect();
                    // A hash has no value here, and is no error.
                    values.extend(join_all(reads).await.into_iter().map(|value| value.unwrap_or(Reply::Nil)));
                }
                Ok(Reply::Array(values))
            }
            ("MSET", [_, _, ..]) if self.parts.len().is_multiple_of(2) => {
                for pair in self.parts.chunks_exact(2) {
                    self.set(&pair[0], &pair[1], Ttl::Longest, Condition::None).await?;
                }
                Ok(Reply::OK)
            }
            ("MSETNX", [_, _, ..]) if self.parts.len().is_multiple_of(2) => {
                for pair in self.parts.chunks_exact(2) {
                    if self.keyspace.held(&self.key(&pair[0])).await?.is_some() {
                        return Ok(Reply::Integer(0));
                    }
                }
                for pair in self.parts.chunks_exact(2) {
                    self.set(&pair[0], &pair[1], Ttl::Longest, Condition::None).await?;
                }
                Ok(Reply::Integer(1))
            }
            ("APPEND", [key, more]) => {
                let held = self.get(key).await?;
                let before = if let Reply::Bulk(value) = &held { &**value } else { &[] };
                let (value, length) = (Bytes::from([before, more].concat()), before.len() + more.len());
                let ttl = if held == Reply::Nil { Ttl::Longest } else { Ttl::Keep };
                self.set(key, &value, ttl, Condition::None).await?;
                Ok(count(length))
            }
            ("INCR", [key]) => self.add(key, 1).await,
            ("DECR", [key]) => self.add(key, -1).await,
            ("INCRBY", [key, amount]) => self.add(key, integer(amount)?).await,
            ("DECRBY", [key, amount]) => self.add(key, integer(amount)?.saturating_neg()).await,
            ("GETRANGE", [key, first, last]) => {
                let (first, last) = (integer(first)?, integer(last)?);
                let Reply::Bulk(value) = self.get(key).await? else { return Ok(Reply::bulk("")) };
                Ok(Reply::Bulk(range(&value, first, last)))
            }
            ("STRLEN", [key]) => match self.get(key).await? {
                Reply::Bulk(value) => Ok(count(value.len())),
                _ => Ok(Reply::Integer(0)),
            },
            _ => self.wrong_count(),
        }
    }

    async fn get(&self, key: &Bytes) -> Answer {
        value_of(self.keyspace.read(&self.key(key)).await?.as_ref())
    }

    async fn add(&self, key: &Bytes, amount: i64) -> Answer {
        for _ in 0..ATTEMPTS_MAX {
            let held = self.get(key).await?;
            let before = if let Reply::Bulk(value) = &held { integer(value)? } else { 0 };
            let Some(after) = before.checked_add(amount) else {
                return error("ERR increment or decrement would overflow");
            };
            let value = Bytes::from(after.to_string());
            let (edit, ttl, condition) = match held {
                Reply::Bulk(held) => (Edit::Replace { held, value }, Ttl::Keep, Condition::IfPresent),
                _ => (Edit::Value(value), Ttl::Longest, Condition::IfAbsent),
            };
            let write = Write { key: &self.key(key), edit, ttl, condition };
            if let Written::Made { .. } = self.keyspace.write(&write).await? {
                return Ok(Reply::Integer(after));
            }
        }
        error("TRYAGAIN other requests change this key all the time")
    }

    async fn set_with(&self, key: &Bytes, value: &Bytes, options: &[Bytes]) -> Answer {
        let options = Options::read(self.name, options, self.keyspace.now_ms())?;
        if options.returns_old && options.condition == Condition::IfAbsent {
            return error(SYNTAX);
        }
        let ttl = options.ttl.unwrap_or(Ttl::Longest);
        let written = self.set(key, value, ttl, options.condition).await?;
        if options.returns_old { old_value(written) } else { Ok((&written).into()) }
    }

    async fn set(&self, key: &Bytes, value: &Bytes, ttl: Ttl, condition: Condition) -> Answer<Written> {
        let (key, edit) = (&self.key(key), Edit::Value(value.clone()));
        self.keyspace.write(&Write { key, edit, ttl, condition }).await
    }
}

fn value_of(held: Option<&Held>) -> Answer {
    let Some(held) = held else { return Ok(Reply::Nil) };
    held.content().value().map_or_else(|| error(WRONG_TYPE), |value| Ok(Reply::Bulk(value)))
}

/// From the first byte to the last one that is wanted; less than 0 counts from the end.
fn range(value: &Bytes, first: i64, last: i64) -> Bytes {
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    let place = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at.min(length) };
    let (first, end) = (place(first), place(last).saturating_add(1).min(length));
    let is_before = last < 0 && last.saturating_add(length) < 0;
    match (usize::try_from(first), usize::try_from(end)) {
        (Ok(first), Ok(end)) if first < end && !is_before => value.slice(first..end),
        _ => Bytes::new(),
    }
}

/// What was there before a write.
fn old_value(written: Written) -> Answer {
    match written {
        Written::Made { before: held } | Written::Unmet { held } => value_of(held.as_ref()),
        Written::Late => Ok(Reply::Nil),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_as_redis_gives_it() {
        let value = Bytes::from_static(b"This is a string");
        for (first, last, expected) in [
            (0, 3, "This"),
            (-3, -1, "ing"),
            (0, -1, "This is a string"),
            (10, 100, "string"),
            (5, 3, ""),
            (0, -99, ""),
        ] {
            assert_eq!(range(&value, first, last), expected, "{first} {last}");
        }
        assert_eq!(range(&Bytes::new(), i64::MIN, i64::MAX), "");
    }
}

//! Commands about keys, whatever they hold.

use bytes::Bytes;

use super::Command;
use super::arguments::{MILLISECONDS, SECONDS, TimeForm};
use crate::access::Role;
use crate::redis::error::{Answer, error};
use crate::redis::keyspace::{Condition, Content, DATABASES, Edit, Held, Ttl, Write, Written, bytes_of};
use crate::redis::protocol::Reply;

impl Command<'_> {
    pub(super) async fn of_keys(&self) -> Answer {
        match (self.name, self.parts) {
            ("DEL" | "UNLINK", [_, ..]) => {
                let mut deleted = 0;
                for key in self.parts {
                    deleted += i64::from(self.keyspace.delete(&self.key(key)).await?);
                }
                Ok(Reply::Integer(deleted))
            }
            ("EXISTS" | "TOUCH", [_, ..]) => {
                let mut there = 0;
                for key in self.parts {
                    there += i64::from(self.held(key).await?.is_some());
                }
                Ok(Reply::Integer(there))
            }
            ("EXPIRE", [key, time]) => self.expire(key, SECONDS, time).await,
            ("PEXPIRE", [key, time]) => self.expire(key, MILLISECONDS, time).await,
            ("EXPIREAT", [key, time]) => {
                self.expire(key, TimeForm { is_from_now: false, ..SECONDS }, time).await
            }
            ("PEXPIREAT", [key, time]) => {
                self.expire(key, TimeForm { is_from_now: false, ..MILLISECONDS }, time).await
            }
            ("EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT", [_, _, _, ..]) => {
                error("ERR NX, XX, GT and LT are not supported here")
            }
            ("PERSIST", [key]) => {
                Ok(Reply::Integer(self.keyspace.expire(&self.key(key), u64::MAX).await?.into()))
            }
            ("TTL", [key]) => self.ttl(key, 1_000).await,
            ("PTTL", [key]) => self.ttl(key, 1).await,
            ("TYPE", [key]) => Ok(Reply::word(match self.held(key).await?.as_ref().map(Held::content) {
                None => "none",
                Some(Content::Hash(_)) => "hash",
                Some(Content::Set(_)) => "set",
                Some(_) => "string",
            })),
            ("FLUSHDB", _) => {
                self.keyspace.flush(&[self.database]).await?;
                Ok(Reply::OK)
            }
            ("FLUSHALL", _) => {
                let all: Vec<u32> = (0..DATABASES).collect();
                for database in &all {
                    self.keyspace.caller().admit(
                        self.name,
                        Role::Admin,
                        self.keyspace.namespace(*database),
                    )?;
                }
                self.keyspace.flush(&all).await?;
                Ok(Reply::OK)
            }
            ("RENAME", [from, to]) => self.rename(from, to).await,
            _ => self.wrong_count(),
        }
    }

    async fn held(&self, key: &Bytes) -> Answer<Option<Held>> {
        self.keyspace.held(&self.key(key)).await
    }

    async fn expire(&self, key: &Bytes, form: TimeForm, time: &[u8]) -> Answer {
        let timeout_ms = u64::try_from(form.read(time, self.keyspace.now_ms())?).unwrap_or(0);
        let key = self.key(key);
        let is_there = match timeout_ms {
            // As Redis does with a time that has passed.
            0 => self.keyspace.delete(&key).await?,
            _ => self.keyspace.expire(&key, timeout_ms).await?,
        };
        Ok(Reply::Integer(is_there.into()))
    }

    async fn ttl(&self, key: &Bytes, unit_ms: u64) -> Answer {
        let Some(held) = self.held(key).await? else { return Ok(Reply::Integer(-2)) };
        let left = (held.ttl_ms() + unit_ms / 2) / unit_ms;
        Ok(Reply::Integer(i64::try_from(left).unwrap_or(i64::MAX)))
    }

    /// Ends one key and gives its content to another, as a login does that changes a session's id.
    async fn rename(&self, from: &Bytes, to: &Bytes) -> Answer {
        let Some(held) = self.held(from).await? else { return error("ERR no such key") };
        if from == to {
            return Ok(Reply::OK);
        }
        let (from, to) = (self.key(from), self.key(to));
        let content = held.content();
        let edit = match content.value() {
            Some(value) => Edit::Value(value),
            None if matches!(content, Content::Set(_)) => {
                self.keyspace.end(&to).await?;
                Edit::Members { add: content.members()?.to_vec(), remove: Vec::new() }
            }
            None => {
                self.keyspace.end(&to).await?;
                let fields = content.fields()?.iter();
                let set: Vec<(String, Bytes)> =
                    fields.map(|(name, value)| (name.clone(), bytes_of(value))).collect();
                Edit::Fields { set, remove: Vec::new() }
            }
        };
        let (ttl, condition) = (Ttl::Ms(held.ttl_ms().max(1)), Condition::None);
        let written = self.keyspace.write(&Write { key: &to, edit, ttl, condition }).await?;
        if !matches!(written, Written::Made { .. }) {
            return error("ERR the new key has ended and cannot be used again");
        }
        // No deletion: the content lives on.
        self.keyspace.end(&from).await?;
        Ok(Reply::OK)
    }
}

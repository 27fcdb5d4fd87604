//! Commands about hashes.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_proto::session::v1 as pb;

use super::Command;
use super::arguments::count;
use crate::redis::error::{Answer, error};
use crate::redis::keyspace::{Condition, Edit, Held, Ttl, Write, Written, bytes_of};
use crate::redis::protocol::Reply;

impl Command<'_> {
    pub(super) async fn of_hashes(&self) -> Answer {
        match (self.name, self.parts) {
            ("HSET" | "HMSET", [key, pairs @ ..]) if !pairs.is_empty() && pairs.len().is_multiple_of(2) => {
                self.set_fields(key, pairs).await
            }
            ("HSETNX", [key, field, value]) => {
                if self.fields(key).await?.contains_key(&field_name(field)?) {
                    return Ok(Reply::Integer(0));
                }
                self.set_fields(key, &[field.clone(), value.clone()]).await
            }
            ("HGET", [key, field]) => Ok(value(&self.fields(key).await?, field)),
            ("HMGET", [key, fields @ ..]) if !fields.is_empty() => {
                let held = self.fields(key).await?;
                Ok(Reply::Array(fields.iter().map(|field| value(&held, field)).collect()))
            }
            ("HGETALL", [key]) => {
                let held = self.fields(key).await?;
                Ok(Reply::Map(
                    held.into_iter().map(|(name, value)| (Reply::bulk(name), bulk(&value))).collect(),
                ))
            }
            ("HDEL", [key, fields @ ..]) if !fields.is_empty() => self.remove_fields(key, fields).await,
            ("HKEYS", [key]) => {
                Ok(Reply::Array(self.fields(key).await?.into_keys().map(Reply::bulk).collect()))
            }
            ("HVALS", [key]) => Ok(Reply::Array(self.fields(key).await?.values().map(bulk).collect())),
            ("HLEN", [key]) => Ok(count(self.fields(key).await?.len())),
            ("HEXISTS", [key, field]) => {
                let is_there = value(&self.fields(key).await?, field) != Reply::Nil;
                Ok(Reply::Integer(is_there.into()))
            }
            _ => self.wrong_count(),
        }
    }

    async fn fields(&self, key: &Bytes) -> Answer<BTreeMap<String, pb::Value>> {
        let held = self.keyspace.read(&self.key(key)).await?;
        fields_of(held.as_ref())
    }

    async fn set_fields(&self, key: &Bytes, pairs: &[Bytes]) -> Answer {
        let set = pairs.chunks_exact(2).map(|pair| Ok((field_name(&pair[0])?, pair[1].clone())));
        let set: Vec<(String, Bytes)> = set.collect::<Answer<_>>()?;
        let names: Vec<String> = set.iter().map(|(name, _)| name.clone()).collect();
        let edit = Edit::Fields { set, remove: Vec::new() };
        let write = Write { key: &self.key(key), edit, ttl: Ttl::Keep, condition: Condition::None };
        let written = self.keyspace.write(&write).await?;
        if self.name == "HMSET" {
            return Ok(Reply::OK);
        }
        let Written::Made { before } = written else { return Ok(Reply::Integer(0)) };
        let before = fields_of(before.as_ref())?;
        Ok(count(names.iter().filter(|name| !before.contains_key(*name)).count()))
    }

    async fn remove_fields(&self, key: &Bytes, fields: &[Bytes]) -> Answer {
        let remove = fields.iter().map(|field| field_name(field)).collect::<Answer<Vec<_>>>()?;
        let (key, edit) = (&self.key(key), Edit::Fields { set: Vec::new(), remove: remove.clone() });
        let write = Write { key, edit, ttl: Ttl::Keep, condition: Condition::IfPresent };
        let Written::Made { before } = self.keyspace.write(&write).await? else {
            return Ok(Reply::Integer(0));
        };
        let before = fields_of(before.as_ref())?;
        let removed = before.keys().filter(|name| remove.contains(*name)).count();
        if removed > 0 && removed == before.len() {
            self.keyspace.emptied(key);
        }
        Ok(count(removed))
    }
}

fn fields_of(held: Option<&Held>) -> Answer<BTreeMap<String, pb::Value>> {
    held.map_or_else(|| Ok(BTreeMap::new()), |held| held.content().fields().cloned())
}

fn field_name(field: &[u8]) -> Answer<String> {
    match std::str::from_utf8(field) {
        Ok(name) => Ok(name.to_owned()),
        Err(_) => error("ERR the name of a field must be UTF-8"),
    }
}

fn value(held: &BTreeMap<String, pb::Value>, field: &[u8]) -> Reply {
    std::str::from_utf8(field).ok().and_then(|name| held.get(name)).map_or(Reply::Nil, bulk)
}

fn bulk(value: &pb::Value) -> Reply {
    Reply::Bulk(bytes_of(value))
}

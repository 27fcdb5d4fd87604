//! Commands about sets.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Command;
use super::arguments::count;
use crate::redis::error::Answer;
use crate::redis::keyspace::{Condition, Edit, Held, Ttl, Write, Written, notes_ends};
use crate::redis::protocol::Reply;

impl Command<'_> {
    pub(super) async fn of_sets(&self) -> Answer {
        match (self.name, self.parts) {
            ("SADD" | "SREM", [key, members @ ..]) if !members.is_empty() && notes_ends(key, members) => {
                Ok(count(distinct(members).len()))
            }
            ("SADD", [key, members @ ..]) if !members.is_empty() => {
                let edit = Edit::Members { add: distinct(members), remove: Vec::new() };
                let before = self.change_members(key, edit, Condition::None).await?;
                Ok(count(distinct(members).iter().filter(|member| !before.contains(*member)).count()))
            }
            ("SREM", [key, members @ ..]) if !members.is_empty() => {
                let edit = Edit::Members { add: Vec::new(), remove: distinct(members) };
                let before = self.change_members(key, edit, Condition::IfPresent).await?;
                let removed = distinct(members).iter().filter(|member| before.contains(*member)).count();
                if removed > 0 && removed == before.len() {
                    self.keyspace.emptied(&self.key(key));
                }
                Ok(count(removed))
            }
            ("SMEMBERS", [key]) => {
                Ok(Reply::Set(self.members(key).await?.into_iter().map(Reply::Bulk).collect()))
            }
            ("SISMEMBER", [key, member]) => {
                Ok(Reply::Integer(self.members(key).await?.contains(member).into()))
            }
            ("SCARD", [key]) => Ok(count(self.members(key).await?.len())),
            _ => self.wrong_count(),
        }
    }

    async fn members(&self, key: &Bytes) -> Answer<Vec<Bytes>> {
        members_of(self.keyspace.read(&self.key(key)).await?.as_ref())
    }

    /// Gives the members that there were.
    async fn change_members(&self, key: &Bytes, edit: Edit, condition: Condition) -> Answer<Vec<Bytes>> {
        let write = Write { key: &self.key(key), edit, ttl: Ttl::Keep, condition };
        match self.keyspace.write(&write).await? {
            Written::Made { before } => members_of(before.as_ref()),
            Written::Unmet { .. } | Written::Late => Ok(Vec::new()),
        }
    }
}

fn members_of(held: Option<&Held>) -> Answer<Vec<Bytes>> {
    held.map_or_else(|| Ok(Vec::new()), |held| Ok(held.content().members()?.to_vec()))
}

/// A member may be named twice.
fn distinct(members: &[Bytes]) -> Vec<Bytes> {
    members.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect()
}

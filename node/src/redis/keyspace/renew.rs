//! Keys that are written for ever, such as Spring's list of a user's sessions.
//!
//! What was removed from a session counts against its limits until the session ends, because other regions have to
//! know of the removal. Once that is too much, what is left of the key moves to a new life.

use std::collections::{BTreeMap, BTreeSet};

use super::content::{Content, Edit, bytes_of};
use super::write::{Condition, Ttl, Write};
use super::{Held, Keyspace};
use crate::redis::error::Answer;
use crate::status::{Failure, Reason};

impl Keyspace {
    /// Makes a write in a new life, as a limit has refused it in this one. The refusal stays if it would be too much
    /// there, too.
    pub(super) async fn renew(
        &self,
        write: &Write<'_>,
        held: &Held,
        refused: Failure,
    ) -> Answer<Result<(), Failure>> {
        let key = write.key;
        // Sessions have no second life, or only for requests that know of it.
        let edit = if key.rule.is_session() { None } else { whole(&write.edit, &held.content()) };
        let Some(edit) = edit else { return Ok(Err(refused)) };
        let ttl = if write.ttl == Ttl::Keep { Ttl::Ms(held.ttl_ms().max(1)) } else { write.ttl };
        let begun = Write { key, edit, ttl, condition: Condition::None };
        match self.begin(&begun, held.life + 1, Some(held.session.absolute_deadline_ms)).await? {
            Err(failure) if failure.reason() != Reason::SessionExists => Ok(Err(refused)),
            // Where it exists another request was quicker, and this one is made again in the new life.
            begun => {
                self.revoke(key, held.life).await?;
                Ok(begun)
            }
        }
    }
}

/// PURE. What puts there all that an edit leaves. None where nothing that was removed can be in the way.
fn whole(edit: &Edit, content: &Content<'_>) -> Option<Edit> {
    match (edit, content) {
        (Edit::Members { add, remove }, Content::Set(members)) => {
            let all: BTreeSet<_> =
                members.iter().filter(|it| !remove.contains(it)).chain(add).cloned().collect();
            Some(Edit::Members { add: all.into_iter().collect(), remove: Vec::new() })
        }
        (Edit::Members { add, .. }, Content::Hash(fields)) if fields.is_empty() => {
            Some(Edit::Members { add: add.clone(), remove: Vec::new() })
        }
        (Edit::Fields { set, remove }, Content::Hash(fields)) => {
            let left = fields.iter().filter(|(name, _)| !remove.contains(name));
            let left = left.map(|(name, value)| (name.clone(), bytes_of(value)));
            let all: BTreeMap<_, _> = left.chain(set.iter().cloned()).collect();
            Some(Edit::Fields { set: all.into_iter().collect(), remove: Vec::new() })
        }
        _ => None,
    }
}

//! Unstable. Keeps a region's acknowledged Redis writes when an evicted owner returns with a delete that only it had.
//!
//! Nobody has acknowledged that delete, but in a merge it would win over every later write, such as the next holder's
//! lock. The replicas therefore write their copies into the generation after it. They attribute that generation to the
//! evicted node, so that a replica that receives it before the delete adds its own copy too.

use std::collections::BTreeSet;

use super::{ReplicaId, Session, SessionState, Stamp};
use crate::step::REDIS_DELETE_REASON;

/// The code of the logout rule `always`. Under the other rules, a delete is a logout, which must win.
const NO_LOGOUT_RULE_CODE: u8 = 1;

/// A region that serves with a majority. Its members have every delete that it has acknowledged.
#[derive(Debug, Default)]
pub struct ServingMajority {
    pub members: BTreeSet<ReplicaId>,
    pub evicted: BTreeSet<ReplicaId>,
}

/// Returns the state that restores `copy`, if a late delete has replaced it with `successor`.
#[must_use]
pub fn restore_after_late_delete(
    mut copy: Session,
    successor: &Session,
    region: &ServingMajority,
) -> Option<Session> {
    let mut generation = successor.birth.redis_key_generation;
    let author = match &successor.root {
        SessionState::Revoked(revocation) if &*revocation.reason == REDIS_DELETE_REASON => {
            generation = generation.next_after_key_overwrite();
            revocation.stamp.origin
        }
        SessionState::Live(body) if body.auth.is_empty() => successor.birth.created.origin,
        _ => return None,
    };
    let body = copy.body()?;
    let is_session = copy.birth.redis_after_delete_rule_code != NO_LOGOUT_RULE_CODE
        || !body.auth.is_empty()
        || !body.ids.is_empty();
    let is_later = |stamp: Stamp| {
        stamp.hlc > generation.major_version_hlc && region.members.contains(&stamp.origin.replica)
    };
    let has_later_write = body.idle_timeout_ms.writes().iter().any(|write| is_later(write.timestamp()))
        || body
            .attributes
            .values()
            .flat_map(|register| register.writes())
            .any(|write| is_later(write.timestamp()));
    let is_late_delete = generation.was_deleted_since(copy.birth.redis_key_generation)
        && region.evicted.contains(&author.replica);
    if is_session || !copy.complete || !is_late_delete || !has_later_write {
        return None;
    }
    copy.birth.redis_key_generation = generation;
    copy.birth.created.origin = author;
    Some(copy)
}

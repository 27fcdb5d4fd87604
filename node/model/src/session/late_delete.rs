//! Keeps a region's acknowledged Redis writes when an evicted owner returns with a delete that only it had.
//!
//! Nobody has acknowledged that delete, but in a merge it would win over every later write, such as the next holder's
//! lock. The replicas therefore write their copies into the generation after it. They attribute that generation to the
//! evicted node, so that a replica that receives it before the delete adds its own copy too.

use std::collections::{BTreeMap, BTreeSet};

use super::hlc::timestamp_from_wall_ms;
use super::{Dot, Origin, Partition, ReplicaId, Session, SessionState};
use crate::step::REDIS_DELETE_REASON;

/// The code of the logout rule `always`. Under the other rules, a delete is a logout, which must win.
pub const NO_LOGOUT_RULE_CODE: u8 = 1;

/// A region that serves with a majority. Its members have every delete that it has acknowledged.
#[derive(Debug, Default)]
pub struct ServingMajority {
    /// The nodes of the in-sync set.
    pub members: BTreeSet<ReplicaId>,
    /// The region's other nodes.
    pub evicted: BTreeMap<ReplicaId, Eviction>,
}

/// Orders writes after a node's eviction without their timestamps, which set members lack and a fast clock distorts.
#[derive(Debug)]
pub struct Eviction {
    /// This node's last write to each partition before the eviction. The writes of other members cannot be ordered in
    /// this way, because this node may still have been receiving their old ones.
    pub last_local_writes: BTreeMap<Partition, Dot>,
    /// The earliest date of a delete that the evicted node can have acknowledged as a minority, if it may serve as one.
    pub serves_from_ms: Option<u64>,
}

/// Returns the state that restores `copy`, if a late delete has replaced it with `successor`.
#[must_use]
pub fn restore_after_late_delete(
    mut copy: Session,
    successor: &Session,
    region: &ServingMajority,
    partition: Partition,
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
    let eviction = region.evicted.get(&author.replica)?;
    let last_local_write = eviction.last_local_writes.get(&partition)?;
    let deleted_at = generation.major_version_hlc;
    let is_unacknowledged = eviction.serves_from_ms.is_none_or(|ms| deleted_at < timestamp_from_wall_ms(ms));
    let follows_eviction = |origin: &Origin, seq: u64| {
        is_unacknowledged && *origin == last_local_write.origin && seq > last_local_write.seq
    };
    let is_later = |dot: Dot, hlc: u64| {
        follows_eviction(&dot.origin, dot.seq)
            || hlc > deleted_at && region.members.contains(&dot.origin.replica)
    };
    let mut additions =
        body.sets.values().flat_map(BTreeMap::values).map(|member| member.all_and_unremoved_add_vectors().0);
    let has_later_write = body.idle_timeout_ms.writes().iter().any(|write| is_later(write.dot, write.hlc))
        || body
            .attributes
            .values()
            .flat_map(|register| register.writes())
            .any(|write| is_later(write.dot, write.hlc))
        || additions.any(|dots| dots.iter().any(|dot| follows_eviction(dot.actor, dot.counter)));
    let is_late_delete = generation.was_deleted_since(copy.birth.redis_key_generation);
    if is_session || !copy.complete || !is_late_delete || !has_later_write {
        return None;
    }
    copy.birth.redis_key_generation = generation;
    copy.birth.created.origin = author;
    Some(copy)
}

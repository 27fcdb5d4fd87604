//! I28: a Redis delete is final.

use super::Invariant;
use crate::oracle::Oracle;
use crate::oracle::redis::{KeyHistory, Operation, Seen};
use crate::plan::redis::Family;
use crate::record::{Happening, RedisReply};

/// Checks that an acknowledged delete wins over every write that had not seen it, and that the logout rules
/// discard stale session writes.
pub(crate) struct RedisDeletes;

impl Invariant for RedisDeletes {
    fn id(&self) -> &'static str {
        "I28"
    }

    fn check(&mut self, _: u64, _: &Happening, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn finish(&mut self, oracle: &Oracle) -> Result<(), String> {
        oracle.check_redis_keys(check)
    }
}

fn check(history: &KeyHistory<'_>) -> Result<(), String> {
    for observation in &history.observations {
        let Seen::Exactly(Some(id)) = observation.seen else { continue };
        let Some(write) = history.operation(id) else { continue };
        let reader = observation.operation;
        // A delete that found nothing need not leave a tombstone.
        let found_key =
            |delete: &&Operation| !matches!(delete.reply, RedisReply::Nil | RedisReply::Integer(0));
        for delete in history.deletes().filter(found_key).filter(|delete| history.reaches(delete, reader)) {
            // Express sessions use the `never` rule, so no write may bring a deleted key back.
            let is_undone = history.key.family == Family::ExpressSession
                || is_stale_save(history, write, delete)
                || reader.is_final && loses_to(history, write, delete);
            if is_undone {
                return Err(format!("{reader} returned the value of {write} despite {delete}"));
            }
        }
    }
    Ok(())
}

/// Returns whether the `if_seen_absent` rule must discard a write: its connection read the session, which was
/// then deleted before the write.
fn is_stale_save(history: &KeyHistory<'_>, write: &Operation, delete: &Operation) -> bool {
    let is_stale = |read: &Operation| {
        matches!(read.reply, RedisReply::Text(_))
            && read.precedes(delete)
            && delete.precedes(write)
            && delete.request.region == write.request.region
            && history.health.is_one_server(read, write)
    };
    history.key.family == Family::PhpSession && history.read_before(write).is_some_and(is_stale)
}

/// Returns whether a write must lose to a delete, because it had seen neither that delete nor any delete that
/// may have a later timestamp.
fn loses_to(history: &KeyHistory<'_>, write: &Operation, delete: &Operation) -> bool {
    let is_unseen = |delete: &Operation| write.precedes(delete) || history.health.separates(delete, write);
    let is_older = |other: &Operation| other.end.us + history.skew_us() < delete.start.us;
    is_unseen(delete)
        && history.deletes().all(|other| is_unseen(other) || is_older(other))
        && history.health.are_clocks_sound(0, delete.end.us.max(write.end.us))
}

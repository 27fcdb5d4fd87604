//! I28: a Redis delete is final.

use super::Invariant;
use crate::internal::plan::redis::KeyKind;
use crate::internal::record::{RedisReply, RunEvent};
use crate::oracle::Oracle;
use crate::oracle::redis::{KeyHistory, ObservedValue, RedisOperation};

/// Checks that an acknowledged Redis delete wins over every concurrent write, and that a request that loaded
/// a session before its logout cannot save it again.
pub(crate) struct RedisDeleteInvariant;

impl Invariant for RedisDeleteInvariant {
    fn id(&self) -> &'static str {
        "I28"
    }

    fn check_event(&mut self, _: u64, _: &RunEvent, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        oracle.check_redis_keys(check_deletes_not_undone)
    }
}

fn check_deletes_not_undone(history: &KeyHistory<'_>) -> Result<(), String> {
    for observation in &history.observations {
        let ObservedValue::Exactly(Some(id)) = observation.observed_value else { continue };
        let Some(write) = history.operation_by_request_id(id) else { continue };
        let reader = observation.operation;
        // A delete that found nothing need not leave a tombstone.
        let found_key =
            |delete: &&RedisOperation| !matches!(delete.reply, RedisReply::Nil | RedisReply::Integer(0));
        for delete in history
            .delete_operations()
            .filter(found_key)
            .filter(|delete| history.must_write_be_visible(delete, reader))
        {
            // Express sessions use the `never` rule, so no write may bring a deleted key back.
            let is_undone = history.key.kind == KeyKind::ExpressSession
                || is_stale_write(history, write, delete)
                || reader.is_end_of_run_read && must_write_lose_to_delete(history, write, delete);
            if is_undone {
                return Err(format!("{reader} returned the value of {write} despite {delete}"));
            }
        }
    }
    Ok(())
}

/// Returns whether `write` would resurrect a PHP session: the same connection read the session, then `delete`
/// removed it, and then `write` saved it again. Nodes must discard such a write.
fn is_stale_write(history: &KeyHistory<'_>, write: &RedisOperation, delete: &RedisOperation) -> bool {
    let is_stale = |read: &RedisOperation| {
        matches!(read.reply, RedisReply::Text(_))
            && read.precedes(delete)
            && delete.precedes(write)
            && delete.request.region_index == write.request.region_index
            && history.cluster_health.must_both_ops_match_standalone_redis(read, write)
    };
    history.key.kind == KeyKind::PhpSession && history.preceding_read(write).is_some_and(is_stale)
}

/// Returns whether `delete` must win over a conflicting `write`, leaving the key deleted.
///
/// This requires that the writing node had seen neither `delete` nor any delete that may be newer.
fn must_write_lose_to_delete(
    history: &KeyHistory<'_>,
    write: &RedisOperation,
    delete: &RedisOperation,
) -> bool {
    let is_unseen = |delete: &RedisOperation| {
        write.precedes(delete) || history.cluster_health.was_partitioned_between(delete, write)
    };
    let is_older = |other: &RedisOperation| history.cluster_health.has_lower_timestamp(other, delete);
    is_unseen(delete) && history.delete_operations().all(|other| is_unseen(other) || is_older(other))
}

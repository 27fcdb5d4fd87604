//! I30: Redis commands, transactions and scripts are atomic in a region.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::redis::{KeyKind, WorkloadCommand};
use crate::internal::record::{RedisReply, RunEvent};
use crate::oracle::Oracle;
use crate::oracle::redis::{KeyHistory, ObservedValue, RedisOperation, ValueSeenInRedisReply};

/// Checks that Redis commands are atomic: counters are exact, no two commands replace the same version of a
/// key, and no client sees half of a transaction or a rename.
pub(crate) struct RedisAtomicityInvariant;

impl Invariant for RedisAtomicityInvariant {
    fn id(&self) -> &'static str {
        "I30"
    }

    fn check_event(&mut self, _: u64, _: &RunEvent, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        oracle.check_redis_keys(|history| match history.key.kind {
            // Atomicity is guaranteed only within a region, so skip keys that several regions write.
            _ if history.key.sole_writer_region.is_none() => Ok(()),
            KeyKind::Counter => check_counter_is_exact(history),
            KeyKind::AtomicKeyPair => {
                check_no_lost_updates(history)?;
                check_key_pair_writes_are_atomic(history)?;
                check_seen_transactions_stay(history)
            }
            KeyKind::RenamedKey => check_key_has_one_name(history),
            _ => check_no_lost_updates(history),
        })
    }
}

/// Fails if two atomic commands both read and replaced the same value of a string, hash field or set member.
/// This detects lost updates, two holders of one lock, and two `GETDEL`s that return the same value.
fn check_no_lost_updates(history: &KeyHistory<'_>) -> Result<(), String> {
    let mut successors: BTreeMap<(u8, Option<usize>), Vec<&RedisOperation>> = BTreeMap::new();
    for observation in &history.observations {
        let operation = observation.operation;
        // The version that an operation replaced is known only if exactly one write can explain its reply.
        let [source] = history.writes_that_could_explain_read(observation)[..] else { continue };
        if !history.certainly_overwrites_element(operation, observation.element_index) {
            continue;
        }
        let rivals =
            successors.entry((observation.element_index, source.map(|write| write.request.id))).or_default();
        if let Some(rival) = rivals
            .iter()
            .find(|rival| history.cluster_health.must_both_ops_match_standalone_redis(rival, operation))
        {
            return Err(format!("{rival} and {operation} both replaced the same version"));
        }
        rivals.push(operation);
    }
    Ok(())
}

/// Returns whether `reader` must see all or nothing of `write`, even if that has failed. Other regions receive a
/// transaction key by key, so they must have all of it only in the end.
fn must_be_atomic(history: &KeyHistory<'_>, write: &RedisOperation, reader: &RedisOperation) -> bool {
    let region = write.request.region_index;
    (reader.request.region_index == region || reader.is_end_of_run_read)
        && history.cluster_health.must_match_standalone_redis_during(
            (history.key.kind, region),
            write.sent_at.at_us.min(reader.sent_at.at_us),
            reader.acknowledged_at.at_us,
        )
}

fn writer_of<'a>(
    history: &KeyHistory<'a>,
    observation: &ValueSeenInRedisReply<'_>,
) -> Option<&'a RedisOperation> {
    let ObservedValue::Exactly(id) = observation.observed_value else { return None };
    history.operation_by_request_id(id?)
}

/// Fails if one reply has different values for two keys that are always written together with the same value.
fn check_key_pair_writes_are_atomic(history: &KeyHistory<'_>) -> Result<(), String> {
    for reply in history.observations.chunk_by(|a, b| a.operation.request.id == b.operation.request.id) {
        let [first, second] = reply else { continue };
        let reader = first.operation;
        let mut writers = reply.iter().filter_map(|observation| writer_of(history, observation));
        if first.observed_value != second.observed_value
            && writers.all(|it| must_be_atomic(history, it, reader))
        {
            return Err(format!("{reader} saw only one of two keys that were written atomically"));
        }
    }
    Ok(())
}

/// Fails if a client has seen a transaction, and a later reply shows either key as it was before.
fn check_seen_transactions_stay(history: &KeyHistory<'_>) -> Result<(), String> {
    for earlier in &history.observations {
        let Some(write) = writer_of(history, earlier) else { continue };
        for later in
            history.observations.iter().filter(|it| earlier.operation.acknowledged_at < it.operation.sent_at)
        {
            let reader = later.operation;
            let previous = writer_of(history, later);
            if previous.is_none_or(|previous| previous.precedes(write))
                && must_be_atomic(history, previous.unwrap_or(write), reader)
            {
                return Err(format!("{} saw {write}, but {reader} did not", earlier.operation));
            }
        }
    }
    Ok(())
}

/// Fails if a key that is only renamed has both of its names, or neither.
fn check_key_has_one_name(history: &KeyHistory<'_>) -> Result<(), String> {
    let is_creation = |operation: &&&RedisOperation| operation.request.command == WorkloadCommand::Set(None);
    let Some(creation) = history.operations.iter().find(is_creation) else { return Ok(()) };
    for reader in history.operations.iter().filter(|reader| must_be_atomic(history, creation, reader)) {
        let RedisReply::Array(values) = &reader.reply else { continue };
        let name_count = values.iter().filter(|value| **value != RedisReply::Nil).count();
        if name_count > 1 || name_count == 0 && creation.precedes(reader) {
            return Err(format!("{reader} found a renamed key under {name_count} names"));
        }
    }
    Ok(())
}

/// Fails if a counter lost an increment, counted more increments than were sent, or differs between regions
/// at the end of the run.
fn check_counter_is_exact(history: &KeyHistory<'_>) -> Result<(), String> {
    let increments =
        || history.operations.iter().filter(|other| other.request.command == WorkloadCommand::Increment);
    let mut final_count = None;
    for operation in history.operations.iter().filter(|operation| operation.is_acknowledged()) {
        let count =
            parse_counter_reply(operation).ok_or_else(|| format!("{operation} has a malformed reply"))?;
        if count > increments().filter(|increment| !operation.precedes(increment)).count() {
            return Err(format!("{operation} counts more increments than were sent"));
        }
        if operation.is_end_of_run_read
            && history.is_value_constant_during_final_reads()
            && *final_count.get_or_insert(count) != count
        {
            return Err(format!("{operation} disagrees with another region at the end of the run"));
        }
        for increment in increments().filter(|increment| increment.request.id != operation.request.id) {
            let Some(earlier_count) = parse_counter_reply(increment) else { continue };
            let from_us = increment.sent_at.at_us.min(operation.sent_at.at_us);
            let until_us = increment.acknowledged_at.at_us.max(operation.acknowledged_at.at_us);
            let is_lost = increment.precedes(operation) && count < earlier_count;
            let is_repeated = !operation.is_read() && count == earlier_count;
            if (is_lost || is_repeated)
                && history.cluster_health.must_match_standalone_redis_during(
                    (history.key.kind, increment.request.region_index),
                    from_us,
                    until_us,
                )
            {
                return Err(format!("the result of {operation} does not include {increment}"));
            }
        }
    }
    Ok(())
}

fn parse_counter_reply(operation: &RedisOperation) -> Option<usize> {
    match &operation.reply {
        RedisReply::Nil => Some(0),
        RedisReply::Integer(count) => usize::try_from(*count).ok(),
        RedisReply::Text(count) => count.parse().ok(),
        RedisReply::Array(_) | RedisReply::ErrorOrNoReply(_) => None,
    }
}

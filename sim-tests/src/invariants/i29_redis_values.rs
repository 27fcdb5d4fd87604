//! I29: Redis replies reflect the acknowledged writes, and all regions agree in the end.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::record::RunEvent;
use crate::oracle::Oracle;
use crate::oracle::redis::KeyHistory;

/// Checks that every Redis reply contains a value that some request wrote, and that no later write has
/// certainly replaced.
///
/// This detects invented values and lost writes. It also covers read-your-writes within a region, TTLs, and
/// the per-field merge of hashes and sets.
pub(crate) struct RedisValueInvariant;

impl Invariant for RedisValueInvariant {
    fn id(&self) -> &'static str {
        "I29"
    }

    fn check_event(&mut self, _: u64, _: &RunEvent, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        oracle.check_redis_keys(|history| {
            check_replies_match_writes(history).and_then(|()| check_final_reads_agree(history))
        })
    }
}

fn check_replies_match_writes(history: &KeyHistory<'_>) -> Result<(), String> {
    if let Some(operation) = history.operations_with_malformed_reply.first() {
        return Err(format!("{operation} has a malformed reply"));
    }
    let Some(unexplained) = history
        .observations
        .iter()
        .find(|observation| history.writes_that_could_explain_read(observation).is_empty())
    else {
        return Ok(());
    };
    let reader = unexplained.operation;
    let mut writes = history.operations.iter().rev();
    let latest = writes.find(|write| {
        history.certainly_overwrites_element(write, unexplained.element_index)
            && history.must_write_be_visible(write, reader)
    });
    let after = latest.map(|write| format!(" after {write}")).unwrap_or_default();
    Err(format!(
        "{reader} saw {:?} in slot {}, which no write explains{after}",
        unexplained.observed_value, unexplained.element_index
    ))
}

fn check_final_reads_agree(history: &KeyHistory<'_>) -> Result<(), String> {
    if !history.is_value_constant_during_final_reads() {
        return Ok(());
    }
    let mut first_by_slot = BTreeMap::new();
    for observation in
        history.observations.iter().filter(|observation| observation.operation.is_end_of_run_read)
    {
        let first = *first_by_slot.entry(observation.element_index).or_insert(observation);
        if first.observed_value != observation.observed_value {
            return Err(format!(
                "{} and {} disagree at the end of the run",
                first.operation, observation.operation
            ));
        }
    }
    Ok(())
}

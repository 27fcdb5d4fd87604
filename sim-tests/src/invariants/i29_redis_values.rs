//! I29: Redis replies reflect the acknowledged writes, and all regions agree in the end.

use std::collections::BTreeMap;

use super::Invariant;
use crate::oracle::Oracle;
use crate::oracle::redis::KeyHistory;
use crate::record::Happening;

/// Checks that every reply matches a write that has not been superseded.
///
/// This detects invented values and lost writes. It also covers read-your-writes within a region, TTLs, and
/// the per-field merge of hashes and sets.
pub(crate) struct RedisValues;

impl Invariant for RedisValues {
    fn id(&self) -> &'static str {
        "I29"
    }

    fn check(&mut self, _: u64, _: &Happening, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn finish(&mut self, oracle: &Oracle) -> Result<(), String> {
        oracle.check_redis_keys(|history| explained(history).and_then(|()| converged(history)))
    }
}

fn explained(history: &KeyHistory<'_>) -> Result<(), String> {
    if let Some(operation) = history.malformed.first() {
        return Err(format!("{operation} has a malformed reply"));
    }
    let Some(wrong) = history.observations.iter().find(|observation| history.sources(observation).is_empty())
    else {
        return Ok(());
    };
    let reader = wrong.operation;
    let mut writes = history.operations.iter().rev();
    let latest = writes.find(|write| history.overwrites(write, wrong.slot) && history.reaches(write, reader));
    let after = latest.map(|write| format!(" after {write}")).unwrap_or_default();
    Err(format!("{reader} saw {:?} in slot {}, which no write explains{after}", wrong.seen, wrong.slot))
}

fn converged(history: &KeyHistory<'_>) -> Result<(), String> {
    if !history.is_settled() {
        return Ok(());
    }
    let mut firsts = BTreeMap::new();
    for observation in history.observations.iter().filter(|observation| observation.operation.is_final) {
        let first = *firsts.entry(observation.slot).or_insert(observation);
        if first.seen != observation.seen {
            return Err(format!(
                "{} and {} disagree at the end of the run",
                first.operation, observation.operation
            ));
        }
    }
    Ok(())
}

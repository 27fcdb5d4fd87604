//! I31: Redis commands do not depend on other regions.

use std::collections::BTreeSet;

use super::Invariant;
use crate::internal::plan::redis::{KeyKind, WorkloadCommand};
use crate::internal::record::RunEvent;
use crate::oracle::Oracle;
use crate::oracle::redis::{KeyHistory, RedisOperation};

/// The latency limit for a Redis command in a healthy region. A command that waited for an unresponsive peer
/// exceeds it, because that wait takes 300 ms.
const COMMAND_LATENCY_US_MAX: u64 = 280_000;

/// Checks that Redis commands succeed promptly in a healthy region, whatever happens to other regions. Reads
/// of keys that the region may not store are exempt.
pub(crate) struct RedisRegionIndependenceInvariant;

impl Invariant for RedisRegionIndependenceInvariant {
    fn id(&self) -> &'static str {
        "I31"
    }

    fn check_event(&mut self, _: u64, _: &RunEvent, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        let may_wait = pipelines_that_may_query_other_regions(oracle)?;
        oracle.check_redis_keys(|history| {
            let is_late = |operation: &RedisOperation| {
                // Commands on one key run sequentially, so allow extra time for each earlier command in the
                // pipeline.
                let pipeline_position =
                    (operation.request.id - operation.request.pipeline_first_request_id) as u64;
                let turns = pipeline_position + competing_transaction_count(history, operation);
                operation.returned_at_us - operation.sent_at.at_us
                    > COMMAND_LATENCY_US_MAX + turns * COMMAND_LATENCY_US_MAX / 4
            };
            let violation = history.operations.iter().find(|operation| {
                (!operation.is_acknowledged() || is_late(operation))
                    && !operation.is_end_of_run_read
                    && !may_wait.contains(&operation.request.pipeline_first_request_id)
                    && history.cluster_health.was_region_healthy_during(operation)
            });
            violation.map_or(Ok(()), |operation| {
                Err(format!("{operation} failed or was too slow in a healthy region"))
            })
        })
    }
}

/// Returns how many other transactions may have had the locks of a key pair first. Each keeps them for several round trips
/// within the region.
fn competing_transaction_count(history: &KeyHistory<'_>, operation: &RedisOperation) -> u64 {
    let competes = |other: &&&RedisOperation| {
        history.key.kind == KeyKind::AtomicKeyPair
            && !other.is_read()
            && other.request.id != operation.request.id
            && other.sent_at.at_us < operation.returned_at_us
            && operation.sent_at.at_us < other.returned_at_us
    };
    history.operations.iter().filter(competes).count() as u64
}

/// Returns the first request ID of each pipeline with a read that may query other regions. Replies are sent in
/// order, so such a read may delay its whole pipeline. So may a write after a flush, which waits for the fastest clock.
pub(super) fn pipelines_that_may_query_other_regions(oracle: &Oracle) -> Result<BTreeSet<usize>, String> {
    let mut may_wait = BTreeSet::new();
    oracle.check_redis_keys(|history| {
        let remote = history.operations.iter().filter(|read| {
            history.key.kind == KeyKind::FlushedText
                || may_query_other_regions(read) && !must_region_have_key_or_tombstone(history, read)
        });
        may_wait.extend(remote.map(|read| read.request.pipeline_first_request_id));
        Ok(())
    })?;
    Ok(may_wait)
}

/// Returns whether a command queries other regions when its key is not found locally. Reads do so. `GETDEL`
/// does too, because it typically redeems a one-time token that another region may have written.
fn may_query_other_regions(operation: &RedisOperation) -> bool {
    operation.is_read() || operation.request.command == WorkloadCommand::GetDel
}

/// Returns whether the region that served `read` must already have the key or its tombstone, and so has no
/// need to query other regions. Only deleted Express and PHP sessions are guaranteed to leave a tombstone.
fn must_region_have_key_or_tombstone(history: &KeyHistory<'_>, read: &RedisOperation) -> bool {
    let is_session = matches!(history.key.kind, KeyKind::ExpressSession | KeyKind::PhpSession);
    let may_be_gone =
        matches!(history.key.kind, KeyKind::Set | KeyKind::Hash | KeyKind::SortedSet | KeyKind::RenamedKey)
            || history
                .operations
                .iter()
                .any(|other| (other.is_delete() || other.has_ttl()) && !read.precedes(other));
    let creates = |write: &RedisOperation| {
        !write.is_delete()
            && (history.certainly_overwrites_element(write, 0)
                || history.key.kind == KeyKind::Counter && !write.is_read())
    };
    (is_session || !may_be_gone)
        && history.operations.iter().any(|write| creates(write) && history.must_write_be_visible(write, read))
}

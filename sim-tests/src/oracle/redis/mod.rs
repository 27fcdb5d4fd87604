//! The history of Redis requests, and the model of which replies Sojourn's guarantees allow.

mod bad_node;
mod clocks;
mod effects;
mod exemptions;
mod health;
mod impairments;
mod time_span;
mod timeline;
mod versions;

use std::collections::BTreeMap;
use std::fmt;

pub(crate) use self::effects::ObservedValue;
pub(crate) use self::health::ClusterHealthHistory;
use self::timeline::Timeline;
pub(crate) use self::versions::{KeyHistory, ValueSeenInRedisReply};
use super::Oracle;
use crate::internal::plan::redis::{WorkloadCommand, WorkloadKey};
use crate::internal::record::{
    RecordedSimulationPhase, RedisReply, RedisRequest, RedisRequestCounts, RunEvent,
};

/// A point in time during a run. Many events have the same simulated time, so `event_sequence_number`
/// determines their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventTime {
    event_sequence_number: u64,
    pub(crate) at_us: u64,
}

/// A time that is later than every event of a run. It is the end time of requests that failed or got no
/// reply, because they may take effect at any later time.
// Half of the range leaves room to add durations without overflow.
const END_OF_TIME: EventTime = EventTime { event_sequence_number: u64::MAX, at_us: u64::MAX / 2 };

/// A Redis request together with its timing and reply.
#[derive(Clone, Debug)]
pub(crate) struct RedisOperation {
    pub(crate) request: RedisRequest,
    pub(crate) sent_at: EventTime,
    /// The time at which the request got a successful reply, or `END_OF_TIME` if it got none.
    pub(crate) acknowledged_at: EventTime,
    /// The time at which the client got a reply or stopped waiting, in microseconds.
    pub(crate) returned_at_us: u64,
    pub(crate) reply: RedisReply,
    /// Whether the request is a read that checks the key's final value at the end of the run, after all
    /// replicas have converged.
    pub(crate) is_end_of_run_read: bool,
}

impl RedisOperation {
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.acknowledged_at != END_OF_TIME
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(
            self.request.command,
            WorkloadCommand::Read
                | WorkloadCommand::WatchAndReadTwoKeys
                | WorkloadCommand::ReadOneOfTwoKeys(_)
        )
    }

    /// Returns whether the command may delete its key.
    pub(crate) fn is_delete(&self) -> bool {
        matches!(
            self.request.command,
            WorkloadCommand::Delete
                | WorkloadCommand::GetDel
                | WorkloadCommand::ReleaseLock(_)
                | WorkloadCommand::FlushDatabase
                | WorkloadCommand::FlushAll
        )
    }

    /// Returns whether this operation is known to have taken effect before `later`. Both operations must be
    /// on the same key.
    pub(crate) fn precedes(&self, later: &Self) -> bool {
        // Commands on one key in one connection run in order, even if the client pipelines them.
        let is_ahead_in_pipeline =
            self.request.connection_id == later.request.connection_id && self.request.id < later.request.id;
        self.acknowledged_at < later.sent_at || self.is_acknowledged() && is_ahead_in_pipeline
    }
}

impl fmt::Display for RedisOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RedisRequest { id, node, command, .. } = self.request;
        let start_s = self.sent_at.at_us as f64 / 1e6;
        let end_s = self.returned_at_us as f64 / 1e6;
        write!(
            f,
            "Redis request {id} ({command:?} at {node}, {start_s:.3} to {end_s:.3} s: {:?})",
            self.reply
        )
    }
}

/// The Redis requests, faults and node state changes of a run, which the Redis invariants check.
#[derive(Default)]
pub(crate) struct RedisHistory {
    operations_by_request_id: BTreeMap<usize, RedisOperation>,
    timeline: Timeline,
    last_event_sequence_number: u64,
    is_in_replica_comparison_phase: bool,
}

impl RedisHistory {
    pub(super) fn record_event(&mut self, at_us: u64, event: &RunEvent) {
        self.last_event_sequence_number += 1;
        let now = EventTime { event_sequence_number: self.last_event_sequence_number, at_us };
        match event {
            RunEvent::PhaseStarted(phase) => {
                self.is_in_replica_comparison_phase = *phase == RecordedSimulationPhase::ReplicaComparison;
            }
            RunEvent::RedisRequestSent(request) => {
                let operation = RedisOperation {
                    request: *request,
                    sent_at: now,
                    acknowledged_at: END_OF_TIME,
                    returned_at_us: at_us,
                    reply: RedisReply::ErrorOrNoReply("the run ended".to_owned()),
                    is_end_of_run_read: self.is_in_replica_comparison_phase,
                };
                self.operations_by_request_id.insert(request.id, operation);
            }
            RunEvent::RedisRequestCompleted { id, reply } => {
                let Some(operation) = self.operations_by_request_id.get_mut(id) else { return };
                operation.reply = reply.clone();
                operation.returned_at_us = at_us;
                if !matches!(reply, RedisReply::ErrorOrNoReply(_)) {
                    operation.acknowledged_at = now;
                }
            }
            RunEvent::NodeStateChanged { .. }
            | RunEvent::DiskDataLost { .. }
            | RunEvent::FaultStarted { .. }
            | RunEvent::ShutdownRequested { .. }
            | RunEvent::TimeSkipped { .. }
            | RunEvent::NodeAdded { .. }
            | RunEvent::FaultTookEffect { .. }
            | RunEvent::FaultEnded { .. } => self.timeline.events.push((at_us, event.clone())),
            _ => {}
        }
    }
}

impl Oracle {
    pub(crate) fn cluster_health(&self) -> ClusterHealthHistory {
        ClusterHealthHistory::new(&self.plan, &self.redis_history.timeline)
    }

    /// Runs `check` on the history of each Redis key. Returns the first error, prefixed with its key.
    pub(crate) fn check_redis_keys(
        &self,
        mut check: impl FnMut(&KeyHistory<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        if self.redis_history.operations_by_request_id.is_empty() {
            return Ok(());
        }
        let health = self.cluster_health();
        let mut by_key: BTreeMap<WorkloadKey, Vec<&RedisOperation>> = BTreeMap::new();
        for operation in self.redis_history.operations_by_request_id.values() {
            by_key.entry(operation.request.key).or_default().push(operation);
        }
        for (key, operations) in by_key {
            check(&KeyHistory::new(key, operations, self, &health))
                .map_err(|detail| format!("{key:?}: {detail}"))?;
        }
        Ok(())
    }

    pub(crate) fn redis_request_counts(&self) -> RedisRequestCounts {
        let mut counts = RedisRequestCounts::default();
        if self.redis_history.operations_by_request_id.is_empty() {
            return counts;
        }
        let health = self.cluster_health();
        for operation in self
            .redis_history
            .operations_by_request_id
            .values()
            .filter(|operation| !operation.is_end_of_run_read)
        {
            if !operation.is_acknowledged() {
                counts.unknown_outcome_count += 1;
                continue;
            }
            counts.acknowledged_count += 1;
            counts.count_with_single_server_semantics +=
                u64::from(health.must_both_ops_match_standalone_redis(operation, operation));
            counts.count_with_one_bad_neighbor += u64::from(health.must_serve_despite_bad_neighbor(
                operation.request.node,
                operation.sent_at.at_us,
                operation.returned_at_us,
            ));
            if !operation.is_read() {
                counts.faults_during_writes.extend(health.faults_active_throughout(operation));
            }
        }
        counts
    }
}

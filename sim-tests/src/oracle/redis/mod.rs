//! The history of Redis requests, and the model of which replies Sojourn's guarantees allow.

mod effects;
mod health;
mod versions;

use std::collections::BTreeMap;
use std::fmt;

pub(crate) use self::effects::ObservedValue;
pub(crate) use self::health::ClusterHealth;
pub(crate) use self::versions::KeyHistory;
use super::Oracle;
use crate::plan::NodeId;
use crate::plan::redis::{Command, Key};
use crate::record::{Phase, RedisCounts, RedisReply, RedisRequest, RunEvent};

/// A point in time during a run. Many events have the same simulated time, so `event_sequence_number`
/// determines their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    sequence: u64,
    pub(crate) at_us: u64,
}

/// A time that is later than every event of a run. It is the end time of requests that failed or got no
/// reply, because they may take effect at any later time.
// Half of the range leaves room to add durations without overflow.
const NEVER: Moment = Moment { sequence: u64::MAX, at_us: u64::MAX / 2 };

/// A Redis request together with its timing and reply.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) request: RedisRequest,
    pub(crate) start: Moment,
    /// The time at which the request got a successful reply, or `END_OF_TIME` if it got none.
    pub(crate) end: Moment,
    /// The time at which the client got a reply or stopped waiting, in microseconds.
    pub(crate) returned_us: u64,
    pub(crate) reply: RedisReply,
    /// Whether the request is one of the final reads, which are sent after all replicas have converged.
    pub(crate) is_final: bool,
}

impl Operation {
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.end != NEVER
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(self.request.command, Command::Read | Command::Watch)
    }

    /// Returns whether the command may delete its key.
    pub(crate) fn is_delete(&self) -> bool {
        matches!(self.request.command, Command::Delete | Command::GetDel | Command::ReleaseLock(_))
    }

    /// Returns whether this operation is known to have taken effect before `later`. Both operations must be
    /// on the same key.
    pub(crate) fn precedes(&self, later: &Self) -> bool {
        // Commands on one key in one connection run in order, even if the client pipelines them.
        let is_ahead_in_pipeline =
            self.request.connection == later.request.connection && self.request.id < later.request.id;
        self.end < later.start || self.is_acknowledged() && is_ahead_in_pipeline
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RedisRequest { id, node, command, .. } = self.request;
        let start_s = self.start.at_us as f64 / 1e6;
        let end_s = self.returned_us as f64 / 1e6;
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
    operations: BTreeMap<usize, Operation>,
    /// The fault, node state and disk loss events, each with its time in microseconds.
    events: Vec<(u64, RunEvent)>,
    /// For each node, the first time after cluster startup at which it reported that no rebalancing was in
    /// progress.
    layout_ready_us: BTreeMap<NodeId, u64>,
    event_sequence: u64,
    has_chaos_started: bool,
    is_comparison_phase: bool,
}

impl RedisHistory {
    pub(super) fn record_event(&mut self, at_us: u64, event: &RunEvent) {
        self.event_sequence += 1;
        let now = Moment { sequence: self.event_sequence, at_us };
        match event {
            RunEvent::PhaseStarted(phase) => {
                self.has_chaos_started |= *phase == Phase::Chaos;
                self.is_comparison_phase = *phase == Phase::Comparison;
            }
            RunEvent::NodeSampled { node, sample } => {
                let layout_ready_us = self.layout_ready_us.entry(*node).or_insert(NEVER.at_us);
                if self.has_chaos_started && !sample.is_rebalancing {
                    *layout_ready_us = at_us.min(*layout_ready_us);
                }
            }
            RunEvent::RedisRequestSent(request) => {
                let operation = Operation {
                    request: *request,
                    start: now,
                    end: NEVER,
                    returned_us: at_us,
                    reply: RedisReply::Failed("the run ended".to_owned()),
                    is_final: self.is_comparison_phase,
                };
                self.operations.insert(request.id, operation);
            }
            RunEvent::RedisRequestCompleted { id, reply } => {
                let Some(operation) = self.operations.get_mut(id) else { return };
                operation.reply = reply.clone();
                operation.returned_us = at_us;
                if !matches!(reply, RedisReply::Failed(_)) {
                    operation.end = now;
                }
            }
            RunEvent::NodeStateChanged { .. }
            | RunEvent::DiskDataLost { .. }
            | RunEvent::FaultStarted { .. }
            | RunEvent::FaultEnded { .. } => self.events.push((at_us, event.clone())),
            _ => {}
        }
    }
}

impl Oracle {
    /// Runs `check` on the history of each Redis key. Returns the first error, prefixed with its key.
    pub(crate) fn check_redis_keys(
        &self,
        mut check: impl FnMut(&KeyHistory<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        if self.redis.operations.is_empty() {
            return Ok(());
        }
        let health = ClusterHealth::new(&self.plan, &self.redis);
        let mut by_key: BTreeMap<Key, Vec<&Operation>> = BTreeMap::new();
        for operation in self.redis.operations.values() {
            by_key.entry(operation.request.key).or_default().push(operation);
        }
        for (key, operations) in by_key {
            check(&KeyHistory::new(key, operations, self, &health))
                .map_err(|detail| format!("{key:?}: {detail}"))?;
        }
        Ok(())
    }

    pub(crate) fn redis_counts(&self) -> RedisCounts {
        let mut counts = RedisCounts::default();
        if self.redis.operations.is_empty() {
            return counts;
        }
        let health = ClusterHealth::new(&self.plan, &self.redis);
        for operation in self.redis.operations.values().filter(|operation| !operation.is_final) {
            if !operation.is_acknowledged() {
                counts.unknown += 1;
                continue;
            }
            counts.acknowledged += 1;
            counts.non_exempt += u64::from(health.acts_as_single_server(operation, operation));
            if !operation.is_read() {
                counts.faults_during_writes.extend(health.faults_throughout(operation));
            }
        }
        counts
    }
}

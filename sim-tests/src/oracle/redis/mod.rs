//! The history of Redis requests, and the model of which replies Sojourn's guarantees allow.

mod effects;
mod health;
mod versions;

use std::collections::BTreeMap;
use std::fmt;

pub(crate) use self::effects::Seen;
pub(crate) use self::health::Health;
pub(crate) use self::versions::KeyHistory;
use super::Oracle;
use crate::plan::NodeId;
use crate::plan::redis::{Command, Key};
use crate::record::{Happening, Phase, RedisCounts, RedisReply, RedisRequest};

/// A point in time during a run. Many events share the same tick, so `sequence` determines their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    order: u64,
    pub(crate) us: u64,
}

/// The end time of a request that failed or got no reply. Such a request may take effect at any later time.
// Half of the range leaves room to add durations without overflow.
const NEVER: Moment = Moment { order: u64::MAX, us: u64::MAX / 2 };

/// A Redis request together with its timing and reply.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) request: RedisRequest,
    pub(crate) start: Moment,
    /// The time at which the request was acknowledged, or `NEVER` if it was not.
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

    /// Returns whether the command may delete the key, which starts a new generation.
    pub(crate) fn is_delete(&self) -> bool {
        matches!(self.request.command, Command::Delete | Command::Take | Command::Release(_))
    }

    /// Returns whether this operation is known to have taken effect before `later`, an operation on the same
    /// key.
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
        let start_s = self.start.us as f64 / 1e6;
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
pub(crate) struct History {
    operations: BTreeMap<usize, Operation>,
    /// The fault, node state and disk loss events, each with its time in microseconds.
    events: Vec<(u64, Happening)>,
    /// The time at which each node first reported that no rebalancing was in progress, after the chaos phase
    /// started.
    settled_us: BTreeMap<NodeId, u64>,
    order: u64,
    has_started: bool,
    is_final: bool,
}

impl History {
    pub(super) fn learn(&mut self, at_us: u64, happening: &Happening) {
        self.order += 1;
        let now = Moment { order: self.order, us: at_us };
        match happening {
            Happening::Phase(phase) => {
                self.has_started |= *phase == Phase::Chaos;
                self.is_final = *phase == Phase::Comparison;
            }
            Happening::Sampled { node, sample } => {
                let settled_us = self.settled_us.entry(*node).or_insert(NEVER.us);
                if self.has_started && !sample.is_rebalancing {
                    *settled_us = at_us.min(*settled_us);
                }
            }
            Happening::RedisSent(request) => {
                let operation = Operation {
                    request: *request,
                    start: now,
                    end: NEVER,
                    returned_us: at_us,
                    reply: RedisReply::Failed("the run ended".to_owned()),
                    is_final: self.is_final,
                };
                self.operations.insert(request.id, operation);
            }
            Happening::RedisAnswered { id, reply } => {
                let Some(operation) = self.operations.get_mut(id) else { return };
                operation.reply = reply.clone();
                operation.returned_us = at_us;
                if !matches!(reply, RedisReply::Failed(_)) {
                    operation.end = now;
                }
            }
            Happening::Node { .. }
            | Happening::DiskLost { .. }
            | Happening::FaultBegan { .. }
            | Happening::FaultEnded { .. } => self.events.push((at_us, happening.clone())),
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
        let health = Health::new(&self.plan, &self.redis);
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
        let health = Health::new(&self.plan, &self.redis);
        for operation in self.redis.operations.values().filter(|operation| !operation.is_final) {
            if !operation.is_acknowledged() {
                counts.unknown += 1;
                continue;
            }
            counts.acknowledged += 1;
            counts.strict += u64::from(health.is_one_server(operation, operation));
            if !operation.is_read() {
                counts.acknowledged_under.extend(health.faults_throughout(operation));
            }
        }
        counts
    }
}

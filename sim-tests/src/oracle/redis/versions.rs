//! Determines which writes a Redis reply may reflect.
//!
//! A write remains a possible source of every later reply until another write has certainly replaced it.
//! Replies are checked against writes and not against each other, because an unacknowledged write may be
//! visible on one node before another.

use super::effects::{self, ObservedValue, RedisElementValue};
use super::{ClusterHealthHistory, RedisOperation};
use crate::internal::plan::redis::{KeyKind, WorkloadCommand, WorkloadKey};
use crate::internal::record::RedisReply;
use crate::oracle::{Oracle, WritePersistence};

/// How long a node may keep processing a pipeline after its client has stopped waiting.
const ABANDONED_REQUEST_DURATION_US_MAX: u64 = 30_000_000;

/// A write to one element of a Redis key: its string value, a hash field or a set member.
struct RedisElementWrite<'a> {
    operation: &'a RedisOperation,
    element_index: u8,
    value: RedisElementValue,
    /// Whether the write definitely took effect: it was acknowledged, was not a no-op, and cannot have been
    /// discarded as a write to a logged-out session.
    is_certainly_applied: bool,
}

/// The value that a Redis reply showed for one element of a key: its string value, a hash field or a set
/// member.
pub(crate) struct ValueSeenInRedisReply<'a> {
    pub(crate) operation: &'a RedisOperation,
    pub(crate) element_index: u8,
    pub(crate) observed_value: ObservedValue,
}

/// All Redis operations on one key, together with what each wrote and what its reply revealed.
pub(crate) struct KeyHistory<'a> {
    pub(crate) key: WorkloadKey,
    /// The operations on the key, in the order in which they were sent.
    pub(crate) operations: Vec<&'a RedisOperation>,
    pub(crate) observations: Vec<ValueSeenInRedisReply<'a>>,
    /// The operations whose reply is not a valid Redis reply to their command.
    pub(crate) operations_with_malformed_reply: Vec<&'a RedisOperation>,
    pub(crate) cluster_health: &'a ClusterHealthHistory,
    writes: Vec<RedisElementWrite<'a>>,
    oracle: &'a Oracle,
}

impl<'a> KeyHistory<'a> {
    pub(super) fn new(
        key: WorkloadKey,
        operations: Vec<&'a RedisOperation>,
        oracle: &'a Oracle,
        cluster_health: &'a ClusterHealthHistory,
    ) -> Self {
        let mut history = Self {
            key,
            operations,
            observations: Vec::new(),
            operations_with_malformed_reply: Vec::new(),
            cluster_health,
            writes: Vec::new(),
            oracle,
        };
        for operation in history.operations.clone() {
            // `SADD` of a member that is present need not write anything.
            let is_noop = matches!(key.kind, KeyKind::Set | KeyKind::SortedSet)
                && operation.reply == RedisReply::Integer(0);
            let is_certainly_applied =
                operation.is_acknowledged() && !is_noop && !history.may_be_discarded_as_stale(operation);
            for (element_index, value) in effects::elements_written_by(operation) {
                history.writes.push(RedisElementWrite {
                    operation,
                    element_index,
                    value,
                    is_certainly_applied,
                });
            }
            if operation.is_acknowledged() {
                let Some(observed_value) =
                    effects::prior_values_implied_by_reply(operation, &history.operations)
                else {
                    history.operations_with_malformed_reply.push(operation);
                    continue;
                };
                history.observations.extend(observed_value.into_iter().map(
                    |(element_index, observed_value)| ValueSeenInRedisReply {
                        operation,
                        element_index,
                        observed_value,
                    },
                ));
            }
        }
        history
    }

    pub(crate) fn operation_by_request_id(&self, id: usize) -> Option<&'a RedisOperation> {
        self.operations.iter().copied().find(|operation| operation.request.id == id)
    }

    pub(crate) fn delete_operations(&self) -> impl Iterator<Item = &'a RedisOperation> {
        self.operations.iter().copied().filter(|operation| operation.is_delete())
    }

    /// Returns the read that directly preceded `operation` on the same key and connection. Returns `None` if
    /// there was no earlier operation, or if it was a write.
    pub(crate) fn preceding_read(&self, operation: &RedisOperation) -> Option<&'a RedisOperation> {
        self.earlier_operations_on_connection(operation).last().filter(|previous| previous.is_read())
    }

    /// Returns the writes that could have stored the value that a Redis reply showed. The list contains
    /// `None` if the reply is also consistent with the key never having been written.
    ///
    /// An empty list means that no write explains the reply, which is a consistency violation.
    pub(crate) fn writes_that_could_explain_read(
        &self,
        observation: &ValueSeenInRedisReply<'_>,
    ) -> Vec<Option<&'a RedisOperation>> {
        let reader = observation.operation;
        let writes = || {
            self.writes.iter().filter(|write| {
                write.element_index == observation.element_index
                    && write.operation.request.id != reader.request.id
                    && !reader.precedes(write.operation)
            })
        };
        let visible: Vec<_> = writes()
            .filter(|write| write.is_certainly_applied && self.must_write_be_visible(write.operation, reader))
            .collect();
        let mut sources = Vec::new();
        // The key's initial absence explains the reply only if the reader is not required to see any write.
        if visible.is_empty() && observation.observed_value.matches(None) {
            sources.push(None);
        }
        for write in writes() {
            let (may_be_live, may_have_expired) = self.possible_expiry_states(write.operation, reader);
            let matches = may_be_live && observation.observed_value.matches(write.value)
                || may_have_expired && observation.observed_value.matches(None);
            if matches && !visible.iter().any(|newer| self.certainly_supersedes(newer, write, reader)) {
                sources.push(Some(write.operation));
            }
        }
        sources
    }

    /// Returns whether `operation` is known to have overwritten the given element of the key. An element is a
    /// string value, a hash field or a set member.
    pub(crate) fn certainly_overwrites_element(&self, operation: &RedisOperation, element_index: u8) -> bool {
        let is_from_operation =
            |write: &RedisElementWrite<'_>| write.operation.request.id == operation.request.id;
        self.writes.iter().any(|write| {
            is_from_operation(write) && write.element_index == element_index && write.is_certainly_applied
        })
    }

    /// Returns whether the consistency guarantees require the operation `reader` to see `write`.
    ///
    /// This applies only to a write that precedes the read. Either their region had to behave like a single
    /// Redis server, or the write is durable and `reader` is one of the simulation's final reads.
    pub(crate) fn must_write_be_visible(&self, write: &RedisOperation, reader: &RedisOperation) -> bool {
        write.precedes(reader)
            && (self.cluster_health.must_both_ops_match_standalone_redis(write, reader)
                || reader.is_end_of_run_read && self.is_write_durable(write, reader))
    }

    /// Returns whether the key's value must stay constant while the end-of-run checks read it. Returns
    /// `false` if the key has a TTL, a timed-out write may still be applied, or those checks never read the
    /// key.
    pub(crate) fn is_value_constant_during_final_reads(&self) -> bool {
        let Some(first) = self.operations.iter().find(|operation| operation.is_end_of_run_read) else {
            return false;
        };
        let may_still_run = |write: &RedisOperation| {
            !write.is_read()
                && !write.is_acknowledged()
                && first.sent_at.at_us < write.sent_at.at_us + ABANDONED_REQUEST_DURATION_US_MAX
        };
        !self.operations.iter().any(|operation| operation.has_ttl() || may_still_run(operation))
    }

    /// Returns whether `write` is guaranteed to survive on some replica until the operation `reader` runs.
    /// Either of these conditions is enough:
    /// - The region had to behave like a single Redis server for the whole time.
    /// - No node that may store the write had a fault that could erase it.
    fn is_write_durable(&self, write: &RedisOperation, reader: &RedisOperation) -> bool {
        let region = write.request.region_index;
        let nodes = self.oracle.cluster_history();
        let retains = |node| {
            nodes.must_retain_write(
                node,
                WritePersistence::AwaitingLogSync,
                (write.sent_at.at_us, write.acknowledged_at.at_us),
                reader.acknowledged_at.at_us,
            )
        };
        // A region without a ready replica forwards the write to another region.
        let is_local = self.cluster_health.must_both_ops_match_standalone_redis(write, write);
        let mut holders =
            (0..self.oracle.plan().shape.regions.len()).filter(|other| *other == region || !is_local);
        self.cluster_health.must_match_standalone_redis_during(
            (self.key.kind, region),
            write.sent_at.at_us,
            reader.acknowledged_at.at_us,
        ) || holders.all(|holder| nodes.nodes_possibly_in_region(holder).all(retains))
    }

    /// Returns whether the write `newer` is known to have overwritten the write `older`, so that the
    /// operation `reader` must not return the older value.
    fn certainly_supersedes(
        &self,
        newer: &RedisElementWrite<'_>,
        older: &RedisElementWrite<'_>,
        reader: &RedisOperation,
    ) -> bool {
        // However late a release takes effect, it can delete only its own lock.
        if let WorkloadCommand::ReleaseLock(holder) = older.operation.request.command
            && let Some(acquisition) = self.operation_by_request_id(holder)
            && newer.value.is_some()
            && acquisition.precedes(newer.operation)
            && self.cluster_health.must_both_ops_match_standalone_redis(acquisition, reader)
        {
            return true;
        }
        if !older.operation.precedes(newer.operation) {
            return false;
        }
        // Across regions, the last writer wins only within one generation. A removal starts a new generation
        // or loses to a concurrent value, so timestamps decide only if the key has no removal or TTL.
        let wins_by_timestamp = || {
            reader.is_end_of_run_read
                && self.cluster_health.has_lower_timestamp(older.operation, newer.operation)
                && self.writes.iter().all(|write| write.value.is_some() && ttl_us(write.operation).is_none())
        };
        self.cluster_health.must_both_ops_match_standalone_redis(older.operation, newer.operation)
            || wins_by_timestamp()
    }

    /// Returns `(may_be_live, may_be_expired)`: whether the TTL that `write` set may still be running when
    /// the operation `reader` runs, and whether it may have elapsed. Both can be true, because the timing is
    /// not known exactly.
    fn possible_expiry_states(&self, write: &RedisOperation, reader: &RedisOperation) -> (bool, bool) {
        let Some(ttl_us) = ttl_us(write) else { return (true, false) };
        let skew_us =
            self.cluster_health.clock_skew_us_max(write.sent_at.at_us, reader.acknowledged_at.at_us);
        let may_be_live = reader.sent_at.at_us <= write.acknowledged_at.at_us + ttl_us + skew_us;
        (may_be_live, write.sent_at.at_us + ttl_us <= reader.acknowledged_at.at_us + skew_us)
    }

    /// Returns whether a node may have discarded `write` to keep it from re-creating a session that a logout
    /// had deleted.
    fn may_be_discarded_as_stale(&self, write: &RedisOperation) -> bool {
        let may_follow_delete =
            !write.is_delete() && self.delete_operations().any(|delete| !write.precedes(delete));
        match self.key.kind {
            KeyKind::ExpressSession => may_follow_delete,
            KeyKind::PhpSession => {
                let last_read =
                    self.earlier_operations_on_connection(write).filter(|earlier| earlier.is_read()).last();
                may_follow_delete && last_read.is_some_and(|read| read.reply != RedisReply::Nil)
            }
            _ => false,
        }
    }

    fn earlier_operations_on_connection(
        &self,
        operation: &RedisOperation,
    ) -> impl Iterator<Item = &'a RedisOperation> {
        let request = operation.request;
        let operations = self.operations.iter().copied();
        operations.filter(move |other| {
            other.request.connection_id == request.connection_id && other.request.id < request.id
        })
    }
}

impl RedisOperation {
    /// Returns whether the command may give its key a TTL that expires during the run.
    pub(crate) fn has_ttl(&self) -> bool {
        ttl_us(self).is_some()
    }
}

fn ttl_us(operation: &RedisOperation) -> Option<u64> {
    match operation.request.command {
        WorkloadCommand::Set(ttl_ms) | WorkloadCommand::SetIfAbsent(ttl_ms) => ttl_ms.map(|ms| ms * 1_000),
        _ => None,
    }
}

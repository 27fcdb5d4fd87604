//! Determines which writes a Redis reply may reflect.
//!
//! A write remains a possible source of every later reply until another write has certainly replaced it.
//! Replies are checked against writes and not against each other, because an unacknowledged write may be
//! visible on one node before another.

use super::effects::{self, ObservedValue, SlotValue};
use super::{ClusterHealth, Operation};
use crate::oracle::{Oracle, Persistence};
use crate::plan::redis::{Command, Key, KeyKind};
use crate::record::RedisReply;

/// How long a node may keep processing a pipeline after its client has stopped waiting.
const REQUEST_US_MAX: u64 = 30_000_000;

/// A Redis operation's write to one slot, which is a string, a hash field or a set member.
struct SlotWrite<'a> {
    operation: &'a Operation,
    slot: u8,
    value: SlotValue,
    /// Whether the write certainly took effect: it was acknowledged, was not a no-op, and cannot have been
    /// discarded as a stale save after a logout.
    is_certain: bool,
}

/// What one Redis reply reveals about one slot, which is a string, a hash field or a set member.
pub(crate) struct SlotObservation<'a> {
    pub(crate) operation: &'a Operation,
    pub(crate) slot: u8,
    pub(crate) observed: ObservedValue,
}

/// All Redis operations on one key, together with what each wrote and what its reply revealed.
pub(crate) struct KeyHistory<'a> {
    pub(crate) key: Key,
    /// The operations on the key, in the order in which they were sent.
    pub(crate) operations: Vec<&'a Operation>,
    pub(crate) observations: Vec<SlotObservation<'a>>,
    /// Operations with a reply that Redis never gives to their command.
    pub(crate) malformed: Vec<&'a Operation>,
    pub(crate) health: &'a ClusterHealth,
    writes: Vec<SlotWrite<'a>>,
    oracle: &'a Oracle,
}

impl<'a> KeyHistory<'a> {
    pub(super) fn new(
        key: Key,
        operations: Vec<&'a Operation>,
        oracle: &'a Oracle,
        health: &'a ClusterHealth,
    ) -> Self {
        let mut history = Self {
            key,
            operations,
            observations: Vec::new(),
            malformed: Vec::new(),
            health,
            writes: Vec::new(),
            oracle,
        };
        for operation in history.operations.clone() {
            // `SADD` of a member that is present need not write anything.
            let is_noop = key.kind == KeyKind::Set && operation.reply == RedisReply::Integer(0);
            let is_certain = operation.is_acknowledged() && !is_noop && !history.may_be_discarded(operation);
            for (slot, value) in effects::written_slots(operation) {
                history.writes.push(SlotWrite { operation, slot, value, is_certain });
            }
            if operation.is_acknowledged() {
                let Some(observed) = effects::observed_slots(operation, &history.operations) else {
                    history.malformed.push(operation);
                    continue;
                };
                history.observations.extend(observed.into_iter().map(|(slot, observed)| SlotObservation {
                    operation,
                    slot,
                    observed,
                }));
            }
        }
        history
    }

    pub(crate) fn operation(&self, id: usize) -> Option<&'a Operation> {
        self.operations.iter().copied().find(|operation| operation.request.id == id)
    }

    pub(crate) fn deletes(&self) -> impl Iterator<Item = &'a Operation> {
        self.operations.iter().copied().filter(|operation| operation.is_delete())
    }

    /// Returns the operation on this key that came immediately before `operation` on the same connection, if
    /// it was a read.
    pub(crate) fn preceding_read(&self, operation: &Operation) -> Option<&'a Operation> {
        self.earlier_on_connection(operation).last().filter(|previous| previous.is_read())
    }

    /// Returns the writes that may have produced the observed value. A `None` entry means that the reply can
    /// be explained by the key never having been written.
    ///
    /// An empty result means that the reply violates the guarantees.
    pub(crate) fn possible_sources(&self, observation: &SlotObservation<'_>) -> Vec<Option<&'a Operation>> {
        let reader = observation.operation;
        let writes = || {
            self.writes.iter().filter(|write| {
                write.slot == observation.slot
                    && write.operation.request.id != reader.request.id
                    && !reader.precedes(write.operation)
            })
        };
        let visible: Vec<_> = writes()
            .filter(|write| write.is_certain && self.must_be_visible(write.operation, reader))
            .collect();
        let mut sources = Vec::new();
        // The key's initial absence explains the reply only if the reader is not required to see any write.
        if visible.is_empty() && observation.observed.matches(None) {
            sources.push(None);
        }
        for write in writes() {
            let (may_be_live, may_have_expired) = self.possible_ttl_states(write.operation, reader);
            let matches = may_be_live && observation.observed.matches(write.value)
                || may_have_expired && observation.observed.matches(None);
            if matches && !visible.iter().any(|newer| self.supersedes(newer, write, reader)) {
                sources.push(Some(write.operation));
            }
        }
        sources
    }

    /// Returns whether `operation` certainly overwrote the string, hash field or set member with the number
    /// `slot`.
    pub(crate) fn overwrites(&self, operation: &Operation, slot: u8) -> bool {
        let is_from_operation = |write: &SlotWrite<'_>| write.operation.request.id == operation.request.id;
        self.writes.iter().any(|write| is_from_operation(write) && write.slot == slot && write.is_certain)
    }

    /// Returns whether a write must be visible to the node that served `reader`.
    pub(crate) fn must_be_visible(&self, write: &Operation, reader: &Operation) -> bool {
        write.precedes(reader)
            && (self.health.acts_as_single_server(write, reader)
                || reader.is_final && self.is_durable(write, reader))
    }

    /// Returns whether the key was read at the end of the run, and cannot have changed during those reads. A
    /// TTL or a timed-out write could have changed it.
    pub(crate) fn is_stable_during_final_reads(&self) -> bool {
        let Some(first) = self.operations.iter().find(|operation| operation.is_final) else { return false };
        let may_still_run = |write: &Operation| {
            !write.is_read()
                && !write.is_acknowledged()
                && first.start.at_us < write.start.at_us + REQUEST_US_MAX
        };
        !self.operations.iter().any(|operation| operation.has_ttl() || may_still_run(operation))
    }

    /// Returns the maximum difference between two healthy clocks, plus a margin for the limited resolution of
    /// simulated time.
    pub(crate) fn clock_skew_us_max(&self) -> u64 {
        self.oracle.plan().shape.clock_offset_ms_max * 1_000 + 20_000
    }

    /// Returns whether some replica must have kept `write` until `reader` ran. That is the case if the region
    /// always had a complete replica, or if no node that may store the write can have lost it.
    fn is_durable(&self, write: &Operation, reader: &Operation) -> bool {
        let region = write.request.region;
        let nodes = self.oracle.nodes();
        let retains = |node| {
            nodes.retains_write(
                node,
                Persistence::Logged,
                (write.start.at_us, write.end.at_us),
                reader.end.at_us,
            )
        };
        // A region without a ready replica forwards the write to another region.
        let is_local = self.health.acts_as_single_server(write, write);
        let mut holders =
            (0..self.oracle.plan().shape.regions.len()).filter(|other| *other == region || !is_local);
        self.health.acts_as_single_server_during(region, write.start.at_us, reader.end.at_us)
            || holders.all(|holder| nodes.nodes_in_region(holder).all(retains))
    }

    /// Returns whether `newer` has certainly replaced `older` from the point of view of `reader`.
    fn supersedes(&self, newer: &SlotWrite<'_>, older: &SlotWrite<'_>, reader: &Operation) -> bool {
        if !older.operation.precedes(newer.operation) {
            return false;
        }
        // Across regions, the last writer wins only within one generation. A removal starts a new generation
        // or loses to a concurrent value, so timestamps decide only if the key has no removal or TTL.
        let wins_by_timestamp = || {
            reader.is_final
                && older.operation.end.at_us + self.clock_skew_us_max() < newer.operation.start.at_us
                && self.writes.iter().all(|write| write.value.is_some() && ttl_us(write.operation).is_none())
                && self.health.were_clocks_healthy(0, newer.operation.end.at_us)
        };
        self.health.acts_as_single_server(older.operation, newer.operation) || wins_by_timestamp()
    }

    /// Returns `(may_be_live, may_be_expired)` for the value of `write` at the time of `reader`, based on the
    /// write's TTL.
    fn possible_ttl_states(&self, write: &Operation, reader: &Operation) -> (bool, bool) {
        let Some(ttl_us) = ttl_us(write) else { return (true, false) };
        if !self.health.were_clocks_healthy(write.start.at_us, reader.end.at_us) {
            return (true, true);
        }
        let may_be_live = reader.start.at_us <= write.end.at_us + ttl_us + self.clock_skew_us_max();
        (may_be_live, write.start.at_us + ttl_us <= reader.end.at_us + self.clock_skew_us_max())
    }

    /// Returns whether a node may have discarded `write` to keep it from restoring a session that was logged
    /// out.
    fn may_be_discarded(&self, write: &Operation) -> bool {
        let may_follow_delete = !write.is_delete() && self.deletes().any(|delete| !write.precedes(delete));
        match self.key.kind {
            KeyKind::ExpressSession => may_follow_delete,
            KeyKind::PhpSession => {
                let last_read = self.earlier_on_connection(write).filter(|earlier| earlier.is_read()).last();
                may_follow_delete && last_read.is_some_and(|read| read.reply != RedisReply::Nil)
            }
            _ => false,
        }
    }

    fn earlier_on_connection(&self, operation: &Operation) -> impl Iterator<Item = &'a Operation> {
        let request = operation.request;
        let operations = self.operations.iter().copied();
        operations.filter(move |other| {
            other.request.connection == request.connection && other.request.id < request.id
        })
    }
}

impl Operation {
    /// Returns whether the command may give its key a TTL that expires during the run.
    pub(crate) fn has_ttl(&self) -> bool {
        ttl_us(self).is_some()
    }
}

fn ttl_us(operation: &Operation) -> Option<u64> {
    match operation.request.command {
        Command::Set(ttl_ms) | Command::SetIfAbsent(ttl_ms) => ttl_ms.map(|ms| ms * 1_000),
        _ => None,
    }
}

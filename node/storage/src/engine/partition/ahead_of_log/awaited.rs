//! Tracks the deadlines of log entries whose writes a record already contains, and remembers the entries that
//! never arrived. This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Origin, VersionVector};

use super::{LOG_ENTRY_WAIT_TIMEOUT, vector_part_ahead_of};

/// Writes that arrived in a peer's full state, and whose log entries are still awaited. One value covers
/// either a single record, or all records that a peer is copying to this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct AwaitedWrites {
    /// The writes that the record definitely contains. It omits those that the partition had already received
    /// at the time of the merge.
    pub(super) known_contained_writes: VersionVector,
    awaited_by_origin: BTreeMap<Origin, AwaitedLogEntry>,
}

/// The newest write from one origin (node incarnation) that a record may contain, and the deadline by which
/// its log entry should arrive.
///
/// The deadline is extended only when a newer write is seen. Otherwise, a write that was lost with its node
/// would be awaited for as long as any peer reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct AwaitedLogEntry {
    seq: u64,
    deadline: Duration,
}

impl AwaitedWrites {
    /// Restores the state that a checkpoint saved. Deadlines are not persisted, so the caller must set them
    /// with [`Self::reset_deadlines`].
    pub(super) fn from_checkpoint(known_contained_writes: VersionVector, seen: VersionVector) -> Self {
        let awaited = |(origin, seq)| (origin, AwaitedLogEntry { seq, deadline: Duration::ZERO });
        Self { known_contained_writes, awaited_by_origin: seen.dots.into_iter().map(awaited).collect() }
    }

    pub(super) fn reset_deadlines(&mut self, now: Duration) {
        self.awaited_by_origin
            .values_mut()
            .for_each(|awaited| awaited.deadline = now + LOG_ENTRY_WAIT_TIMEOUT);
    }

    /// Starts waiting for the log entries of the writes in `ahead`. Also remembers that the record definitely
    /// contains the writes in `confirmed`, except for those that `received` already covers.
    pub(super) fn start_awaiting_writes(
        &mut self,
        confirmed: &VersionVector,
        ahead: &VersionVector,
        received: &VersionVector,
        now: Duration,
    ) {
        self.known_contained_writes.merge(vector_part_ahead_of(confirmed, received));
        for (origin, seq) in &ahead.dots {
            let awaited = self.awaited_by_origin.entry(*origin).or_default();
            if awaited.seq < *seq {
                *awaited = AwaitedLogEntry { seq: *seq, deadline: now + LOG_ENTRY_WAIT_TIMEOUT };
            }
        }
    }

    /// Drops the writes whose log entries have arrived or have timed out, and adds the timed-out ones to
    /// `abandoned`. Returns whether any writes remain.
    pub(super) fn retain_pending_writes(
        &mut self,
        received: &VersionVector,
        now: Duration,
        abandoned: &mut TimedOutWrites,
    ) -> bool {
        self.awaited_by_origin.retain(|origin, awaited| {
            let is_ahead = received.get(origin) < awaited.seq;
            if is_ahead && now >= awaited.deadline {
                abandoned.add(*origin, awaited.seq, received);
            }
            is_ahead && now < awaited.deadline
        });
        !self.awaited_by_origin.is_empty()
    }

    /// Returns the writes whose log entries have neither arrived nor timed out.
    pub(super) fn pending_writes(&self, received: &VersionVector, now: Duration) -> VersionVector {
        let ahead = self
            .awaited_by_origin
            .iter()
            .filter(|(origin, it)| received.get(origin) < it.seq && now < it.deadline);
        VersionVector { dots: ahead.map(|(origin, awaited)| (*origin, awaited.seq)).collect() }
    }

    /// Returns the latest deadline of any awaited write.
    pub(super) fn latest_deadline(&self) -> Duration {
        self.awaited_by_origin.values().map(|awaited| awaited.deadline).max().unwrap_or_default()
    }
}

/// The maximum number of origins (node incarnations) for which a timed-out write is remembered. At the limit,
/// the first origin in sort order is dropped.
const TIMED_OUT_ORIGINS_MAX: usize = 1_024;

/// The writes whose log entries did not arrive before their deadlines.
///
/// If more entries from the same origin (node incarnation) arrive later, delivery was only slow, and the
/// write can be awaited again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TimedOutWrites {
    latest_by_origin: BTreeMap<Origin, TimedOutWrite>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct TimedOutWrite {
    /// The highest sequence number whose log entry did not arrive in time.
    seq: u64,
    /// The highest sequence number that the partition had received from the same origin, without gaps, when
    /// the wait timed out.
    received_seq_at_timeout: u64,
}

impl TimedOutWrites {
    fn add(&mut self, origin: Origin, seq: u64, received: &VersionVector) {
        // Drop the origins that have made progress since their writes were abandoned.
        self.latest_by_origin
            .retain(|origin, abandoned| abandoned.received_seq_at_timeout == received.get(origin));
        let abandoned = self.latest_by_origin.entry(origin).or_default();
        *abandoned =
            TimedOutWrite { seq: abandoned.seq.max(seq), received_seq_at_timeout: received.get(&origin) };
        if self.latest_by_origin.len() > TIMED_OUT_ORIGINS_MAX {
            self.latest_by_origin.pop_first();
        }
    }

    /// Returns the writes in `seen` whose log entries have neither arrived nor timed out.
    pub(super) fn writes_still_expected(
        &self,
        seen: &VersionVector,
        received: &VersionVector,
    ) -> VersionVector {
        let mut ahead = vector_part_ahead_of(seen, received);
        ahead.dots.retain(|origin, seq| {
            let abandoned = self
                .latest_by_origin
                .get(origin)
                .filter(|abandoned| abandoned.received_seq_at_timeout == received.get(origin));
            abandoned.is_none_or(|abandoned| abandoned.seq < *seq)
        });
        ahead
    }
}

//! Tracks the deadlines of log entries whose writes a record already contains, and remembers the entries that
//! never arrived. This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Origin, VersionVector};

use super::{ENTRY_WAIT_MAX, uncovered_part};

/// Writes that arrived in a peer's full state, and whose log entries are still awaited. One value covers
/// either a single record, or all records that a peer is copying to this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct AwaitedWrites {
    /// The writes that the record definitely contains. It omits those that the partition had already received
    /// at the time of the merge.
    pub(super) confirmed: VersionVector,
    by_origin: BTreeMap<Origin, AwaitedEntry>,
}

/// The newest write from one origin (node incarnation) that a record may contain, and the deadline by which
/// its log entry should arrive.
///
/// The deadline is extended only when a newer write is seen. Otherwise, a write that was lost with its node
/// would be awaited for as long as any peer reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct AwaitedEntry {
    seq: u64,
    deadline: Duration,
}

impl AwaitedWrites {
    /// Restores the state that a checkpoint saved. Deadlines are not persisted, so the caller must set them
    /// with [`Self::reset_deadlines`].
    pub(super) fn from_checkpoint(confirmed: VersionVector, seen: VersionVector) -> Self {
        let awaited = |(origin, seq)| (origin, AwaitedEntry { seq, deadline: Duration::ZERO });
        Self { confirmed, by_origin: seen.dots.into_iter().map(awaited).collect() }
    }

    pub(super) fn reset_deadlines(&mut self, now: Duration) {
        self.by_origin.values_mut().for_each(|awaited| awaited.deadline = now + ENTRY_WAIT_MAX);
    }

    /// Starts waiting for the log entries of the writes in `ahead`. Also remembers that the record definitely
    /// contains the writes in `confirmed`, except for those that `received` already covers.
    pub(super) fn add_writes(
        &mut self,
        confirmed: &VersionVector,
        ahead: &VersionVector,
        received: &VersionVector,
        now: Duration,
    ) {
        self.confirmed.merge(uncovered_part(confirmed, received));
        for (origin, seq) in &ahead.dots {
            let awaited = self.by_origin.entry(*origin).or_default();
            if awaited.seq < *seq {
                *awaited = AwaitedEntry { seq: *seq, deadline: now + ENTRY_WAIT_MAX };
            }
        }
    }

    /// Drops the writes whose log entries have arrived or have timed out, and adds the timed-out ones to
    /// `abandoned`. Returns whether any writes remain.
    pub(super) fn retain_pending(
        &mut self,
        received: &VersionVector,
        now: Duration,
        abandoned: &mut AbandonedWrites,
    ) -> bool {
        self.by_origin.retain(|origin, awaited| {
            let is_ahead = received.get(origin) < awaited.seq;
            if is_ahead && now >= awaited.deadline {
                abandoned.add(*origin, awaited.seq, received);
            }
            is_ahead && now < awaited.deadline
        });
        !self.by_origin.is_empty()
    }

    /// Returns the writes whose log entries have neither arrived nor timed out.
    pub(super) fn pending_writes(&self, received: &VersionVector, now: Duration) -> VersionVector {
        let ahead =
            self.by_origin.iter().filter(|(origin, it)| received.get(origin) < it.seq && now < it.deadline);
        VersionVector { dots: ahead.map(|(origin, awaited)| (*origin, awaited.seq)).collect() }
    }

    /// Returns the latest deadline of any awaited write.
    pub(super) fn latest_deadline(&self) -> Duration {
        self.by_origin.values().map(|awaited| awaited.deadline).max().unwrap_or_default()
    }
}

/// The maximum number of origins (node incarnations) for which a timed-out write is remembered. At the limit,
/// the first origin in sort order is dropped.
const ORIGINS_MAX: usize = 1_024;

/// The writes whose log entries did not arrive before their deadlines.
///
/// If more entries from the same origin (node incarnation) arrive later, delivery was only slow, and the
/// write can be awaited again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct AbandonedWrites {
    by_origin: BTreeMap<Origin, AbandonedWrite>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct AbandonedWrite {
    /// The highest sequence number whose log entry did not arrive in time.
    seq: u64,
    /// The highest sequence number that the partition had received from the same origin, without gaps, when
    /// the wait timed out.
    received_seq: u64,
}

impl AbandonedWrites {
    fn add(&mut self, origin: Origin, seq: u64, received: &VersionVector) {
        // Drop the origins that have made progress since their writes were abandoned.
        self.by_origin.retain(|origin, abandoned| abandoned.received_seq == received.get(origin));
        let abandoned = self.by_origin.entry(origin).or_default();
        *abandoned = AbandonedWrite { seq: abandoned.seq.max(seq), received_seq: received.get(&origin) };
        if self.by_origin.len() > ORIGINS_MAX {
            self.by_origin.pop_first();
        }
    }

    /// Returns the writes in `seen` whose log entries have neither arrived nor timed out.
    pub(super) fn still_expected(&self, seen: &VersionVector, received: &VersionVector) -> VersionVector {
        let mut ahead = uncovered_part(seen, received);
        ahead.dots.retain(|origin, seq| {
            let abandoned =
                self.by_origin.get(origin).filter(|abandoned| abandoned.received_seq == received.get(origin));
            abandoned.is_none_or(|abandoned| abandoned.seq < *seq)
        });
        ahead
    }
}

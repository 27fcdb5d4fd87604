//! Tracks the deadlines of log entries whose writes a record already contains, and remembers the entries that
//! never arrived. This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Origin, VersionVector};

use super::{LOG_ENTRY_WAIT_TIMEOUT, exclude_received_writes};

/// The log entries that this node is waiting for, because their writes already arrived inside a peer's copy
/// of a record. One value tracks either a single record, or all records of a partition that a peer is copying
/// to this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct AwaitedLogEntries {
    /// The writes that the record definitely contains, because they were in a peer's copy that was merged
    /// into it. Writes whose log entries had already arrived by then are left out.
    pub(super) writes_known_to_be_in_record: VersionVector,
    newest_entry_by_origin: BTreeMap<Origin, AwaitedLogEntry>,
}

/// A log entry that this node is waiting for, and the deadline for its arrival. It is the newest write from
/// its origin (node incarnation) that a record may already contain.
///
/// The deadline is extended only when a newer write is seen. Otherwise, a write that was lost with its node
/// would be awaited for as long as any peer reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct AwaitedLogEntry {
    seq: u64,
    deadline: Duration,
}

impl AwaitedLogEntries {
    /// Recreates the awaited log entries from the version vectors that a checkpoint saved. `seen` has the
    /// newest awaited entry of each origin. Deadlines are not persisted, so the caller must set them with
    /// [`Self::reset_deadlines`].
    pub(super) fn from_checkpoint(writes_known_to_be_in_record: VersionVector, seen: VersionVector) -> Self {
        let awaited = |(origin, seq)| (origin, AwaitedLogEntry { seq, deadline: Duration::ZERO });
        Self {
            writes_known_to_be_in_record,
            newest_entry_by_origin: seen.dots.into_iter().map(awaited).collect(),
        }
    }

    pub(super) fn reset_deadlines(&mut self, now: Duration) {
        self.newest_entry_by_origin
            .values_mut()
            .for_each(|awaited| awaited.deadline = now + LOG_ENTRY_WAIT_TIMEOUT);
    }

    /// Starts waiting for the log entries of `writes_to_await`, and gives each new entry a deadline. Also
    /// remembers that the record definitely contains `guaranteed_writes`. `received` is the version vector of
    /// the log entries that have already arrived.
    pub(super) fn start_awaiting_entries(
        &mut self,
        guaranteed_writes: &VersionVector,
        writes_to_await: &VersionVector,
        received: &VersionVector,
        now: Duration,
    ) {
        self.writes_known_to_be_in_record.merge(exclude_received_writes(guaranteed_writes, received));
        for (origin, seq) in &writes_to_await.dots {
            let awaited = self.newest_entry_by_origin.entry(*origin).or_default();
            if awaited.seq < *seq {
                *awaited = AwaitedLogEntry { seq: *seq, deadline: now + LOG_ENTRY_WAIT_TIMEOUT };
            }
        }
    }

    /// Stops waiting for the log entries that have arrived (`received` covers them) or are past their
    /// deadlines. Adds the overdue entries to `timed_out`. Returns whether any entry is still awaited.
    pub(super) fn retain_entries_still_awaited(
        &mut self,
        received: &VersionVector,
        now: Duration,
        timed_out: &mut TimedOutLogEntries,
    ) -> bool {
        self.newest_entry_by_origin.retain(|origin, awaited| {
            let is_ahead = received.get(origin) < awaited.seq;
            if is_ahead && now >= awaited.deadline {
                timed_out.add(*origin, awaited.seq, received);
            }
            is_ahead && now < awaited.deadline
        });
        !self.newest_entry_by_origin.is_empty()
    }

    /// Returns a version vector of the log entries that are still awaited: `received` does not cover them,
    /// and their deadlines have not passed.
    pub(super) fn writes_still_awaiting_entries(
        &self,
        received: &VersionVector,
        now: Duration,
    ) -> VersionVector {
        let ahead = self
            .newest_entry_by_origin
            .iter()
            .filter(|(origin, it)| received.get(origin) < it.seq && now < it.deadline);
        VersionVector { dots: ahead.map(|(origin, awaited)| (*origin, awaited.seq)).collect() }
    }

    /// Returns the latest deadline of any awaited write.
    pub(super) fn latest_deadline(&self) -> Duration {
        self.newest_entry_by_origin.values().map(|awaited| awaited.deadline).max().unwrap_or_default()
    }
}

/// The maximum number of origins (node incarnations) for which this node remembers that it gave up waiting
/// for a log entry. At the limit, the first origin in sort order is forgotten.
const ORIGINS_WITH_TIMED_OUT_ENTRIES_MAX: usize = 1_024;

/// The log entries that this node gave up waiting for, because they did not arrive before their deadlines.
/// Remembering them prevents another wait for the same entry.
///
/// If more entries from the same origin (node incarnation) arrive later, delivery was only slow, and the
/// entry can be awaited again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TimedOutLogEntries {
    newest_entry_by_origin: BTreeMap<Origin, TimedOutLogEntry>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct TimedOutLogEntry {
    /// The highest sequence number whose log entry did not arrive in time.
    seq: u64,
    /// How far the partition had received this origin's log entries when the wait timed out, as a sequence
    /// number. If that number later grows, the origin is still delivering entries.
    last_received_seq_at_timeout: u64,
}

impl TimedOutLogEntries {
    fn add(&mut self, origin: Origin, seq: u64, received: &VersionVector) {
        // Drop the origins that have made progress since their writes were abandoned.
        self.newest_entry_by_origin
            .retain(|origin, abandoned| abandoned.last_received_seq_at_timeout == received.get(origin));
        let abandoned = self.newest_entry_by_origin.entry(origin).or_default();
        *abandoned = TimedOutLogEntry {
            seq: abandoned.seq.max(seq),
            last_received_seq_at_timeout: received.get(&origin),
        };
        if self.newest_entry_by_origin.len() > ORIGINS_WITH_TIMED_OUT_ENTRIES_MAX {
            self.newest_entry_by_origin.pop_first();
        }
    }

    /// Returns the part of `seen` whose log entries are still worth waiting for. It leaves out the entries
    /// that have arrived (`received` covers them), and those for which an earlier wait timed out.
    pub(super) fn exclude_received_and_timed_out(
        &self,
        seen: &VersionVector,
        received: &VersionVector,
    ) -> VersionVector {
        let mut ahead = exclude_received_writes(seen, received);
        ahead.dots.retain(|origin, seq| {
            let abandoned = self
                .newest_entry_by_origin
                .get(origin)
                .filter(|abandoned| abandoned.last_received_seq_at_timeout == received.get(origin));
            abandoned.is_none_or(|abandoned| abandoned.seq < *seq)
        });
        ahead
    }
}

//! Tracks the deadlines of log entries whose writes a record already contains, and remembers the entries that
//! never arrived. This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Origin, VersionVector};

use super::{LOG_ENTRY_WAIT_TIMEOUT, exclude_received_writes};

/// The replication log entries that have not arrived yet, although this node already received their writes by
/// copying a record from a peer. Covers either one record, or a whole partition that is being copied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct AwaitedLogEntries {
    /// The writes that definitely reached the record ahead of their log entries, through a merge with a
    /// peer's copy of the record.
    pub(super) writes_known_to_be_in_record: VersionVector,
    newest_entry_by_origin: BTreeMap<Origin, AwaitedLogEntry>,
}

/// A log entry that has not arrived yet, although a record may already contain its write. Only the newest
/// such entry from each origin (node incarnation) is tracked.
///
/// The arrival deadline is extended only when a newer write is seen. Otherwise, a write that was lost with
/// its node would be awaited for as long as any peer reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct AwaitedLogEntry {
    seq: u64,
    arrival_deadline: Duration,
}

impl AwaitedLogEntries {
    /// Restores, from a checkpoint, the list of log entries that this node is waiting for. Their writes
    /// already arrived inside a peer's copy of a record. `seen` has the highest sequence number to wait for
    /// from each writing node.
    ///
    /// The timeouts for these waits are not saved, so the caller must start them with
    /// [`Self::reset_arrival_deadlines`].
    pub(super) fn restore_from_checkpoint(
        writes_known_to_be_in_record: VersionVector,
        seen: VersionVector,
    ) -> Self {
        let awaited = |(origin, seq)| (origin, AwaitedLogEntry { seq, arrival_deadline: Duration::ZERO });
        Self {
            writes_known_to_be_in_record,
            newest_entry_by_origin: seen.dots.into_iter().map(awaited).collect(),
        }
    }

    pub(super) fn reset_arrival_deadlines(&mut self, now: Duration) {
        self.newest_entry_by_origin
            .values_mut()
            .for_each(|awaited| awaited.arrival_deadline = now + LOG_ENTRY_WAIT_TIMEOUT);
    }

    /// Starts waiting for the log entries of `writes_to_await`, with a timeout for each newly awaited entry.
    ///
    /// Also saves `guaranteed_writes`, the writes that the record is known to contain. It omits those in
    /// `received`, whose log entries have already arrived.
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
                *awaited = AwaitedLogEntry { seq: *seq, arrival_deadline: now + LOG_ENTRY_WAIT_TIMEOUT };
            }
        }
    }

    /// Stops waiting for the log entries that have arrived, according to the version vector `received`. Also
    /// gives up on overdue entries, and adds them to `timed_out`. Returns whether any entry is still awaited.
    pub(super) fn retain_entries_still_awaited(
        &mut self,
        received: &VersionVector,
        now: Duration,
        timed_out: &mut OverdueLogEntries,
    ) -> bool {
        self.newest_entry_by_origin.retain(|origin, awaited| {
            let is_ahead = received.get(origin) < awaited.seq;
            if is_ahead && now >= awaited.arrival_deadline {
                timed_out.record_timeout(*origin, awaited.seq, received);
            }
            is_ahead && now < awaited.arrival_deadline
        });
        !self.newest_entry_by_origin.is_empty()
    }

    /// Returns a version vector of the log entries that this node is still waiting for. It omits the entries
    /// that `received` covers, and those for which the wait has timed out.
    pub(super) fn vector_of_still_awaited_entries(
        &self,
        received: &VersionVector,
        now: Duration,
    ) -> VersionVector {
        let ahead = self
            .newest_entry_by_origin
            .iter()
            .filter(|(origin, it)| received.get(origin) < it.seq && now < it.arrival_deadline);
        VersionVector { dots: ahead.map(|(origin, awaited)| (*origin, awaited.seq)).collect() }
    }

    /// Returns the latest deadline of any awaited write.
    pub(super) fn latest_arrival_deadline(&self) -> Duration {
        self.newest_entry_by_origin.values().map(|awaited| awaited.arrival_deadline).max().unwrap_or_default()
    }
}

/// Limits the map of log entries that did not arrive in time, which has one item per origin (a node between
/// two restarts). When the map is full, the origin that sorts first is dropped.
const REMEMBERED_LOG_ENTRY_TIMEOUTS_MAX: usize = 1_024;

/// The replication log entries that did not arrive in time. This node expected them because it already got
/// their writes in a peer's copy of a record. They are remembered so that it does not wait for them again.
///
/// If the node incarnation that wrote an entry later delivers more entries, it was only slow, and the wait
/// may be repeated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct OverdueLogEntries {
    newest_entry_by_origin: BTreeMap<Origin, OverdueLogEntry>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct OverdueLogEntry {
    /// The highest sequence number whose log entry did not arrive in time.
    seq: u64,
    /// The sequence number up to which this node had received the writing node's log entries when it gave up
    /// on the missing entry. If more arrive later, replication was only slow.
    received_up_to_seq_at_timeout: u64,
}

impl OverdueLogEntries {
    fn record_timeout(&mut self, origin: Origin, seq: u64, received: &VersionVector) {
        // Drop the origins that have made progress since their writes were abandoned.
        self.newest_entry_by_origin
            .retain(|origin, abandoned| abandoned.received_up_to_seq_at_timeout == received.get(origin));
        let abandoned = self.newest_entry_by_origin.entry(origin).or_default();
        *abandoned = OverdueLogEntry {
            seq: abandoned.seq.max(seq),
            received_up_to_seq_at_timeout: received.get(&origin),
        };
        if self.newest_entry_by_origin.len() > REMEMBERED_LOG_ENTRY_TIMEOUTS_MAX {
            self.newest_entry_by_origin.pop_first();
        }
    }

    /// Returns the log entries that are still worth waiting for, as a version vector. These are the entries
    /// in `seen`, except those that are already in `received` and those for which an earlier wait timed out.
    pub(super) fn writes_worth_waiting_for(
        &self,
        seen: &VersionVector,
        received: &VersionVector,
    ) -> VersionVector {
        let mut ahead = exclude_received_writes(seen, received);
        ahead.dots.retain(|origin, seq| {
            let abandoned = self
                .newest_entry_by_origin
                .get(origin)
                .filter(|abandoned| abandoned.received_up_to_seq_at_timeout == received.get(origin));
            abandoned.is_none_or(|abandoned| abandoned.seq < *seq)
        });
        ahead
    }
}

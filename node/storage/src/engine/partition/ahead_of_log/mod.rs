//! Tracks writes that records contain before the corresponding log entries have arrived.
//!
//! A quorum read, a fetch of an incomplete record or a transfer merges a peer's state into a record. That state
//! may contain writes that the partition's version vector does not cover yet. A reader of the record still
//! sees those writes, so its causal token must include them. Otherwise, its next read in another region could
//! return older data.
//!
//! Checkpoints persist this information with the records, so it survives a restart. This module is pure: it
//! uses no clock, randomness or I/O.

mod awaited;
mod key_filter;

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::epoch::includes_all_writes;
use sojourn_model::session::{Key, VersionVector};

use crate::engine::codec::{ByteReader, MalformedDataError, put_number, put_version_vector};
use awaited::{AwaitedLogEntries, OverdueLogEntries};
use key_filter::KeyFilter;

/// The maximum number of records per partition that are waiting for log entries. A record waits when it was
/// copied from a peer before the log entries of its writes arrived. At the limit, the wait that would time
/// out first is abandoned.
const TRACKED_RECORDS_AHEAD_OF_LOG_MAX: usize = 1_024;

/// While a partition tracks fewer records than this, a transfer tracks each record that it changes. The further
/// records share one entry.
const TRANSFERRED_RECORDS_TRACKED_MAX: usize = 64;

/// How long a node waits for the log entry of a write that it has received only as part of a copied record. A
/// restart resets the timer.
///
/// During the wait, the node's causal tokens require that entry. The entry never arrives if its writer lost
/// it, so without this timeout, requests with those tokens would fail forever.
const LOG_ENTRY_WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// Tracks the writes that this node has applied before receiving their log entries. This happens when a peer
/// sends a full copy of a record.
///
/// Readers can already see these writes, but the partition's version vector does not cover them yet. They
/// must therefore be added to causal tokens.
///
/// In all methods, `received` is the partition's version vector.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::engine) struct WritesReceivedAheadOfLog {
    awaited_entries_by_record_key: BTreeMap<Key, AwaitedLogEntries>,
    /// The log entries that have yet to arrive for writes that a peer may have included in its copy of the
    /// whole partition.
    entries_awaited_for_partition_copy: Option<AwaitedLogEntries>,
    /// The records that may contain those writes. It is not persisted, so after a restart, any record may.
    records_in_partition_copy: Option<KeyFilter>,
    entries_no_longer_awaited: OverdueLogEntries,
}

impl WritesReceivedAheadOfLog {
    /// Tracks writes that reached the record at `key` through a merge with a peer's copy, ahead of their log
    /// entries. Causal tokens must include these writes until the entries arrive.
    ///
    /// `guaranteed_writes` and `possible_writes` are the lower and upper bounds on the writes in that copy.
    /// `received` is the partition's version vector.
    pub(super) fn track_writes_copied_from_peer(
        &mut self,
        key: Key,
        (guaranteed_writes, possible_writes): (&VersionVector, &VersionVector),
        received: &VersionVector,
        now: Duration,
    ) {
        if includes_all_writes(received, possible_writes) {
            return;
        }
        self.prune_record_writes_ahead_of_log(&key, received, now);
        let ahead = self.entries_no_longer_awaited.writes_worth_waiting_for(possible_writes, received);
        if ahead.dots.is_empty() {
            return;
        }
        if !self.awaited_entries_by_record_key.contains_key(&key) {
            self.untrack_oldest_record_if_full(received, now);
        }
        self.awaited_entries_by_record_key.entry(key).or_default().start_awaiting_entries(
            guaranteed_writes,
            &ahead,
            received,
            now,
        );
    }

    /// Tracks the writes that a transfer may have merged into the record at `key`.
    ///
    /// A repair changes few records. Tracking them separately keeps an entry that was lost with its writer out of the
    /// tokens of all other sessions, which no replica could satisfy.
    pub(super) fn track_writes_in_transferred_record(
        &mut self,
        key: Key,
        possible_writes: &VersionVector,
        received: &VersionVector,
        now: Duration,
    ) {
        if self.awaited_entries_by_record_key.len() < TRANSFERRED_RECORDS_TRACKED_MAX {
            self.track_writes_copied_from_peer(key, (&VersionVector::new(), possible_writes), received, now);
        } else {
            self.track_writes_in_partition_copy(key, possible_writes, received, now);
        }
    }

    fn track_writes_in_partition_copy(
        &mut self,
        key: Key,
        possible_writes: &VersionVector,
        received: &VersionVector,
        now: Duration,
    ) {
        self.prune_transfer_writes_ahead_of_log(received, now);
        let ahead = self.entries_no_longer_awaited.writes_worth_waiting_for(possible_writes, received);
        if !ahead.dots.is_empty() {
            if self.entries_awaited_for_partition_copy.is_none() {
                self.records_in_partition_copy = Some(KeyFilter::new());
            }
            self.records_in_partition_copy.iter_mut().for_each(|records| records.insert(&key));
            self.entries_awaited_for_partition_copy.get_or_insert_default().start_awaiting_entries(
                &VersionVector::new(),
                &ahead,
                received,
                now,
            );
        }
    }

    fn untrack_oldest_record_if_full(&mut self, received: &VersionVector, now: Duration) {
        if self.awaited_entries_by_record_key.len() < TRACKED_RECORDS_AHEAD_OF_LOG_MAX {
            return;
        }
        self.prune_arrived_and_timed_out_entries(received, now);
        if self.awaited_entries_by_record_key.len() >= TRACKED_RECORDS_AHEAD_OF_LOG_MAX {
            let oldest = self
                .awaited_entries_by_record_key
                .iter()
                .min_by_key(|(_, ahead)| ahead.latest_arrival_deadline())
                .map(|(key, _)| *key);
            oldest.and_then(|oldest| self.awaited_entries_by_record_key.remove(&oldest));
        }
    }

    /// Updates the list of log entries that this node is waiting for. Removes those that have arrived,
    /// according to `received`, and those whose wait has timed out.
    pub(super) fn prune_arrived_and_timed_out_entries(&mut self, received: &VersionVector, now: Duration) {
        self.prune_transfer_writes_ahead_of_log(received, now);
        self.awaited_entries_by_record_key.retain(|_, ahead| {
            ahead.retain_entries_still_awaited(received, now, &mut self.entries_no_longer_awaited)
        });
    }

    fn prune_transfer_writes_ahead_of_log(&mut self, received: &VersionVector, now: Duration) {
        self.entries_awaited_for_partition_copy.take_if(|ahead| {
            !ahead.retain_entries_still_awaited(received, now, &mut self.entries_no_longer_awaited)
        });
        self.records_in_partition_copy.take_if(|_| self.entries_awaited_for_partition_copy.is_none());
    }

    /// Stops waiting for log entries that have arrived or timed out. A node waits for a log entry after it
    /// has received the entry's write inside a peer's copy of a record.
    ///
    /// Checks the waits for the record at `key`, and also those from a transfer of the whole partition.
    fn prune_record_writes_ahead_of_log(&mut self, key: &Key, received: &VersionVector, now: Duration) {
        self.prune_transfer_writes_ahead_of_log(received, now);
        let ahead = self.awaited_entries_by_record_key.get_mut(key);
        if ahead.is_some_and(|ahead| {
            !ahead.retain_entries_still_awaited(received, now, &mut self.entries_no_longer_awaited)
        }) {
            self.awaited_entries_by_record_key.remove(key);
        }
    }

    /// Adds to `vector` the writes that the record at `key` may already contain, but whose log entries have
    /// not arrived yet. `received` is the partition's version vector.
    pub(super) fn extend_version_vector_for_record(
        &mut self,
        key: &Key,
        vector: &mut VersionVector,
        received: &VersionVector,
        now: impl FnOnce() -> Duration,
    ) {
        // Fast path: usually nothing is ahead of the log, and the clock does not have to be read.
        if self.entries_awaited_for_partition_copy.is_none()
            && !self.awaited_entries_by_record_key.contains_key(key)
        {
            return;
        }
        let now = now();
        self.prune_record_writes_ahead_of_log(key, received, now);
        let may_be_copied =
            |_: &_| self.records_in_partition_copy.as_ref().is_none_or(|it| it.may_contain(key));
        let copied = self.entries_awaited_for_partition_copy.iter().filter(may_be_copied);
        let ahead = copied.chain(self.awaited_entries_by_record_key.get(key));
        ahead.for_each(|ahead| vector.merge(ahead.vector_of_still_awaited_entries(received, now)));
    }

    /// Adds to `vector` every write whose log entry this partition is still waiting for. Records that were
    /// copied from peers may already contain these writes. `received` is the partition's version vector.
    pub(super) fn merge_all_into_version_vector(
        &self,
        vector: &mut VersionVector,
        received: &VersionVector,
        now: Duration,
    ) {
        let ahead =
            self.entries_awaited_for_partition_copy.iter().chain(self.awaited_entries_by_record_key.values());
        ahead.for_each(|ahead| vector.merge(ahead.vector_of_still_awaited_entries(received, now)));
    }

    /// Returns the writes in `required` that the record at `key` may still lack. Omits the writes that are
    /// known to have arrived early, in a peer's copy of the record. The caller must check the rest against
    /// the partition's version vector.
    ///
    /// Returns `None` if the record is not waiting for the log entries of any such early writes.
    pub(super) fn writes_possibly_missing_from_record(
        &self,
        key: &Key,
        required: &VersionVector,
    ) -> Option<VersionVector> {
        let ahead = self.awaited_entries_by_record_key.get(key)?;
        let unconfirmed_writes = required
            .dots
            .iter()
            .filter(|(origin, seq)| ahead.writes_known_to_be_in_record.get(origin) < **seq);
        Some(VersionVector { dots: unconfirmed_writes.map(|(origin, seq)| (*origin, *seq)).collect() })
    }

    /// Stops tracking the record `key`, because it was deleted. A record is tracked while it contains writes
    /// whose log entries have not arrived yet.
    pub(super) fn stop_tracking_deleted_record(&mut self, key: &Key) {
        self.awaited_entries_by_record_key.remove(key);
    }

    /// Notes that a record was lost on disk, so that it is no longer assumed to contain the writes that were
    /// copied from peers. This node keeps waiting for the log entries of those writes, because earlier
    /// readers may have seen them.
    pub(super) fn mark_record_lost(&mut self, key: &Key) {
        if let Some(ahead) = self.awaited_entries_by_record_key.get_mut(key) {
            ahead.writes_known_to_be_in_record = VersionVector::new();
        }
    }

    /// Restarts the timers that limit how long this node waits for the log entries of writes that it has
    /// already merged from a peer's records. Call this at startup, because the deadlines are not persisted.
    pub(in crate::engine) fn reset_arrival_deadlines(&mut self, now: Duration) {
        self.entries_awaited_for_partition_copy
            .iter_mut()
            .chain(self.awaited_entries_by_record_key.values_mut())
            .for_each(|ahead| ahead.reset_arrival_deadlines(now));
    }

    /// Encodes, for a checkpoint, the writes that arrived in a peer's copy of a record and whose log entries
    /// have not arrived yet.
    ///
    /// The format is:
    ///
    /// 1. A flag byte. If it is 1, a version vector follows, which lists such writes from a copy of the whole
    ///    partition.
    /// 2. The number of individually tracked records.
    /// 3. For each record: its key, a version vector of the writes that it definitely contains, and a version
    ///    vector of the writes that it may contain.
    pub(super) fn encode(&self, received: &VersionVector, now: Duration, out: &mut Vec<u8>) {
        let awaited = |ahead: &AwaitedLogEntries| {
            Some(ahead.vector_of_still_awaited_entries(received, now)).filter(|seen| !seen.dots.is_empty())
        };
        let transfer = self.entries_awaited_for_partition_copy.as_ref().and_then(awaited);
        out.push(u8::from(transfer.is_some()));
        transfer.iter().for_each(|seen| put_version_vector(out, seen));
        let records = self
            .awaited_entries_by_record_key
            .iter()
            .filter_map(|(key, ahead)| Some((key, ahead, awaited(ahead)?)));
        let records: Vec<_> = records.collect();
        put_number(out, records.len() as u64);
        for (key, ahead, seen) in records {
            out.extend_from_slice(&key.0);
            put_version_vector(out, &ahead.writes_known_to_be_in_record);
            put_version_vector(out, &seen);
        }
    }

    /// Restores the list of log entries that this node is waiting for, from the bytes that [`Self::encode`]
    /// wrote to a checkpoint.
    ///
    /// # Errors
    /// Returns [`MalformedDataError`] if the input is not a valid encoding.
    pub(super) fn decode(reader: &mut ByteReader) -> Result<Self, MalformedDataError> {
        let mut ahead_of_log = Self::default();
        if reader.read_byte()? != 0 {
            ahead_of_log.entries_awaited_for_partition_copy =
                Some(AwaitedLogEntries::restore_from_checkpoint(
                    VersionVector::new(),
                    reader.read_version_vector()?,
                ));
        }
        for _ in 0..reader.read_varint()? {
            let key = reader.read_key()?;
            let confirmed = reader.read_version_vector()?;
            let seen = reader.read_version_vector()?;
            ahead_of_log
                .awaited_entries_by_record_key
                .insert(key, AwaitedLogEntries::restore_from_checkpoint(confirmed, seen));
        }
        Ok(ahead_of_log)
    }
}

/// Returns the components of `vector` whose sequence numbers are higher than those in `received`.
fn exclude_received_writes(vector: &VersionVector, received: &VersionVector) -> VersionVector {
    let uncovered_part = vector.dots.iter().filter(|(origin, seq)| received.get(origin) < **seq);
    VersionVector { dots: uncovered_part.map(|(origin, seq)| (*origin, *seq)).collect() }
}

#[cfg(test)]
mod tests;

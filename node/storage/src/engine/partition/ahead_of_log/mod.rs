//! Tracks writes that records contain before the corresponding log entries have arrived.
//!
//! A quorum read, a fetch of a partial record or a transfer merges a peer's state into a record. That state
//! may contain writes that the partition's version vector does not cover yet. A reader of the record still
//! sees those writes, so its causal token must include them. Otherwise, its next read in another region could
//! return older data.
//!
//! Checkpoints persist this information with the records, so it survives a restart. This module is pure: it
//! uses no clock, randomness or I/O.

mod awaited;

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::epoch::covers;
use sojourn_model::session::{Key, VersionVector};

use crate::engine::codec::{ByteReader, MalformedDataError, put_number, put_version_vector};
use awaited::{AwaitedLogEntries, TimedOutLogEntries};

/// The maximum number of records per partition that can be waiting for the log entries of writes that they
/// already contain. At the limit, this node stops waiting for the record with the earliest deadline.
const RECORDS_AWAITING_LOG_ENTRIES_MAX: usize = 1_024;

/// How long to wait for a write's log entry after the write itself arrived inside a peer's copy of a record.
/// The wait starts over after a restart.
///
/// Causal tokens include the write during the wait. An entry that was lost with its node never arrives, so
/// without a timeout, requests with those tokens would never succeed.
const LOG_ENTRY_WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// Tracks the writes that arrived inside a peer's copy of a record, until their log entries arrive too. The
/// partition's version vector does not cover these writes yet. Readers can already see them, so causal tokens
/// must include them.
///
/// In all methods, `received` is the partition's version vector.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::engine) struct WritesAwaitingLogEntries {
    awaited_entries_by_record_key: BTreeMap<Key, AwaitedLogEntries>,
    /// The log entries that are awaited because a peer is copying the whole partition to this node (a
    /// transfer). Their writes may already be in any record.
    entries_awaited_for_transfer: Option<AwaitedLogEntries>,
    timed_out_entries: TimedOutLogEntries,
}

impl WritesAwaitingLogEntries {
    /// Remembers the writes in a peer's copy of the record at `key`, so that causal tokens include them until
    /// their log entries arrive.
    ///
    /// The copy definitely contains `guaranteed_writes`, and contains nothing beyond `possible_writes`.
    /// `received` is the partition's version vector.
    pub(super) fn track_writes_in_merged_peer_state(
        &mut self,
        key: Key,
        (guaranteed_writes, possible_writes): (&VersionVector, &VersionVector),
        received: &VersionVector,
        now: Duration,
    ) {
        if covers(received, possible_writes) {
            return;
        }
        self.prune_entries_awaited_for_record(&key, received, now);
        let ahead = self.timed_out_entries.exclude_received_and_timed_out(possible_writes, received);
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

    /// Remembers the writes in a batch of records from a peer, so that causal tokens include them until their
    /// log entries arrive. Call this before merging the batch.
    ///
    /// `possible_writes` covers every write that the batch may contain. `received` is the partition's version
    /// vector.
    pub(super) fn track_writes_in_incoming_transfer(
        &mut self,
        possible_writes: &VersionVector,
        received: &VersionVector,
        now: Duration,
    ) {
        self.prune_entries_awaited_for_transfer(received, now);
        let ahead = self.timed_out_entries.exclude_received_and_timed_out(possible_writes, received);
        if !ahead.dots.is_empty() {
            self.entries_awaited_for_transfer.get_or_insert_default().start_awaiting_entries(
                &VersionVector::new(),
                &ahead,
                received,
                now,
            );
        }
    }

    fn untrack_oldest_record_if_full(&mut self, received: &VersionVector, now: Duration) {
        if self.awaited_entries_by_record_key.len() < RECORDS_AWAITING_LOG_ENTRIES_MAX {
            return;
        }
        self.prune_arrived_and_timed_out_entries(received, now);
        if self.awaited_entries_by_record_key.len() >= RECORDS_AWAITING_LOG_ENTRIES_MAX {
            let oldest = self
                .awaited_entries_by_record_key
                .iter()
                .min_by_key(|(_, ahead)| ahead.latest_deadline())
                .map(|(key, _)| *key);
            oldest.and_then(|oldest| self.awaited_entries_by_record_key.remove(&oldest));
        }
    }

    /// Stops waiting for every log entry that has arrived (`received` covers it) or is past its deadline.
    fn prune_arrived_and_timed_out_entries(&mut self, received: &VersionVector, now: Duration) {
        self.prune_entries_awaited_for_transfer(received, now);
        self.awaited_entries_by_record_key.retain(|_, ahead| {
            ahead.retain_entries_still_awaited(received, now, &mut self.timed_out_entries)
        });
    }

    fn prune_entries_awaited_for_transfer(&mut self, received: &VersionVector, now: Duration) {
        self.entries_awaited_for_transfer
            .take_if(|ahead| !ahead.retain_entries_still_awaited(received, now, &mut self.timed_out_entries));
    }

    /// Stops waiting for the log entries of the record at `key` that have arrived or are past their
    /// deadlines. This includes the entries that are awaited for a copy of the whole partition, because their
    /// writes may be in any record.
    fn prune_entries_awaited_for_record(&mut self, key: &Key, received: &VersionVector, now: Duration) {
        self.prune_entries_awaited_for_transfer(received, now);
        let ahead = self.awaited_entries_by_record_key.get_mut(key);
        if ahead.is_some_and(|ahead| {
            !ahead.retain_entries_still_awaited(received, now, &mut self.timed_out_entries)
        }) {
            self.awaited_entries_by_record_key.remove(key);
        }
    }

    /// Adds to `vector` the writes that the record at `key` may already contain, but whose log entries have
    /// not arrived yet. `received` is the partition's version vector.
    pub(super) fn add_record_writes_to_vector(
        &mut self,
        key: &Key,
        vector: &mut VersionVector,
        received: &VersionVector,
        now: impl FnOnce() -> Duration,
    ) {
        // Fast path: usually nothing is ahead of the log, and the clock does not have to be read.
        if self.entries_awaited_for_transfer.is_none()
            && !self.awaited_entries_by_record_key.contains_key(key)
        {
            return;
        }
        let now = now();
        self.prune_entries_awaited_for_record(key, received, now);
        let ahead =
            self.entries_awaited_for_transfer.iter().chain(self.awaited_entries_by_record_key.get(key));
        ahead.for_each(|ahead| vector.merge(ahead.writes_still_awaiting_entries(received, now)));
    }

    /// Adds to `vector` the writes that any of the partition's records may already contain, but whose log
    /// entries have not arrived yet. `received` is the partition's version vector.
    pub(super) fn add_all_awaited_writes_to_vector(
        &self,
        vector: &mut VersionVector,
        received: &VersionVector,
        now: Duration,
    ) {
        let ahead =
            self.entries_awaited_for_transfer.iter().chain(self.awaited_entries_by_record_key.values());
        ahead.for_each(|ahead| vector.merge(ahead.writes_still_awaiting_entries(received, now)));
    }

    /// Returns the version vector `required`, minus the writes that the record at `key` definitely received
    /// inside a peer's copy. The caller must check the remaining writes against the partition's version
    /// vector. Returns `None` if the record is not waiting for any log entry.
    pub(super) fn exclude_writes_known_in_record(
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

    /// Stops waiting for the log entries of a record that was deleted.
    pub(super) fn remove_record(&mut self, key: &Key) {
        self.awaited_entries_by_record_key.remove(key);
    }

    /// Handles the loss of a record on disk, by forgetting which writes it definitely contained. Its log
    /// entries are still awaited, because earlier readers may have seen those writes.
    pub(super) fn mark_record_lost(&mut self, key: &Key) {
        if let Some(ahead) = self.awaited_entries_by_record_key.get_mut(key) {
            ahead.writes_known_to_be_in_record = VersionVector::new();
        }
    }

    /// Restarts the timeout of every log entry that has not arrived yet. Call this at startup, because the
    /// deadlines are not persisted.
    pub(in crate::engine) fn reset_deadlines(&mut self, now: Duration) {
        self.entries_awaited_for_transfer
            .iter_mut()
            .chain(self.awaited_entries_by_record_key.values_mut())
            .for_each(|ahead| ahead.reset_deadlines(now));
    }

    /// Encodes the writes that are still waiting for their log entries, so that a checkpoint can persist
    /// them.
    ///
    /// The format is:
    ///
    /// 1. A byte that is 1 while entries are awaited for a transfer (a copy of the partition from a peer),
    ///    and 0 otherwise. A 1 is followed by the version vector of those entries.
    /// 2. The number of records.
    /// 3. For each record: its key, a vector of the writes that it definitely contains, and a vector of those
    ///    that it may contain.
    pub(super) fn encode(&self, received: &VersionVector, now: Duration, out: &mut Vec<u8>) {
        let awaited = |ahead: &AwaitedLogEntries| {
            Some(ahead.writes_still_awaiting_entries(received, now)).filter(|seen| !seen.dots.is_empty())
        };
        let transfer = self.entries_awaited_for_transfer.as_ref().and_then(awaited);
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

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// Returns [`MalformedDataError`] if the input is not a valid encoding.
    pub(super) fn decode(reader: &mut ByteReader) -> Result<Self, MalformedDataError> {
        let mut ahead_of_log = Self::default();
        if reader.read_byte()? != 0 {
            ahead_of_log.entries_awaited_for_transfer =
                Some(AwaitedLogEntries::from_checkpoint(VersionVector::new(), reader.read_version_vector()?));
        }
        for _ in 0..reader.read_varint()? {
            let key = reader.read_key()?;
            let confirmed = reader.read_version_vector()?;
            let seen = reader.read_version_vector()?;
            ahead_of_log
                .awaited_entries_by_record_key
                .insert(key, AwaitedLogEntries::from_checkpoint(confirmed, seen));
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

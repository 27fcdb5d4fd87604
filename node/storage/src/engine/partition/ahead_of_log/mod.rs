//! Tracks writes that records contain before the corresponding log entries have arrived.
//!
//! A quorum read, a fetch of a partial record or a transfer merges a peer's state into a record. That state
//! may contain writes that the partition's version vector does not cover yet. A reader of the record still
//! sees those writes, so its causal token must include them. Otherwise, its next read in another region could
//! return older data.
//!
//! Checkpoints persist this information with the records, so it survives a restart. This module is pure: it
//! uses no clock, randomness or I/O.

mod ahead;

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::epoch::covers;
use sojourn_model::session::{Key, VersionVector};

use crate::engine::codec::{Malformed, Reader, put_number, put_vector};
use ahead::{Ahead, GivenUp};

/// The maximum number of tracked records per partition. At the limit, the record with the earliest deadline
/// is dropped.
const RECORDS_MAX: usize = 1_024;

/// How long to wait for a log entry, from the time its write was first seen in a record or from startup. An
/// entry that was lost with its origin never arrives, and causal tokens that include it would otherwise block
/// forever.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The writes that a partition's records contain, but that its version vector does not cover yet.
///
/// In all methods, `received` is the partition's version vector.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::engine) struct AheadOfLog {
    records: BTreeMap<Key, Ahead>,
    /// The writes that any record may contain, because a transfer has merged some records but has not
    /// finished.
    transfer: Option<Ahead>,
    given_up: GivenUp,
}

impl AheadOfLog {
    /// Records that a peer's state was merged into the record at `key`. The state contains all of the
    /// record's writes that `confirmed` covers, and no writes beyond `seen`.
    pub(super) fn note(
        &mut self,
        key: Key,
        (whole, seen): (&VersionVector, &VersionVector),
        held: &VersionVector,
        now: Duration,
    ) {
        if covers(held, seen) {
            return;
        }
        self.expire(&key, held, now);
        let ahead = self.given_up.may_come(seen, held);
        if ahead.dots.is_empty() {
            return;
        }
        if !self.records.contains_key(&key) {
            self.make_room(held, now);
        }
        self.records.entry(key).or_default().extend(whole, &ahead, held, now);
    }

    /// Records that a transfer is about to merge records that contain no writes beyond `seen`.
    pub(super) fn note_transfer(&mut self, seen: &VersionVector, held: &VersionVector, now: Duration) {
        self.expire_transfer(held, now);
        let ahead = self.given_up.may_come(seen, held);
        if !ahead.dots.is_empty() {
            self.transfer.get_or_insert_default().extend(&VersionVector::new(), &ahead, held, now);
        }
    }

    fn make_room(&mut self, held: &VersionVector, now: Duration) {
        if self.records.len() < RECORDS_MAX {
            return;
        }
        self.expire_all(held, now);
        if self.records.len() >= RECORDS_MAX {
            let oldest = self.records.iter().min_by_key(|(_, ahead)| ahead.until()).map(|(key, _)| *key);
            oldest.and_then(|oldest| self.records.remove(&oldest));
        }
    }

    /// Stops tracking the writes whose entries have arrived or have timed out.
    fn expire_all(&mut self, held: &VersionVector, now: Duration) {
        self.expire_transfer(held, now);
        self.records.retain(|_, ahead| ahead.expire(held, now, &mut self.given_up));
    }

    fn expire_transfer(&mut self, held: &VersionVector, now: Duration) {
        self.transfer.take_if(|ahead| !ahead.expire(held, now, &mut self.given_up));
    }

    /// Does the work of [`Self::expire_all`] for the transfer and for the record at `key` only.
    fn expire(&mut self, key: &Key, held: &VersionVector, now: Duration) {
        self.expire_transfer(held, now);
        let ahead = self.records.get_mut(key);
        if ahead.is_some_and(|ahead| !ahead.expire(held, now, &mut self.given_up)) {
            self.records.remove(key);
        }
    }

    /// Adds to `seen` the writes beyond `received` that a reader of this record may have seen.
    pub(super) fn extend(
        &mut self,
        key: &Key,
        seen: &mut VersionVector,
        held: &VersionVector,
        now: impl FnOnce() -> Duration,
    ) {
        // Fast path: usually nothing is ahead of the log, and the clock does not have to be read.
        if self.transfer.is_none() && !self.records.contains_key(key) {
            return;
        }
        let now = now();
        self.expire(key, held, now);
        let ahead = self.transfer.iter().chain(self.records.get(key));
        ahead.for_each(|ahead| seen.merge(ahead.awaited(held, now)));
    }

    /// Adds to `seen` the writes beyond `received` that any record may contain.
    pub(super) fn extend_all(&self, seen: &mut VersionVector, held: &VersionVector, now: Duration) {
        let ahead = self.transfer.iter().chain(self.records.values());
        ahead.for_each(|ahead| seen.merge(ahead.awaited(held, now)));
    }

    /// Returns the part of `required` that merged states are not known to have brought into the record. The
    /// partition's version vector must cover that part instead. Returns `None` if the record is not tracked.
    pub(super) fn lacked(&self, key: &Key, wanted: &VersionVector) -> Option<VersionVector> {
        let ahead = self.records.get(key)?;
        let lacked = wanted.dots.iter().filter(|(origin, seq)| ahead.whole.get(origin) < **seq);
        Some(VersionVector { dots: lacked.map(|(origin, seq)| (*origin, *seq)).collect() })
    }

    /// Stops tracking a record that was removed.
    pub(super) fn forget(&mut self, key: &Key) {
        self.records.remove(key);
    }

    /// Clears the confirmed writes of a record that was lost on disk. Its awaited writes are kept, because
    /// earlier readers may have seen them.
    pub(super) fn lose(&mut self, key: &Key) {
        if let Some(ahead) = self.records.get_mut(key) {
            ahead.whole = VersionVector::new();
        }
    }

    /// Restarts the timeout of every awaited entry. Call this at startup.
    pub(in crate::engine) fn wait_anew(&mut self, now: Duration) {
        self.transfer.iter_mut().chain(self.records.values_mut()).for_each(|ahead| ahead.wait_anew(now));
    }

    /// Encodes the writes that are still awaited.
    ///
    /// The encoding starts with 1 and the transfer's writes, or with 0 if there are none. The record count
    /// follows. Each record has its key, a vector of the writes that it definitely contains, and a vector of
    /// those that it may contain.
    pub(super) fn encode(&self, held: &VersionVector, now: Duration, out: &mut Vec<u8>) {
        let awaited = |ahead: &Ahead| Some(ahead.awaited(held, now)).filter(|seen| !seen.dots.is_empty());
        let transfer = self.transfer.as_ref().and_then(awaited);
        out.push(u8::from(transfer.is_some()));
        transfer.iter().for_each(|seen| put_vector(out, seen));
        let records = self.records.iter().filter_map(|(key, ahead)| Some((key, ahead, awaited(ahead)?)));
        let records: Vec<_> = records.collect();
        put_number(out, records.len() as u64);
        for (key, ahead, seen) in records {
            out.extend_from_slice(&key.0);
            put_vector(out, &ahead.whole);
            put_vector(out, &seen);
        }
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// Returns [`Malformed`] if the input is not a valid encoding.
    pub(super) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        let mut ahead_of_log = Self::default();
        if reader.byte()? != 0 {
            ahead_of_log.transfer = Some(Ahead::kept(VersionVector::new(), reader.vector()?));
        }
        for _ in 0..reader.number()? {
            let key = reader.key()?;
            let (whole, seen) = (reader.vector()?, reader.vector()?);
            ahead_of_log.records.insert(key, Ahead::kept(whole, seen));
        }
        Ok(ahead_of_log)
    }
}

/// Returns the entries of `vector` that `received` does not cover.
fn beyond(vector: &VersionVector, held: &VersionVector) -> VersionVector {
    let beyond = vector.dots.iter().filter(|(origin, seq)| held.get(origin) < **seq);
    VersionVector { dots: beyond.map(|(origin, seq)| (*origin, *seq)).collect() }
}

#[cfg(test)]
mod tests;

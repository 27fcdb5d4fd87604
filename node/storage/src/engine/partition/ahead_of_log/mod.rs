//! PURE. Writes that records contain before their log entries arrive.
//!
//! A quorum read, a fetch of a partial record, or a transfer merges a peer's state into a record.
//! That state may contain writes whose log entries have not arrived here, so the partition's
//! version vector does not name them. A reader of the record has seen these writes all the same. So
//! the causal token that it gets must name them: otherwise its next read, in another region, could
//! go back behind them. Checkpoints store this beside the records, so a restart does not forget it.

mod ahead;

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::epoch::covers;
use sojourn_model::session::{Key, VersionVector};

use crate::engine::codec::{Malformed, Reader, put_number, put_vector};
use ahead::{Ahead, GivenUp};

/// Records that are remembered for a partition. The one whose wait ends first is forgotten first.
const RECORDS_MAX: usize = 1_024;

/// How long an entry is awaited, from when it was first seen in a record or from the start. An
/// entry that was lost together with its writer never arrives, and tokens that name it would wait
/// for ever.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The writes that records of a partition hold ahead of its version vector.
///
/// In all methods `held` is the partition's version vector.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::engine) struct AheadOfLog {
    records: BTreeMap<Key, Ahead>,
    /// Writes that may be in any record, since some records have come by a transfer that has not
    /// ended.
    transfer: Option<Ahead>,
    given_up: GivenUp,
}

impl AheadOfLog {
    /// Notes that a record was merged with a state that contains all its writes that `whole` names,
    /// and no write that `seen` does not name.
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

    /// Notes that records are about to be merged which contain no write that `seen` does not name.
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

    /// Drops writes whose entries have arrived, and those that were awaited for too long.
    fn expire_all(&mut self, held: &VersionVector, now: Duration) {
        self.expire_transfer(held, now);
        self.records.retain(|_, ahead| ahead.expire(held, now, &mut self.given_up));
    }

    fn expire_transfer(&mut self, held: &VersionVector, now: Duration) {
        self.transfer.take_if(|ahead| !ahead.expire(held, now, &mut self.given_up));
    }

    /// As [`Self::expire_all`], for one record.
    fn expire(&mut self, key: &Key, held: &VersionVector, now: Duration) {
        self.expire_transfer(held, now);
        let ahead = self.records.get_mut(key);
        if ahead.is_some_and(|ahead| !ahead.expire(held, now, &mut self.given_up)) {
            self.records.remove(key);
        }
    }

    /// Adds to `seen` the writes that a reader of this record may have seen beyond `held`.
    pub(super) fn extend(
        &mut self,
        key: &Key,
        seen: &mut VersionVector,
        held: &VersionVector,
        now: impl FnOnce() -> Duration,
    ) {
        if self.transfer.is_none() && !self.records.contains_key(key) {
            return;
        }
        let now = now();
        self.expire(key, held, now);
        let ahead = self.transfer.iter().chain(self.records.get(key));
        ahead.for_each(|ahead| seen.merge(ahead.awaited(held, now)));
    }

    /// As [`Self::extend`], for a reader of all records.
    pub(super) fn extend_all(&self, seen: &mut VersionVector, held: &VersionVector, now: Duration) {
        let ahead = self.transfer.iter().chain(self.records.values());
        ahead.for_each(|ahead| seen.merge(ahead.awaited(held, now)));
    }

    /// The writes in `wanted` that a record may lack unless the partition has received them. None
    /// if nothing is noted of the record.
    pub(super) fn lacked(&self, key: &Key, wanted: &VersionVector) -> Option<VersionVector> {
        let ahead = self.records.get(key)?;
        let lacked = wanted.dots.iter().filter(|(origin, seq)| ahead.whole.get(origin) < **seq);
        Some(VersionVector { dots: lacked.map(|(origin, seq)| (*origin, *seq)).collect() })
    }

    /// Forgets a record that was removed.
    pub(super) fn forget(&mut self, key: &Key) {
        self.records.remove(key);
    }

    /// Notes that the disk has lost a record. Nothing is in it for certain any more, but its
    /// earlier readers have still seen what was.
    pub(super) fn lose(&mut self, key: &Key) {
        if let Some(ahead) = self.records.get_mut(key) {
            ahead.whole = VersionVector::new();
        }
    }

    /// After a start: gives all entries that are still awaited the full time again.
    pub(in crate::engine) fn wait_anew(&mut self, now: Duration) {
        self.transfer.iter_mut().chain(self.records.values_mut()).for_each(|ahead| ahead.wait_anew(now));
    }

    /// Encodes what is still awaited: 1 and the writes of a transfer, or 0; the number of records;
    /// for each record its key and two vectors, the writes that are in it for certain and those
    /// that may be.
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

    /// Decodes what [`Self::encode`] wrote.
    ///
    /// # Errors
    /// [`Malformed`] if it cannot have written these bytes.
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

/// The part of a vector that `held` does not name.
fn beyond(vector: &VersionVector, held: &VersionVector) -> VersionVector {
    let beyond = vector.dots.iter().filter(|(origin, seq)| held.get(origin) < **seq);
    VersionVector { dots: beyond.map(|(origin, seq)| (*origin, *seq)).collect() }
}

#[cfg(test)]
mod tests;

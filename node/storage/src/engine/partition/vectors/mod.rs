//! Tracks which log entries a partition has received from each origin.
//!
//! The contiguous prefix is the version vector that peers see. An out-of-order entry is tracked separately
//! until the gap before it is filled. Entries can therefore be reordered, duplicated or missing. If the only
//! node that had a gap's entries is lost, the gap is skipped once all peers confirm that they cannot fill it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod retire;

use std::collections::BTreeMap;

use sojourn_model::session::{Dot, Origin, Retired, VersionVector};

use super::ranges::Ranges;
use crate::engine::codec::{Malformed, Reader, put_number, put_origin, put_vector};

/// The maximum number of out-of-order ranges per partition. Entries that would need more ranges are dropped,
/// and gossip delivers them later.
const RANGES_MAX: usize = 65_536;

/// The maximum number of rejected dots that are remembered per partition. At the limit, the lowest dot is
/// dropped.
const REFUSED_MAX: usize = 1_024;

/// The maximum number of skipped ranges that are remembered per partition.
const SKIPPED_MAX: usize = 1_024;

/// How long the advertised vector excludes a rejected entry, so that a peer with an intact copy resends it,
/// in milliseconds. The time is limited because an entry that was corrupted at its origin would otherwise be
/// requested forever.
const REFUSED_ADVERTISED_MS: u64 = 20_000;

/// The outcome of adding a dot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum Added {
    /// The dot was added for the first time.
    New,
    /// The dot had already been received.
    Known,
    /// The dot was not added, because there are too many out-of-order ranges.
    Refused,
}

/// The set of dots that a partition has received, including gaps and rejected entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::engine) struct Vectors {
    contiguous: VersionVector,
    /// The dots that were received after a gap.
    early: Ranges,
    /// The dots that count toward `contiguous`, although no replica has their entries.
    skipped: Ranges,
    /// The dots that count toward `contiguous` or `out_of_order`, although their entries were rejected. Each
    /// maps to the time of its rejection in milliseconds since the Unix epoch, or to 0 right after decoding.
    refused: BTreeMap<Dot, u64>,
    /// The origins that are no longer tracked individually, because every replica has all of their entries.
    retired: Retired,
    /// The last sequence numbers of the most recently retired origins (see `retire`).
    last_seqs: VersionVector,
}

impl Vectors {
    /// Returns, for each origin, the sequence number up to which every entry was received, rejected or
    /// skipped.
    pub(in crate::engine) fn contiguous(&self) -> &VersionVector {
        &self.contiguous
    }

    /// Returns the version vector to send to peers. It equals [`Self::contiguous`], except that it stops
    /// before recently rejected entries so that peers resend them.
    pub(in crate::engine) fn advertised(&self, now_ms: u64) -> VersionVector {
        let mut advertised = self.contiguous.clone();
        for dot in self.recently_refused(now_ms) {
            if dot.seq <= 1 {
                advertised.dots.remove(&dot.origin);
            } else if advertised.get(&dot.origin) >= dot.seq {
                advertised.dots.insert(dot.origin, dot.seq - 1);
            }
        }
        advertised
    }

    /// Returns whether all writes in `required` were received. A recently rejected entry counts as missing,
    /// because a peer may still resend it.
    pub(super) fn covers(&self, wanted: &VersionVector, now_ms: u64) -> bool {
        self.missing(&self.contiguous, wanted).next().is_none()
            && self.recently_refused(now_ms).all(|dot| dot.seq > wanted.get(&dot.origin))
    }

    /// Returns the number of entries in `required` that [`Self::advertised`] does not cover.
    pub(in crate::engine) fn lacking(&self, wanted: &VersionVector, now_ms: impl FnOnce() -> u64) -> u64 {
        let advertised = (!self.refused.is_empty()).then(|| self.advertised(now_ms()));
        self.missing(advertised.as_ref().unwrap_or(&self.contiguous), wanted).fold(0, u64::saturating_add)
    }

    /// Returns the number of missing entries for each unretired origin for which `received` is behind
    /// `required`.
    fn missing(&self, held: &VersionVector, wanted: &VersionVector) -> impl Iterator<Item = u64> {
        let behind = wanted.dots.iter().filter(|(origin, seq)| held.get(origin) < **seq);
        behind
            .filter(|(origin, _)| !self.retired.contains(**origin))
            .map(|(origin, seq)| seq - held.get(origin))
    }

    /// Returns the dots in the contiguous prefix that were rejected within `REJECTED_RESEND_WINDOW_MS`.
    fn recently_refused(&self, now_ms: u64) -> impl Iterator<Item = &Dot> {
        let recent =
            self.refused.iter().filter(move |(_, since_ms)| now_ms < **since_ms + REFUSED_ADVERTISED_MS);
        recent.map(|(dot, _)| dot).filter(|dot| dot.seq <= self.contiguous.get(&dot.origin))
    }

    /// Returns the highest sequence number received from each origin, ignoring gaps. A reader of this replica
    /// may have seen any of these writes, so its causal token must include them.
    pub(in crate::engine) fn seen(&self) -> VersionVector {
        let mut seen = self.contiguous.clone();
        seen.dots.extend(self.early.highest());
        seen
    }

    /// Returns whether the entry for `dot` was received, and was neither rejected nor skipped.
    pub(in crate::engine) fn contains(&self, dot: Dot) -> bool {
        self.is_counted(dot) && !self.refused.contains_key(&dot) && !self.skipped.contains(dot)
    }

    /// Returns whether `dot` was received, rejected or skipped, or belongs to a retired origin.
    fn is_counted(&self, dot: Dot) -> bool {
        dot.seq <= self.contiguous.get(&dot.origin)
            || self.early.contains(dot)
            || self.retired.contains(dot.origin)
    }

    /// Returns whether any rejected or skipped dots are still remembered.
    pub(in crate::engine) fn lacks_some(&self) -> bool {
        !self.refused.is_empty() || self.skipped.count() > 0
    }

    /// Returns the lowest sequence number of `origin`, starting at `seq`, whose entry was received and not
    /// rejected.
    pub(in crate::engine) fn next_held(&self, origin: Origin, mut seq: u64) -> Option<u64> {
        loop {
            if seq > self.contiguous.get(&origin) {
                seq = self.early.next_from(origin, seq)?;
            }
            let dot = Dot { origin, seq };
            seq = match self.skipped.end_of(dot) {
                Some(last) => last.checked_add(1)?,
                None if self.refused.contains_key(&dot) => seq.checked_add(1)?,
                None => return Some(seq),
            };
        }
    }

    /// Returns the first gap of each origin as `(origin, first, last)`.
    pub(in crate::engine) fn gaps(&self) -> impl Iterator<Item = (Origin, u64, u64)> {
        self.early.lowest().map(|(origin, first, _)| (origin, self.contiguous.get(&origin) + 1, first - 1))
    }

    /// Returns whether `dot` is valid and [`Self::add`] has the capacity to track it.
    pub(in crate::engine) fn has_room_for(&self, dot: Dot) -> bool {
        dot.seq > 0
            && (self.early.count() < RANGES_MAX
                || dot.seq <= self.contiguous.get(&dot.origin).saturating_add(1))
    }

    pub(in crate::engine) fn add(&mut self, dot: Dot) -> Added {
        // A rejected or skipped dot already counts toward the vector, but its entry is new to this replica.
        if self.refused.remove(&dot).is_some() || self.skipped.remove(dot) {
            return Added::New;
        }
        if self.is_counted(dot) {
            return Added::Known;
        }
        if !self.has_room_for(dot) {
            return Added::Refused;
        }
        if dot.seq == self.contiguous.get(&dot.origin) + 1 || sojourn_model::injected_bug!(VectorSkipsHoles) {
            self.contiguous.dots.insert(dot.origin, dot.seq);
        } else {
            self.early.add(dot);
        }
        self.absorb(dot.origin);
        Added::New
    }

    /// Marks the entry for `dot` as rejected. The dot still counts toward the version vector, so it leaves no
    /// gap.
    pub(in crate::engine) fn refuse(&mut self, dot: Dot, now_ms: u64) {
        if self.add(dot) == Added::New {
            self.refused.insert(dot, now_ms);
        }
        if self.refused.len() > REFUSED_MAX {
            self.refused.pop_first();
        }
    }

    /// Skips a gap that no peer can fill. Its entries are still accepted if they arrive later. Returns false
    /// if `gap` is not its origin's first gap, or has changed in the meantime.
    pub(in crate::engine) fn skip(&mut self, gap: (Origin, u64, u64)) -> bool {
        if !self.gaps().any(|open| open == gap) {
            return false;
        }
        let (origin, first, last) = gap;
        self.skipped.add_range(origin, first, last);
        if self.skipped.count() > SKIPPED_MAX {
            self.skipped.remove_lowest();
        }
        self.contiguous.dots.insert(origin, last);
        self.absorb(origin);
        true
    }

    /// Restarts the resend window of every rejected entry. Call this at startup, because the rejection times
    /// are not persisted.
    pub(in crate::engine) fn advertise_refused_again(&mut self, now_ms: u64) {
        self.refused.values_mut().for_each(|since_ms| *since_ms = now_ms);
    }

    /// Marks all writes in `other` as received, after a completed transfer from a peer.
    pub(in crate::engine) fn join(&mut self, other: &VersionVector) {
        self.refused.retain(|dot, _| dot.seq > other.get(&dot.origin));
        for (origin, seq) in &other.dots {
            // The count of retired entries is derived from the floors, which `retire` receives separately.
            if *origin == Origin::RETIRED || self.retired.contains(*origin) {
                continue;
            }
            self.skipped.remove_up_to(*origin, *seq);
            if *seq > self.contiguous.get(origin) {
                self.contiguous.dots.insert(*origin, *seq);
                self.absorb(*origin);
            }
        }
    }

    /// Extends the contiguous prefix of `origin` with the out-of-order ranges that it has reached.
    fn absorb(&mut self, origin: Origin) {
        let reached = self.contiguous.get(&origin);
        let held = self.early.absorb(origin, reached);
        if held > reached {
            self.contiguous.dots.insert(origin, held);
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_vector(out, &self.contiguous);
        self.early.encode(out);
        self.skipped.encode(out);
        put_number(out, self.refused.len() as u64);
        for dot in self.refused.keys() {
            put_origin(out, dot.origin);
            put_number(out, dot.seq);
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        let mut vectors = Self { contiguous: reader.vector()?, ..Self::default() };
        (vectors.early, vectors.skipped) = (Ranges::decode(reader)?, Ranges::decode(reader)?);
        for _ in 0..reader.number()? {
            vectors.refused.insert(Dot { origin: reader.origin()?, seq: reader.number()? }, 0);
        }
        Ok(vectors)
    }
}

#[cfg(test)]
mod tests;

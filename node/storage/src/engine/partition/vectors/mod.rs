//! PURE. Which log entries a partition has received, by origin.
//!
//! The contiguous part is the version vector that peers see. An entry that arrives before an
//! earlier one of its origin is kept in ranges until the gap before it is filled. So entries may
//! arrive in any order, repeatedly, and with others missing. A gap that nobody can fill, since the
//! only node that had the entries is lost, is skipped once all peers have confirmed that.

mod retire;

use std::collections::BTreeMap;

use sojourn_model::session::{Dot, Origin, Retired, VersionVector};

use super::ranges::Ranges;
use crate::engine::codec::{Malformed, Reader, put_number, put_origin, put_vector};

/// Ranges beyond a gap that are kept for a partition. Entries that would need more are left to
/// gossip.
const RANGES_MAX: usize = 65_536;

/// Refused dots that are remembered for a partition; the lowest are forgotten first.
const REFUSED_MAX: usize = 1_024;

/// Skipped ranges that are remembered for a partition.
const SKIPPED_MAX: usize = 1_024;

/// How long the advertised vector stops before a refused entry, in milliseconds, so that a peer
/// with an intact copy sends it. After that the vector goes on: an entry that its origin itself has
/// damaged would be requested for ever.
const REFUSED_ADVERTISED_MS: u64 = 20_000;

/// The outcome of adding a dot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum Added {
    /// It was not held before.
    New,
    /// It was held already.
    Known,
    /// There are too many ranges beyond gaps already; it is not held.
    Refused,
}

/// The dots that a partition has received.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::engine) struct Vectors {
    contiguous: VersionVector,
    /// Held beyond a gap.
    early: Ranges,
    /// Counted in `contiguous`, but held by nobody.
    skipped: Ranges,
    /// Counted in `contiguous` or `early`, but refused and so not held. With the time of the
    /// refusal, in milliseconds since the Unix epoch; 0 if that was before the start.
    refused: BTreeMap<Dot, u64>,
    /// Origins that are in none of the above, because every replica has all their entries.
    retired: Retired,
    /// The last sequence numbers of the most recently retired origins; see `retire`.
    last_seqs: VersionVector,
}

impl Vectors {
    /// For each origin the number up to which every entry was received, refused or skipped.
    pub(in crate::engine) fn contiguous(&self) -> &VersionVector {
        &self.contiguous
    }

    /// The version vector for peers: as [`Self::contiguous`], but it stops before entries that were
    /// refused a short while ago, so that peers send them again.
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

    /// True if everything was received that `wanted` names, with no refused entry among it that
    /// peers may still send again.
    pub(super) fn covers(&self, wanted: &VersionVector, now_ms: u64) -> bool {
        self.missing(&self.contiguous, wanted).next().is_none()
            && self.recently_refused(now_ms).all(|dot| dot.seq > wanted.get(&dot.origin))
    }

    /// How many of the entries that `wanted` names are not in [`Self::advertised`].
    pub(in crate::engine) fn lacking(&self, wanted: &VersionVector, now_ms: impl FnOnce() -> u64) -> u64 {
        let advertised = (!self.refused.is_empty()).then(|| self.advertised(now_ms()));
        self.missing(advertised.as_ref().unwrap_or(&self.contiguous), wanted).fold(0, u64::saturating_add)
    }

    /// For each origin of which `held` lacks something, how many entries.
    fn missing(&self, held: &VersionVector, wanted: &VersionVector) -> impl Iterator<Item = u64> {
        let behind = wanted.dots.iter().filter(|(origin, seq)| held.get(origin) < **seq);
        behind
            .filter(|(origin, _)| !self.retired.contains(**origin))
            .map(|(origin, seq)| seq - held.get(origin))
    }

    /// Entries in the contiguous part that were refused a short while ago.
    fn recently_refused(&self, now_ms: u64) -> impl Iterator<Item = &Dot> {
        let recent =
            self.refused.iter().filter(move |(_, since_ms)| now_ms < **since_ms + REFUSED_ADVERTISED_MS);
        recent.map(|(dot, _)| dot).filter(|dot| dot.seq <= self.contiguous.get(&dot.origin))
    }

    /// The highest number received of each origin, whether or not there is a gap before it. A
    /// reader of this replica may have seen all of these writes, so its causal token must name
    /// them.
    pub(in crate::engine) fn seen(&self) -> VersionVector {
        let mut seen = self.contiguous.clone();
        seen.dots.extend(self.early.highest());
        seen
    }

    pub(in crate::engine) fn contains(&self, dot: Dot) -> bool {
        self.is_counted(dot) && !self.refused.contains_key(&dot) && !self.skipped.contains(dot)
    }

    fn is_counted(&self, dot: Dot) -> bool {
        dot.seq <= self.contiguous.get(&dot.origin)
            || self.early.contains(dot)
            || self.retired.contains(dot.origin)
    }

    /// True if dots are counted that are not held, as far as that is remembered.
    pub(in crate::engine) fn lacks_some(&self) -> bool {
        !self.refused.is_empty() || self.skipped.count() > 0
    }

    /// The first number of an origin that is held and not below `seq`.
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

    /// The first gap of each origin, with its first and last number.
    pub(in crate::engine) fn gaps(&self) -> impl Iterator<Item = (Origin, u64, u64)> {
        self.early.lowest().map(|(origin, first, _)| (origin, self.contiguous.get(&origin) + 1, first - 1))
    }

    /// True if [`Self::add`] would not refuse this dot.
    pub(in crate::engine) fn has_room_for(&self, dot: Dot) -> bool {
        dot.seq > 0
            && (self.early.count() < RANGES_MAX
                || dot.seq <= self.contiguous.get(&dot.origin).saturating_add(1))
    }

    pub(in crate::engine) fn add(&mut self, dot: Dot) -> Added {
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

    /// Counts a dot whose entry was refused, so that it leaves no gap, without holding it.
    pub(in crate::engine) fn refuse(&mut self, dot: Dot, now_ms: u64) {
        if self.add(dot) == Added::New {
            self.refused.insert(dot, now_ms);
        }
        if self.refused.len() > REFUSED_MAX {
            self.refused.pop_first();
        }
    }

    /// Skips a gap that no peer can fill. Entries of it that arrive all the same are taken. False
    /// if the gap is not the first one of its origin, or has changed meanwhile.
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

    /// After a start: stops the advertised vector before refused entries for the full time again.
    /// Nobody knows for how long it had done so before.
    pub(in crate::engine) fn advertise_refused_again(&mut self, now_ms: u64) {
        self.refused.values_mut().for_each(|since_ms| *since_ms = now_ms);
    }

    /// Counts everything that a full transfer from a peer has brought.
    pub(in crate::engine) fn join(&mut self, other: &VersionVector) {
        self.refused.retain(|dot, _| dot.seq > other.get(&dot.origin));
        for (origin, seq) in &other.dots {
            // The count of retired entries follows from the floors, which `retire` takes separately.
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

    /// Moves ranges into the contiguous part once it has reached them.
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

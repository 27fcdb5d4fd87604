//! PURE. Log entries that a record holds before they arrive: how long they are awaited, and which
//! never came.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Origin, VersionVector};

use super::{WAIT_MAX, beyond};

/// The writes that a record holds ahead of the log, or that any of the records of a transfer may
/// hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ahead {
    /// Writes that are in the record for certain. Those that the partition held already when they
    /// were noted are left out.
    pub(super) whole: VersionVector,
    seen: BTreeMap<Origin, Awaited>,
}

/// The highest write of one origin that may be in the record. The time to wait begins again only
/// when a higher one is seen. Otherwise a write that was lost together with its writer would be
/// awaited for as long as any peer names it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Awaited {
    seq: u64,
    until: Duration,
}

impl Ahead {
    /// What a checkpoint has kept. The time to wait begins with [`Self::wait_anew`]: nobody knows
    /// how much of it had passed before the restart.
    pub(super) fn kept(whole: VersionVector, seen: VersionVector) -> Self {
        let awaited = |(origin, seq)| (origin, Awaited { seq, until: Duration::ZERO });
        Self { whole, seen: seen.dots.into_iter().map(awaited).collect() }
    }

    pub(super) fn wait_anew(&mut self, now: Duration) {
        self.seen.values_mut().for_each(|awaited| awaited.until = now + WAIT_MAX);
    }

    /// Adds writes that the partition does not hold.
    pub(super) fn extend(
        &mut self,
        whole: &VersionVector,
        ahead: &VersionVector,
        held: &VersionVector,
        now: Duration,
    ) {
        self.whole.merge(beyond(whole, held));
        for (origin, seq) in &ahead.dots {
            let awaited = self.seen.entry(*origin).or_default();
            if awaited.seq < *seq {
                *awaited = Awaited { seq: *seq, until: now + WAIT_MAX };
            }
        }
    }

    /// Drops writes whose entries have arrived, and those that were awaited for too long. False if
    /// nothing is left.
    pub(super) fn expire(&mut self, held: &VersionVector, now: Duration, given_up: &mut GivenUp) -> bool {
        self.seen.retain(|origin, awaited| {
            let is_ahead = held.get(origin) < awaited.seq;
            if is_ahead && now >= awaited.until {
                given_up.add(*origin, awaited.seq, held);
            }
            is_ahead && now < awaited.until
        });
        !self.seen.is_empty()
    }

    /// The writes that are still awaited.
    pub(super) fn awaited(&self, held: &VersionVector, now: Duration) -> VersionVector {
        let ahead = self.seen.iter().filter(|(origin, it)| held.get(origin) < it.seq && now < it.until);
        VersionVector { dots: ahead.map(|(origin, awaited)| (*origin, awaited.seq)).collect() }
    }

    /// When the last of the writes is given up.
    pub(super) fn until(&self) -> Duration {
        self.seen.values().map(|awaited| awaited.until).max().unwrap_or_default()
    }
}

/// Origins of which a given-up write is remembered. The lowest origin is forgotten first.
const ORIGINS_MAX: usize = 1_024;

/// Writes of a partition that were awaited in vain. When more of an origin arrives, its write is no
/// longer given up: the origin, or the node that passes its entries on, was only slow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct GivenUp {
    by_origin: BTreeMap<Origin, InVain>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct InVain {
    /// The highest write that was given up.
    seq: u64,
    /// The highest write that the partition held then.
    held: u64,
}

impl GivenUp {
    fn add(&mut self, origin: Origin, seq: u64, held: &VersionVector) {
        self.by_origin.retain(|origin, in_vain| in_vain.held == held.get(origin));
        let in_vain = self.by_origin.entry(origin).or_default();
        *in_vain = InVain { seq: in_vain.seq.max(seq), held: held.get(&origin) };
        if self.by_origin.len() > ORIGINS_MAX {
            self.by_origin.pop_first();
        }
    }

    /// The writes in `seen` that the partition does not hold, without those that were given up.
    pub(super) fn may_come(&self, seen: &VersionVector, held: &VersionVector) -> VersionVector {
        let mut ahead = beyond(seen, held);
        ahead.dots.retain(|origin, seq| {
            let in_vain = self.by_origin.get(origin).filter(|in_vain| in_vain.held == held.get(origin));
            in_vain.is_none_or(|in_vain| in_vain.seq < *seq)
        });
        ahead
    }
}

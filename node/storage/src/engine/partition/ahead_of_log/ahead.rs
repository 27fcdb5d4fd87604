//! Tracks the deadlines of log entries whose writes a record already contains, and remembers the entries that
//! never arrived. This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Origin, VersionVector};

use super::{WAIT_MAX, beyond};

/// The writes whose log entries are still awaited, either for one record or for all records of a transfer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ahead {
    /// The writes that the record definitely contains. It omits those that the partition had already received
    /// at the time of the merge.
    pub(super) whole: VersionVector,
    seen: BTreeMap<Origin, Awaited>,
}

/// The highest write from one origin that a record may contain, and the deadline for its log entry.
///
/// The deadline is extended only when a higher write is seen. Otherwise, a write that was lost with its
/// origin would be awaited for as long as any peer reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Awaited {
    seq: u64,
    until: Duration,
}

impl Ahead {
    /// Restores the state that a checkpoint saved. Deadlines are not persisted, so the caller must set them
    /// with [`Self::reset_deadlines`].
    pub(super) fn kept(whole: VersionVector, seen: VersionVector) -> Self {
        let awaited = |(origin, seq)| (origin, Awaited { seq, until: Duration::ZERO });
        Self { whole, seen: seen.dots.into_iter().map(awaited).collect() }
    }

    pub(super) fn wait_anew(&mut self, now: Duration) {
        self.seen.values_mut().for_each(|awaited| awaited.until = now + WAIT_MAX);
    }

    /// Starts waiting for the writes in `ahead`, and adds the part of `confirmed` that the partition has not
    /// received.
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

    /// Drops the writes whose entries have arrived or have timed out, and adds the timed-out ones to
    /// `abandoned`. Returns whether any writes remain.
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

    /// Returns the writes whose entries have neither arrived nor timed out.
    pub(super) fn awaited(&self, held: &VersionVector, now: Duration) -> VersionVector {
        let ahead = self.seen.iter().filter(|(origin, it)| held.get(origin) < it.seq && now < it.until);
        VersionVector { dots: ahead.map(|(origin, awaited)| (*origin, awaited.seq)).collect() }
    }

    /// Returns the latest deadline of any awaited write.
    pub(super) fn until(&self) -> Duration {
        self.seen.values().map(|awaited| awaited.until).max().unwrap_or_default()
    }
}

/// The maximum number of origins for which an abandoned write is remembered. At the limit, the lowest origin
/// is dropped.
const ORIGINS_MAX: usize = 1_024;

/// The writes whose log entries did not arrive before their deadlines.
///
/// A write can be awaited again once more entries from its origin arrive, because the origin or its relay was
/// only slow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct GivenUp {
    by_origin: BTreeMap<Origin, InVain>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct InVain {
    /// The highest sequence number that timed out.
    seq: u64,
    /// The sequence number up to which the partition had received the origin's entries at the time of the
    /// timeout.
    held: u64,
}

impl GivenUp {
    fn add(&mut self, origin: Origin, seq: u64, held: &VersionVector) {
        // Drop the origins that have made progress since their writes were abandoned.
        self.by_origin.retain(|origin, in_vain| in_vain.held == held.get(origin));
        let in_vain = self.by_origin.entry(origin).or_default();
        *in_vain = InVain { seq: in_vain.seq.max(seq), held: held.get(&origin) };
        if self.by_origin.len() > ORIGINS_MAX {
            self.by_origin.pop_first();
        }
    }

    /// Returns the writes in `seen` that the partition has neither received nor abandoned.
    pub(super) fn may_come(&self, seen: &VersionVector, held: &VersionVector) -> VersionVector {
        let mut ahead = beyond(seen, held);
        ahead.dots.retain(|origin, seq| {
            let in_vain = self.by_origin.get(origin).filter(|in_vain| in_vain.held == held.get(origin));
            in_vain.is_none_or(|in_vain| in_vain.seq < *seq)
        });
        ahead
    }
}

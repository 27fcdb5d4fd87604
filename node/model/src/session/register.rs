//! A multi-value register, which keeps all concurrent writes until a later write replaces them.

use crdts::{CmRDT, CvRDT, MVReg, mvreg};

use super::{Dot, Origin, Stamp, VersionVector};

#[doc(hidden)]
pub use crate::compat::session_register::*;

/// One write to a register, with its causal context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterWrite<T> {
    /// The unique ID of the write.
    pub dot: Dot,
    /// The write's hybrid logical clock timestamp.
    pub hlc: u64,
    /// The causal context: the writes that this write had seen. Earlier writes by the same node incarnation
    /// are implied, and therefore omitted.
    pub seen: VersionVector,
    /// The written value, or `None` for a removal.
    pub value: Option<T>,
}

impl<T> RegisterWrite<T> {
    /// Returns the timestamp that orders this write among concurrent writes.
    #[must_use]
    pub fn timestamp(&self) -> Stamp {
        Stamp { hlc: self.hlc, origin: self.dot.origin }
    }

    /// Returns this write's vector clock, which covers the write itself and all writes that happened before
    /// it.
    #[must_use]
    pub fn clock(&self) -> VersionVector {
        let mut clock = self.seen.clone();
        clock.apply(self.dot.into());
        clock
    }

    /// Returns whether `dot` is the ID of this write, or of a write that this write had seen.
    pub(super) fn equals_or_has_seen(&self, dot: Dot) -> bool {
        let last = if dot.origin == self.dot.origin { self.dot.seq } else { self.seen.get(&dot.origin) };
        dot.seq <= last
    }

    /// Returns whether this write was made after seeing `other`, and therefore replaces it.
    fn supersedes(&self, other: &Self) -> bool {
        !other.equals_or_has_seen(self.dot)
            && self.equals_or_has_seen(other.dot)
            && other.seen.dots.iter().all(|(&origin, &seq)| self.equals_or_has_seen(Dot { origin, seq }))
    }

    fn canonical_sort_key(&self) -> impl Ord + '_ {
        (self.dot, &self.seen.dots)
    }
}

/// A multi-value register of `Option<T>`. `None` is a tombstone, which replicates a removal.
///
/// Merges follow [`crdts::MVReg`]. The writes are kept in canonical order, so that equal registers compare
/// equal and have the same encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Register<T> {
    writes: Vec<RegisterWrite<T>>,
}

impl<T> Default for Register<T> {
    fn default() -> Self {
        Self { writes: Vec::new() }
    }
}

impl<T: Clone + PartialEq> Register<T> {
    /// Returns the register after a new write that replaces all current writes.
    ///
    /// The result contains only the new write, so it is also the change to replicate. `dot` is the new
    /// write's ID, and its sequence number must be higher than all earlier ones from `dot.origin`.
    #[must_use]
    pub fn write(&self, dot: Dot, hlc: u64, value: Option<T>) -> Self {
        let mut seen = self.clock();
        // The dot already implies all earlier writes of its origin, and the canonical encoding requires
        // `seen` to omit them.
        seen.dots.remove(&dot.origin);
        Self { writes: vec![RegisterWrite { dot, hlc, seen, value }] }
    }

    /// Merges another copy into this one. A write is dropped if a write in either copy supersedes it.
    pub fn merge(&mut self, other: Self) {
        if self.writes == other.writes || other.writes.is_empty() {
            return;
        }
        if self.writes.is_empty() {
            *self = other;
            return;
        }
        // Fast path: most incoming writes supersede all local ones, and the full merge would give the same
        // result.
        match &other.writes[..] {
            [newest] if self.writes.iter().all(|local| newest.supersedes(local)) => *self = other,
            _ => self.merge_without_fast_paths(other),
        }
    }

    /// Merges another copy into this one by converting both to `crdts::MVReg`. This is the general case of
    /// `merge`, without its fast paths.
    pub(crate) fn merge_without_fast_paths(&mut self, other: Self) {
        let is_concurrent = |remote: &RegisterWrite<T>| {
            self.writes.iter().any(|local| local.clock().concurrent(&remote.clock()))
        };
        if crate::injected_bug!(FirstValueStays) && other.writes.iter().any(is_concurrent) {
            return;
        }
        let mut merged = into_multi_value_register(std::mem::take(&mut self.writes));
        merged.merge(into_multi_value_register(other.writes));
        self.writes = merged.read().val;
        self.writes.sort_unstable_by(|a, b| a.canonical_sort_key().cmp(&b.canonical_sort_key()));
    }
}

impl<T> Register<T> {
    /// Returns the concurrent writes that the register stores, sorted by write ID.
    #[must_use]
    pub fn writes(&self) -> &[RegisterWrite<T>] {
        &self.writes
    }

    /// Returns whether the register has never been written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Returns the version vector of all writes that this register stores or has overwritten.
    pub(crate) fn clock(&self) -> VersionVector {
        let mut clock = VersionVector::new();
        self.writes.iter().for_each(|write| clock.merge(write.clock()));
        clock
    }

    /// Adds `context` to the causal context of the single write that [`Self::write`] returned.
    pub(crate) fn after(mut self, context: VersionVector) -> Self {
        if let [write] = &mut self.writes[..] {
            write.seen.merge(context);
            write.seen.dots.remove(&write.dot.origin);
        }
        self
    }

    /// The caller must not change the writes' dots or causal contexts.
    pub(crate) fn writes_mut(&mut self) -> &mut [RegisterWrite<T>] {
        &mut self.writes
    }

    pub(crate) fn retain(&mut self, is_kept: impl FnMut(&RegisterWrite<T>) -> bool) {
        self.writes.retain(is_kept);
    }

    /// Returns the winning write. A value wins over a concurrent removal, and otherwise the highest timestamp
    /// wins.
    #[must_use]
    pub fn winner(&self) -> Option<&RegisterWrite<T>> {
        self.writes.iter().max_by_key(|write| (write.value.is_some(), write.timestamp()))
    }

    /// Returns the value of the winning write, or `None` if the register is empty or its value was removed.
    #[must_use]
    pub fn value(&self) -> Option<&T> {
        self.winner().and_then(|write| write.value.as_ref())
    }

    /// Builds a register from its writes. Returns `None` unless the writes are sorted by ID and are all
    /// concurrent with each other.
    pub(crate) fn from_writes(writes: Vec<RegisterWrite<T>>) -> Option<Self> {
        let ascending =
            writes.windows(2).all(|pair| pair[0].canonical_sort_key() < pair[1].canonical_sort_key());
        let concurrent = || {
            let clocks: Vec<_> = writes.iter().map(RegisterWrite::clock).collect();
            (1..clocks.len()).all(|i| clocks[..i].iter().all(|clock| clock.concurrent(&clocks[i])))
        };
        (ascending && (writes.len() < 2 || concurrent())).then_some(Self { writes })
    }
}

fn into_multi_value_register<T: Clone>(writes: Vec<RegisterWrite<T>>) -> MVReg<RegisterWrite<T>, Origin> {
    let mut register = MVReg::default();
    for write in writes {
        // Concurrent writes do not replace each other, so this rebuilds exactly the same register.
        register.apply(mvreg::Op::Put { clock: write.clock(), val: write });
    }
    register
}

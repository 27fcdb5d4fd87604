//! Retired origins: past incarnations of nodes whose writes have reached every replica of a partition.
//!
//! Version vectors omit retired origins. Instead, a vector has a single entry, [`Origin::RETIRED`], that
//! counts all of their writes. A replica that lacks these writes, such as one restored from an old snapshot,
//! therefore still does not cover a vector that includes them.

use std::collections::BTreeMap;

use super::{Origin, ReplicaId, VersionVector};

impl Origin {
    /// A placeholder origin that keeps version vectors small. Once every replica has all writes of a past
    /// node incarnation, vectors stop listing that incarnation and add its write count to this entry. No real
    /// origin equals it, because no node has the replica ID 0.
    pub const RETIRED: Self = Self { replica: ReplicaId(0), incarnation: 0 };
}

/// Summarizes the writes that one node made in its earlier incarnations (periods between restarts). Once
/// every replica has all writes of an incarnation, it is retired: version vectors stop listing it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RetiredIncarnations {
    /// The node's highest incarnation (restart number) whose writes every replica has. All lower incarnations
    /// are retired too.
    pub highest_incarnation: u32,
    /// The number of log entries that a node wrote to this partition, summed over all its process lifetimes
    /// up to and including number `highest_incarnation`.
    pub log_entry_count: u64,
}

/// The past node incarnations that have been pruned from one partition's version vectors.
///
/// Each restart of a node starts a new incarnation, which gets its own entry in the vectors. To keep the
/// vectors small, that entry is pruned once every replica has all of the incarnation's writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetiredOrigins(BTreeMap<ReplicaId, RetiredIncarnations>);

impl RetiredOrigins {
    /// Returns whether no node incarnation has been retired (removed from version vectors) yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the node incarnation `origin` was pruned from the version vectors. An incarnation is
    /// pruned only after all of its writes have reached every replica.
    #[must_use]
    pub fn contains(&self, origin: Origin) -> bool {
        self.0.get(&origin.replica).is_some_and(|floor| origin.incarnation <= floor.highest_incarnation)
    }

    /// Returns which past incarnations (restarts) of the node `replica` have been pruned from version
    /// vectors. The result has the newest pruned incarnation, and the total number of log entries that the
    /// pruned incarnations wrote. Both are 0 if none was pruned.
    #[must_use]
    pub fn retired_incarnations(&self, replica: ReplicaId) -> RetiredIncarnations {
        self.0.get(&replica).copied().unwrap_or_default()
    }

    /// Returns the total number of log entries from all writers that were pruned from the version vector. A
    /// writer is one node between two restarts. The vector stores only this total for them, under
    /// [`Origin::RETIRED`].
    #[must_use]
    pub fn total_log_entries(&self) -> u64 {
        self.0.values().fold(0, |sum, floor| sum.saturating_add(floor.log_entry_count))
    }

    /// Merges another replica's list of the node incarnations that were pruned from version vectors. For each
    /// node, keeps the higher incarnation (restart number).
    pub fn merge(&mut self, other: &Self) {
        for (replica, floor) in &other.0 {
            let existing = self.0.entry(*replica).or_default();
            *existing = (*existing).max(*floor);
        }
    }

    /// Removes the node `replica` from this set, so that its writes no longer count as pruned from version
    /// vectors.
    pub fn remove(&mut self, replica: ReplicaId) {
        self.0.remove(&replica);
    }

    /// Returns a copy of `self` that marks more node incarnations as pruned: those in `vector` for which
    /// `should_retire` returns `true`.
    ///
    /// If `should_retire` selects an incarnation, it must also select all earlier incarnations of the same
    /// node.
    #[must_use]
    pub fn with_more_origins_retired(
        &self,
        vector: &VersionVector,
        should_retire: impl Fn(Origin) -> bool,
    ) -> Self {
        let mut extended = self.clone();
        // The vector is sorted by origin, so each node's floor ends at its highest selected incarnation.
        for (origin, seq) in &vector.dots {
            if *origin != Origin::RETIRED && !self.contains(*origin) && should_retire(*origin) {
                let floor = extended.0.entry(origin.replica).or_default();
                *floor = RetiredIncarnations {
                    highest_incarnation: origin.incarnation,
                    log_entry_count: floor.log_entry_count.saturating_add(*seq),
                };
            }
        }
        extended
    }

    /// Returns whether a replica can agree to drop the old node incarnations in `proposed` from its version
    /// vector, `vector`. The replica and the proposal must count the same number of writes from those
    /// incarnations.
    ///
    /// `self` lists the incarnations that the replica has already dropped.
    #[must_use]
    pub fn can_accept_retirement_proposal(&self, vector: &VersionVector, proposed: &Self) -> bool {
        let local = self.with_more_origins_retired(vector, |origin| proposed.contains(origin));
        // A local floor above the proposed one means that the proposal is outdated, which is not a
        // disagreement.
        proposed.0.iter().all(|(replica, floor)| {
            self.retired_incarnations(*replica).highest_incarnation > floor.highest_incarnation
                || local.retired_incarnations(*replica) == *floor
        })
    }

    /// Converts this set to a version vector, to reuse that type's encoding. The vector has one entry per
    /// node. Its key is the node's latest pruned incarnation, and its value is the number of log entries that
    /// all of the node's pruned incarnations wrote.
    #[must_use]
    pub fn to_version_vector(&self) -> VersionVector {
        let dot = |(replica, floor): (&ReplicaId, &RetiredIncarnations)| {
            (Origin { replica: *replica, incarnation: floor.highest_incarnation }, floor.log_entry_count)
        };
        VersionVector { dots: self.0.iter().map(dot).collect() }
    }

    /// Decodes the set of past node incarnations from the version vector that [`Self::to_version_vector`] returns.
    #[must_use]
    pub fn from_version_vector(vector: &VersionVector) -> Self {
        let dots = vector.dots.iter().filter(|(origin, _)| origin.replica != Origin::RETIRED.replica);
        let floor = |(origin, entries): (&Origin, &u64)| {
            (
                origin.replica,
                RetiredIncarnations { highest_incarnation: origin.incarnation, log_entry_count: *entries },
            )
        };
        Self(dots.map(floor).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vector(dots: &[(u16, u32, u64)]) -> VersionVector {
        let dot = |&(replica, incarnation, seq)| (Origin { replica: ReplicaId(replica), incarnation }, seq);
        VersionVector { dots: dots.iter().map(dot).collect() }
    }

    #[test]
    fn only_a_replica_with_exactly_the_retired_entries_agrees() {
        let none = RetiredOrigins::default();
        let local = vector(&[(1, 5, 3), (1, 9, 4), (1, 20, 1), (2, 7, 8)]);
        let proposed =
            none.with_more_origins_retired(&local, |origin| origin.replica.0 == 1 && origin.incarnation < 20);
        assert_eq!(proposed.to_version_vector(), vector(&[(1, 9, 7)]));
        assert!(none.can_accept_retirement_proposal(&vector(&[(1, 5, 3), (1, 9, 4)]), &proposed));
        assert!(
            !none.can_accept_retirement_proposal(&vector(&[(1, 5, 3), (1, 9, 3)]), &proposed),
            "a replica with one entry missing must disagree"
        );
        assert!(
            !none.can_accept_retirement_proposal(&vector(&[(1, 5, 3), (1, 7, 1), (1, 9, 4)]), &proposed),
            "a replica with an extra incarnation must disagree"
        );

        let later = proposed.with_more_origins_retired(&vector(&[(0, 0, 7), (1, 20, 1)]), |_| true);
        assert_eq!((later.to_version_vector(), later.total_log_entries()), (vector(&[(1, 20, 8)]), 8));
        assert!(
            none.can_accept_retirement_proposal(&local, &later),
            "a replica that missed a round must agree"
        );
        assert!(
            later.can_accept_retirement_proposal(&vector(&[]), &proposed),
            "a replica must agree with an outdated round"
        );
    }
}

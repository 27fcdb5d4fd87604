//! Retired origins: past incarnations of nodes whose writes have reached every replica of a partition.
//!
//! Version vectors omit retired origins. Instead, a vector has a single entry, [`Origin::RETIRED`], that
//! counts all of their writes. A replica that lacks these writes, such as one restored from an old snapshot,
//! therefore still does not cover a vector that includes them.

use std::collections::BTreeMap;

use super::{Origin, ReplicaId, VersionVector};

impl Origin {
    /// A special version vector key that stands for all past node incarnations whose writes every replica
    /// has. Its value is the total number of their writes. It cannot collide with a node, because no node has
    /// the replica ID 0.
    pub const RETIRED: Self = Self { replica: ReplicaId(0), incarnation: 0 };
}

/// The past incarnations of one node that version vectors no longer list, and the number of their writes. An
/// incarnation is retired in this way once every replica has all of its writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RetiredIncarnations {
    /// The node's highest incarnation (restart number) whose writes every replica has. All lower incarnations
    /// are retired too.
    pub highest_incarnation: u32,
    /// The total number of log entries that the node wrote in the partition, up to and including
    /// `highest_incarnation`.
    pub log_entry_count: u64,
}

/// The past node incarnations that one partition's version vectors no longer list, which keeps the vectors
/// small. An incarnation (an origin) is retired in this way once every replica has all of its writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetiredOrigins(BTreeMap<ReplicaId, RetiredIncarnations>);

impl RetiredOrigins {
    /// Returns whether no node incarnation has been retired (removed from version vectors) yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the node incarnation `origin` is retired, which means that every replica has its
    /// writes and version vectors omit it.
    #[must_use]
    pub fn contains(&self, origin: Origin) -> bool {
        self.0.get(&origin.replica).is_some_and(|floor| origin.incarnation <= floor.highest_incarnation)
    }

    /// Returns the highest incarnation of the node `replica` that version vectors omit, and the number of log
    /// entries that the node wrote up to and including that incarnation. Both are 0 if there is none.
    #[must_use]
    pub fn retired_incarnations(&self, replica: ReplicaId) -> RetiredIncarnations {
        self.0.get(&replica).copied().unwrap_or_default()
    }

    /// Returns the total number of log entries that all retired node incarnations wrote. Version vectors
    /// store this number under [`Origin::RETIRED`], instead of listing those incarnations.
    #[must_use]
    pub fn total_log_entries(&self) -> u64 {
        self.0.values().fold(0, |sum, floor| sum.saturating_add(floor.log_entry_count))
    }

    /// Merges another copy into this one, keeping the higher incarnation number for each node.
    pub fn merge(&mut self, other: &Self) {
        for (replica, floor) in &other.0 {
            let existing = self.0.entry(*replica).or_default();
            *existing = (*existing).max(*floor);
        }
    }

    /// Removes the entry of the node `replica`, so that none of its incarnations counts as retired (omitted
    /// from version vectors).
    pub fn remove(&mut self, replica: ReplicaId) {
        self.0.remove(&replica);
    }

    /// Returns a copy of this set, extended by the node incarnations in `vector` for which `should_retire`
    /// returns `true`.
    ///
    /// If `should_retire` selects an incarnation, it must also select all lower incarnations of the same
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

    /// Returns whether a replica can agree to remove the node incarnations in `proposed` from version
    /// vectors. It can if it has exactly as many log entries from them as `proposed` states.
    ///
    /// `self` contains the incarnations that the replica has already removed, and `vector` is its version
    /// vector.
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

    /// Converts this set to a version vector, so that it can be encoded like one. Each node's highest retired
    /// incarnation maps to its total number of log entries.
    #[must_use]
    pub fn to_vector(&self) -> VersionVector {
        let dot = |(replica, floor): (&ReplicaId, &RetiredIncarnations)| {
            (Origin { replica: *replica, incarnation: floor.highest_incarnation }, floor.log_entry_count)
        };
        VersionVector { dots: self.0.iter().map(dot).collect() }
    }

    /// Restores the retired origins from the result of [`Self::to_vector`].
    #[must_use]
    pub fn from_vector(vector: &VersionVector) -> Self {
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
        assert_eq!(proposed.to_vector(), vector(&[(1, 9, 7)]));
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
        assert_eq!((later.to_vector(), later.total_log_entries()), (vector(&[(1, 20, 8)]), 8));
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

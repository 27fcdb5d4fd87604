//! Returns the partition summaries that replicas compare: version vectors, record counts and digests.

use sojourn_model::session::{Origin, Partition, Retired, VersionVector};

use crate::engine::Engine;
use crate::engine::digest::PartitionDigest;

impl Engine {
    /// Returns the version vector that this node advertises to peers for a partition. For each origin, it has
    /// the sequence number up to which all entries were received. It stops before a recently rejected entry,
    /// so that a peer resends that entry.
    #[must_use]
    pub fn vector(&self, partition: Partition) -> VersionVector {
        self.shared.cell(partition).map_or_else(VersionVector::new, |cell| {
            cell.state.lock().vectors.advertised(self.shared.env.clock.wall_ms())
        })
    }

    /// Returns how many of the entries in `wanted` are not covered by [`Self::vector`].
    #[must_use]
    pub fn lacking(&self, partition: Partition, wanted: &VersionVector) -> u64 {
        let Some(cell) = self.shared.cell(partition) else { return 0 };
        cell.state.lock().vectors.lacking(wanted, || self.shared.env.clock.wall_ms())
    }

    /// Returns the partition's contiguous version vector, and the retired origins that it omits. Unlike the
    /// advertised vector, it counts all rejected and skipped entries as received.
    #[must_use]
    pub fn held(&self, partition: Partition) -> (VersionVector, Retired) {
        self.shared.cell(partition).map_or_else(Default::default, |cell| {
            let vectors = &cell.state.lock().vectors;
            let mut held = vectors.contiguous().clone();
            held.dots.remove(&Origin::RETIRED);
            (held, vectors.retired().clone())
        })
    }

    /// Returns the highest sequence number that a partition has received from each origin, even if earlier
    /// entries are missing.
    #[must_use]
    pub fn seen(&self, partition: Partition) -> VersionVector {
        self.shared.cell(partition).map_or_else(VersionVector::new, |cell| cell.state.lock().vectors.seen())
    }

    /// Returns the highest writes that any record of a partition may contain. This includes writes whose log
    /// entries have not arrived yet.
    #[must_use]
    pub fn seen_in_records(&self, partition: Partition) -> VersionVector {
        let now = self.shared.env.clock.monotonic();
        self.shared
            .cell(partition)
            .map_or_else(VersionVector::new, |cell| cell.state.lock().seen_in_records(now))
    }

    /// Returns the number of records in a partition.
    #[must_use]
    pub fn records(&self, partition: Partition) -> u64 {
        self.shared.cell(partition).map_or(0, |cell| cell.state.lock().records())
    }

    /// Returns a partition's digest, which is updated incrementally. Replicas with the same records have the
    /// same digest.
    #[must_use]
    pub fn digest(&self, partition: Partition) -> PartitionDigest {
        self.shared.cell(partition).map_or_else(PartitionDigest::default, |cell| cell.state.lock().digest())
    }
}

//! What a partition holds as a whole: its version vectors and its digest, which replicas compare.

use sojourn_model::session::{Origin, Partition, Retired, VersionVector};

use crate::engine::Engine;
use crate::engine::digest::PartitionDigest;

impl Engine {
    /// The version vector that peers are told: for each origin the number up to which the partition
    /// holds everything. It stops before an entry that was refused a short while ago, so that a
    /// peer sends it again.
    #[must_use]
    pub fn vector(&self, partition: Partition) -> VersionVector {
        self.shared.cell(partition).map_or_else(VersionVector::new, |cell| {
            cell.state.lock().vectors.advertised(self.shared.env.clock.wall_ms())
        })
    }

    /// How many of the entries that `wanted` names are not in [`Self::vector`].
    #[must_use]
    pub fn lacking(&self, partition: Partition, wanted: &VersionVector) -> u64 {
        let Some(cell) = self.shared.cell(partition) else { return 0 };
        cell.state.lock().vectors.lacking(wanted, || self.shared.env.clock.wall_ms())
    }

    /// For each origin the number up to which a partition holds everything, except for entries that
    /// were refused or skipped; and the retired origins, which that vector omits.
    #[must_use]
    pub fn held(&self, partition: Partition) -> (VersionVector, Retired) {
        self.shared.cell(partition).map_or_else(Default::default, |cell| {
            let vectors = &cell.state.lock().vectors;
            let mut held = vectors.contiguous().clone();
            held.dots.remove(&Origin::RETIRED);
            (held, vectors.retired().clone())
        })
    }

    /// The highest number that a partition holds of each origin, whether or not entries before it
    /// are missing.
    #[must_use]
    pub fn seen(&self, partition: Partition) -> VersionVector {
        self.shared.cell(partition).map_or_else(VersionVector::new, |cell| cell.state.lock().vectors.seen())
    }

    /// The highest writes that may be in any record of a partition. Records may hold writes whose
    /// log entries have not arrived yet.
    #[must_use]
    pub fn seen_in_records(&self, partition: Partition) -> VersionVector {
        let now = self.shared.env.clock.monotonic();
        self.shared
            .cell(partition)
            .map_or_else(VersionVector::new, |cell| cell.state.lock().seen_in_records(now))
    }

    /// How many records a partition has.
    #[must_use]
    pub fn records(&self, partition: Partition) -> u64 {
        self.shared.cell(partition).map_or(0, |cell| cell.state.lock().records())
    }

    /// The incremental digest of a partition; equal replicas have equal ones.
    #[must_use]
    pub fn digest(&self, partition: Partition) -> PartitionDigest {
        self.shared.cell(partition).map_or_else(PartitionDigest::default, |cell| cell.state.lock().digest())
    }
}

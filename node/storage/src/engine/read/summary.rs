//! Returns the partition summaries that replicas compare: version vectors, record counts and digests.

use sojourn_model::session::{Origin, Partition, RetiredOrigins, VersionVector};

use crate::engine::Engine;
use crate::engine::digest::PartitionDigest;

impl Engine {
    /// Returns the version vector that this node advertises to peers for a partition. For each origin (node
    /// incarnation), it has the sequence number up to which all entries were received. It stops before an
    /// entry that was recently rejected as invalid, so that a peer resends that entry.
    #[must_use]
    pub fn version_vector_for_peers(&self, partition: Partition) -> VersionVector {
        self.shared.partition_cell(partition).map_or_else(VersionVector::new, |cell| {
            cell.state.lock().received_dots.version_vector_for_peers(self.shared.env.clock.wall_ms())
        })
    }

    /// Returns how many log entries this node still needs for `partition` to reach the version vector
    /// `wanted`. An entry that has arrived still counts as missing if it follows a gap or a recently rejected
    /// entry.
    #[must_use]
    pub fn count_missing_entries(&self, partition: Partition, wanted: &VersionVector) -> u64 {
        let Some(cell) = self.shared.partition_cell(partition) else { return 0 };
        cell.state.lock().received_dots.count_missing_entries(wanted, || self.shared.env.clock.wall_ms())
    }

    /// Returns a partition's version vector, which covers the log entries that it has received without gaps.
    /// Entries that were skipped, because they were invalid or lost on every replica, count as received.
    ///
    /// Also returns the old node incarnations that have been pruned from the vector.
    #[must_use]
    pub fn gap_free_version_vector(&self, partition: Partition) -> (VersionVector, RetiredOrigins) {
        self.shared.partition_cell(partition).map_or_else(Default::default, |cell| {
            let vectors = &cell.state.lock().received_dots;
            let mut contiguous_dots = vectors.gap_free_version_vector().clone();
            contiguous_dots.dots.remove(&Origin::RETIRED);
            (contiguous_dots, vectors.retired_origins().clone())
        })
    }

    /// Returns the highest sequence number that `partition` has received from each node incarnation, even if
    /// earlier log entries are missing.
    #[must_use]
    pub fn highest_received_seqs(&self, partition: Partition) -> VersionVector {
        self.shared
            .partition_cell(partition)
            .map_or_else(VersionVector::new, |cell| cell.state.lock().received_dots.highest_received_seqs())
    }

    /// Returns a version vector that covers every write that the partition's records may contain. It can be
    /// ahead of the log, because a record that was copied from a peer may contain writes whose log entries
    /// have not arrived yet.
    #[must_use]
    pub fn writes_visible_in_partition(&self, partition: Partition) -> VersionVector {
        let now = self.shared.env.clock.monotonic();
        self.shared
            .partition_cell(partition)
            .map_or_else(VersionVector::new, |cell| cell.state.lock().writes_visible_in_partition(now))
    }

    /// Returns the number of records in a partition.
    #[must_use]
    pub fn record_count(&self, partition: Partition) -> u64 {
        self.shared.partition_cell(partition).map_or(0, |cell| cell.state.lock().record_count())
    }

    /// Returns a partition's digest, which is updated incrementally. Replicas with the same records have the
    /// same digest.
    #[must_use]
    pub fn digest(&self, partition: Partition) -> PartitionDigest {
        self.shared
            .partition_cell(partition)
            .map_or_else(PartitionDigest::default, |cell| cell.state.lock().digest())
    }
}

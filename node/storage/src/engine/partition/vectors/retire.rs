//! Removes retired origins from a partition's version vectors (see `session/retired.rs`). This module is
//! pure: it uses no clock, randomness or I/O.

use sojourn_model::session::{Origin, RetiredOrigins, VersionVector};

use super::ReceivedDots;
use crate::engine::codec::{ByteReader, MalformedDataError, put_version_vector};

/// The maximum number of entries that a partition remembers after pruning them from its version vector. Each
/// entry is the last sequence number that a node used before a restart.
const REMEMBERED_RETIRED_ORIGINS_MAX: usize = 512;

impl ReceivedDots {
    pub(in crate::engine) fn retired_origins(&self) -> &RetiredOrigins {
        &self.retired_origins
    }

    /// Removes the given origins (past node incarnations) from the version vector, and returns whether
    /// anything changed. The records must already contain all writes from those origins.
    ///
    /// If `remember_last_seqs` is true, each origin's final sequence number is saved. It later shows whether
    /// a given write from that origin was received or lost.
    pub(in crate::engine) fn retire_origins(
        &mut self,
        origins_to_retire: &RetiredOrigins,
        remember_last_seqs: bool,
    ) -> bool {
        let before = self.retired_origins.clone();
        let is_exact =
            before.can_accept_retirement_proposal(&self.gap_free_version_vector, origins_to_retire);
        self.retired_origins.merge(origins_to_retire);
        if self.retired_origins == before {
            return false;
        }
        for (origin, _) in self
            .highest_received_seqs()
            .dots
            .into_iter()
            .filter(|(origin, _)| self.retired_origins.contains(*origin))
        {
            self.out_of_order_dots.remove_seqs_up_to(origin, u64::MAX);
            self.permanently_lost_dots.remove_seqs_up_to(origin, u64::MAX);
            // This replica's last sequence number is reliable only if it has exactly the entries that are
            // being retired.
            if let Some(last) =
                self.gap_free_version_vector.dots.remove(&origin).filter(|_| remember_last_seqs && is_exact)
            {
                self.last_seqs_of_retired_origins.dots.insert(origin, last);
            }
        }
        while self.last_seqs_of_retired_origins.dots.len() > REMEMBERED_RETIRED_ORIGINS_MAX {
            // Incarnations grow by about the same step on every node, so the lowest incarnation is among the
            // oldest.
            let oldest = self
                .last_seqs_of_retired_origins
                .dots
                .keys()
                .copied()
                .min_by_key(|origin| origin.incarnation);
            oldest.and_then(|oldest| self.last_seqs_of_retired_origins.dots.remove(&oldest));
        }
        self.rejected_at_ms_by_dot.retain(|dot, _| !self.retired_origins.contains(dot.origin));
        self.gap_free_version_vector.dots.insert(Origin::RETIRED, self.retired_origins.total_log_entries());
        true
    }

    /// Prunes `vector` like this partition's own version vector, so that the two can be compared. The entries
    /// of pruned node incarnations (past runs of a node) are replaced with a single entry,
    /// [`Origin::RETIRED`].
    ///
    /// If `only_if_received` is true, an entry is kept unless this partition is known to have received all
    /// writes that the entry covers.
    pub(in crate::engine) fn merge_retired_origins_into_one_entry(
        &self,
        vector: &mut VersionVector,
        only_if_received: bool,
    ) {
        let before = vector.dots.len();
        vector.dots.retain(|origin, seq| {
            !self.retired_origins.contains(*origin)
                || only_if_received && self.last_seqs_of_retired_origins.get(origin) < *seq
        });
        if vector.dots.len() < before {
            let entries = vector.dots.entry(Origin::RETIRED).or_default();
            *entries = self.retired_origins.total_log_entries().max(*entries);
        }
    }

    pub(in crate::engine::partition) fn encode_retired_origins(&self, out: &mut Vec<u8>) {
        put_version_vector(out, &self.retired_origins.to_version_vector());
        put_version_vector(out, &self.last_seqs_of_retired_origins);
    }

    pub(in crate::engine::partition) fn decode_retired_origins(
        &mut self,
        reader: &mut ByteReader,
    ) -> Result<(), MalformedDataError> {
        self.retired_origins = RetiredOrigins::from_version_vector(&reader.read_version_vector()?);
        self.last_seqs_of_retired_origins = reader.read_version_vector()?;
        Ok(())
    }
}

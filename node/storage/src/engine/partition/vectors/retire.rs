//! Removes retired origins from a partition's version vectors (see `session/retired.rs`). This module is
//! pure: it uses no clock, randomness or I/O.

use sojourn_model::session::{Origin, RetiredOrigins, VersionVector};

use super::ReceivedDots;
use crate::engine::codec::{Malformed, Reader, put_vector};

/// The maximum number of retired origins (past node incarnations that the version vector no longer lists)
/// whose last sequence numbers are remembered.
const LAST_SEQS_MAX: usize = 512;

impl ReceivedDots {
    pub(in crate::engine) fn retired(&self) -> &RetiredOrigins {
        &self.retired
    }

    /// Removes the past node incarnations that `floors` covers from the version vector, and returns whether
    /// anything changed. The records must already contain all of their writes.
    ///
    /// With `keeps_last_seqs`, each one's last sequence number is remembered.
    /// [`Self::collapse_retired_origins`] can then tell whether one of its writes was received or lost.
    pub(in crate::engine) fn retire(&mut self, floors: &RetiredOrigins, keeps_last_seqs: bool) -> bool {
        let before = self.retired.clone();
        let is_exact = before.agrees_with_proposal(&self.contiguous, floors);
        self.retired.merge(floors);
        if self.retired == before {
            return false;
        }
        for (origin, _) in
            self.highest_received().dots.into_iter().filter(|(origin, _)| self.retired.contains(*origin))
        {
            self.out_of_order.remove_up_to(origin, u64::MAX);
            self.skipped.remove_up_to(origin, u64::MAX);
            // This replica's last sequence number is reliable only if it has exactly the entries that are
            // being retired.
            if let Some(last) = self.contiguous.dots.remove(&origin).filter(|_| keeps_last_seqs && is_exact) {
                self.retired_last_seqs.dots.insert(origin, last);
            }
        }
        while self.retired_last_seqs.dots.len() > LAST_SEQS_MAX {
            // Incarnations grow by about the same step on every node, so the lowest incarnation is among the
            // oldest.
            let oldest = self.retired_last_seqs.dots.keys().copied().min_by_key(|origin| origin.incarnation);
            oldest.and_then(|oldest| self.retired_last_seqs.dots.remove(&oldest));
        }
        self.rejected.retain(|dot, _| !self.retired.contains(dot.origin));
        self.contiguous.dots.insert(Origin::RETIRED, self.retired.total_entries());
        true
    }

    /// Replaces the retired origins (past node incarnations that are no longer tracked individually) in
    /// `vector` with the single placeholder [`Origin::RETIRED`]. The vector can then be compared with other
    /// replicas' vectors.
    ///
    /// With `only_known`, an origin is replaced only if the write that `vector` names for it is known to have
    /// been received.
    pub(in crate::engine) fn normalize(&self, vector: &mut VersionVector, only_known: bool) {
        let before = vector.dots.len();
        vector.dots.retain(|origin, seq| {
            !self.retired.contains(*origin) || only_known && self.retired_last_seqs.get(origin) < *seq
        });
        if vector.dots.len() < before {
            let entries = vector.dots.entry(Origin::RETIRED).or_default();
            *entries = self.retired.total_entries().max(*entries);
        }
    }

    pub(in crate::engine::partition) fn encode_retired(&self, out: &mut Vec<u8>) {
        put_vector(out, &self.retired.to_vector());
        put_vector(out, &self.retired_last_seqs);
    }

    pub(in crate::engine::partition) fn decode_retired(
        &mut self,
        reader: &mut Reader,
    ) -> Result<(), Malformed> {
        self.retired = RetiredOrigins::from_vector(&reader.read_version_vector()?);
        self.retired_last_seqs = reader.read_version_vector()?;
        Ok(())
    }
}

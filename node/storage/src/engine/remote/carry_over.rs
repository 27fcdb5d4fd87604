//! Writes a live Redis key into the generation that has displaced it. The rules are in the model's `carry_over`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::session::carry_over::{CarryOver, carry_over, has_replaced_copy, is_displaced_while_live};
use sojourn_model::session::{CreationMetadata, Key, Session, SessionView};

use super::merge::MergeOutcome;
use crate::engine::disk::corrupt_record_error;
use crate::engine::partition::PartitionState;
use crate::engine::shared::EngineShared;
use crate::engine::{Engine, EngineError};

const DISPLACED_BYTES_MAX: usize = 16 << 20;

/// The records that were displaced by a write that overtook the creation of its generation, until that arrives.
#[derive(Default)]
pub(in crate::engine) struct DisplacedRecords {
    records: BTreeMap<Key, Bytes>,
    bytes: usize,
    abandoned_count: u64,
}

impl Engine {
    /// Unstable. Returns how often this node has dropped Redis content that it could not carry into a new generation.
    #[doc(hidden)]
    #[must_use]
    pub fn abandoned_carry_over_count(&self) -> u64 {
        self.shared.displaced_records.lock().abandoned_count
    }
}

impl DisplacedRecords {
    fn insert(&mut self, key: Key, record: Bytes) {
        self.take(&key);
        self.bytes += record.len();
        while self.bytes > DISPLACED_BYTES_MAX
            && let Some((_, evicted)) = self.records.pop_first()
        {
            self.bytes -= evicted.len();
            self.abandoned_count += 1;
        }
        self.records.insert(key, record);
    }

    fn take(&mut self, key: &Key) -> Option<Bytes> {
        self.records.remove(key).inspect(|record| self.bytes -= record.len())
    }
}

impl EngineShared {
    /// Counts a write to the generation `target` if it lost to a rewrite. Only the rewriting node knows that a write
    /// that arrives now was not part of the rewrite.
    pub(super) fn count_write_to_replaced_copy(&self, target: &CreationMetadata, current: &Session) {
        let generation = current.birth.redis_key_generation;
        if generation > target.redis_key_generation
            && !generation.was_deleted_since(target.redis_key_generation)
            && current.birth.created.origin.replica == self.local_origin().replica
            && has_replaced_copy(current, target.created.wall_ms())
        {
            self.displaced_records.lock().abandoned_count += 1;
        }
    }

    /// Logs the copies that a shutdown drops, because the metric ends with the process.
    pub(in crate::engine) fn report_waiting_carry_overs(&self) {
        let keys = self.displaced_records.lock().records.len();
        if keys > 0 {
            sojourn_base::warn!(
                keys,
                "stopping before the content of recreated Redis keys was carried over; it is lost unless another replica keeps running"
            );
        }
    }

    /// Call this after a merge has changed a record from `before` to `after`.
    pub(super) fn carry_over_displaced_record(
        &self,
        partition: &mut PartitionState,
        key: Key,
        before: &Bytes,
        after: &Bytes,
    ) -> Result<(), EngineError> {
        let open = |record| SessionView::open(record, &self.decode_limits).map_err(corrupt_record_error);
        let waiting = if open(before)?.has_full_session_state() {
            None
        } else {
            self.displaced_records.lock().take(&key)
        };
        let displaced = waiting.as_ref().unwrap_or(before);
        let successor = open(after)?;
        if !is_displaced_while_live(&open(displaced)?, &successor) {
            return Ok(());
        }
        if !successor.has_full_session_state() {
            self.displaced_records.lock().insert(key, displaced.clone());
            return Ok(());
        }
        match carry_over(self.decode_stored_session(displaced)?, &self.decode_stored_session(after)?) {
            CarryOver::Nothing => {}
            CarryOver::OtherUser => {
                self.foreign_write_count.fetch_add(1, Ordering::Relaxed);
            }
            CarryOver::Write(fragment) => {
                let encoded = fragment.encode();
                let merged = self.merge_into_encoded_record(Some(after.clone()), *fragment);
                if let MergeOutcome::Changed(change) = merged.map_err(corrupt_record_error)? {
                    self.replicate_maintenance_write(partition, key, encoded)?;
                    self.apply_record_change(partition, key, change);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_beyond_the_limit_are_dropped_and_counted() {
        let record = Bytes::from(vec![0; DISPLACED_BYTES_MAX / 2]);
        let mut displaced = DisplacedRecords::default();
        for number in [1, 2, 2, 3] {
            displaced.insert(Key([number; 16]), record.clone());
        }
        assert_eq!((displaced.bytes, displaced.abandoned_count), (DISPLACED_BYTES_MAX, 1));
    }
}

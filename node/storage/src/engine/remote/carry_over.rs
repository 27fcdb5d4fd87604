//! Writes again what a merge has displaced: a live Redis key, or the removal of an attribute. The rules are in the model's
//! `carry_over`, `late_delete` and `late_attempts`.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::internal::carry_over::{
    CarryOver, carry_over, has_replaced_copy, is_displaced_while_live,
};
use sojourn_model::internal::late_delete::{Eviction, restore_after_late_delete};
use sojourn_model::session::{CreationMetadata, Dot, Key, ReplicaId, Session, SessionView};

use super::merge::MergeOutcome;
use crate::engine::disk::corrupt_record_error;
use crate::engine::partition::PartitionState;
use crate::engine::shared::EngineShared;
use crate::engine::{Engine, EngineError};

impl Engine {
    /// Unstable. Sets the majority that this node is a member of, or an empty one.
    #[doc(hidden)]
    pub fn set_serving_majority(
        &self,
        members: BTreeSet<ReplicaId>,
        mut evicted: BTreeSet<ReplicaId>,
        minority_may_serve: bool,
    ) {
        let shared = &self.shared;
        shared.serving_majority.lock().evicted.retain(|id, _| evicted.remove(id));
        let serves_from_ms = shared.env.clock.wall_ms().saturating_add(shared.config.timestamp_lead_max_ms());
        let origin = shared.local_origin();
        let last_write = |partition| Dot { origin, seq: self.highest_received_seqs(partition).get(&origin) };
        for id in evicted {
            // A merge locks its partition first, so the majority must not be locked here.
            let last_local_writes = shared.config.partitions().map(|it| (it, last_write(it))).collect();
            let eviction =
                Eviction { last_local_writes, serves_from_ms: minority_may_serve.then_some(serves_from_ms) };
            shared.serving_majority.lock().evicted.insert(id, eviction);
        }
        shared.serving_majority.lock().members = members;
    }

    /// Unstable. Returns how often this node has dropped Redis content that it could not carry into a new generation.
    #[doc(hidden)]
    #[must_use]
    pub fn abandoned_carry_over_count(&self) -> u64 {
        self.shared.displaced_records.lock().abandoned_count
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

    /// Call this after a merge has changed a record from `before` to `after`. Returns the copy that is ready to be
    /// carried over, or keeps it until `after` is complete.
    pub(in crate::engine) fn track_displaced_record(
        &self,
        key: Key,
        before: &Bytes,
        after: &Bytes,
    ) -> Result<Option<Bytes>, EngineError> {
        let open = |record| SessionView::open(record, &self.decode_limits).map_err(corrupt_record_error);
        let waiting = if open(before)?.has_full_session_state() {
            None
        } else {
            self.displaced_records.lock().take(&key)
        };
        let displaced = waiting.as_ref().unwrap_or(before);
        let successor = open(after)?;
        if !is_displaced_while_live(&open(displaced)?, &successor) {
            return Ok(None);
        }
        if !successor.has_full_session_state() {
            self.displaced_records.lock().insert(key, displaced.clone());
            return Ok(None);
        }
        Ok(Some(displaced.clone()))
    }

    pub(super) fn carry_over_displaced_record(
        &self,
        partition: &mut PartitionState,
        key: Key,
        before: &Bytes,
        after: &Bytes,
    ) -> Result<(), EngineError> {
        let outcome = match self.track_displaced_record(key, before, after)? {
            Some(displaced) => {
                carry_over(self.decode_stored_session(&displaced)?, &self.decode_stored_session(after)?)
            }
            None => self.check_for_late_delete(key, before, after)?,
        };
        match outcome {
            CarryOver::Nothing => {}
            CarryOver::OtherUser => {
                self.foreign_write_count.fetch_add(1, Ordering::Relaxed);
            }
            CarryOver::Write(fragment) => self.write_correction(partition, key, after, *fragment)?,
        }
        Ok(())
    }

    pub(super) fn repeat_overruled_removals(
        &self,
        partition: &mut PartitionState,
        key: Key,
        record: &Bytes,
    ) -> Result<(), EngineError> {
        if !key.is_session() || self.serving_majority.lock().evicted.is_empty() {
            return Ok(());
        }
        let session = self.decode_stored_session(record)?;
        let dot = self.next_dot(partition);
        let removals = session.repeat_overruled_removals(&self.serving_majority.lock(), dot);
        removals.map_or(Ok(()), |fragment| self.write_correction(partition, key, record, fragment))
    }

    fn write_correction(
        &self,
        partition: &mut PartitionState,
        key: Key,
        record: &Bytes,
        fragment: Session,
    ) -> Result<(), EngineError> {
        let encoded = fragment.encode();
        let merged = self.merge_into_encoded_record(Some(record.clone()), fragment);
        if let MergeOutcome::Changed(change) = merged.map_err(corrupt_record_error)? {
            self.replicate_maintenance_write(partition, key, encoded)?;
            self.apply_record_change(partition, key, change);
        }
        Ok(())
    }

    fn check_for_late_delete(
        &self,
        key: Key,
        before: &Bytes,
        after: &Bytes,
    ) -> Result<CarryOver, EngineError> {
        // A finalized cluster stages its deletes, so none is late.
        if self.is_upgrade_finalized.load(Ordering::Acquire)
            || self.serving_majority.lock().evicted.is_empty()
        {
            return Ok(CarryOver::Nothing);
        }
        let copy = self.decode_stored_session(before)?;
        let successor = self.decode_stored_session(after)?;
        let (partition, _) = self.partition_cell_for_key(&key)?;
        let restored = restore_after_late_delete(copy, &successor, &self.serving_majority.lock(), partition);
        Ok(restored.map_or(CarryOver::Nothing, |state| CarryOver::Write(Box::new(state))))
    }
}

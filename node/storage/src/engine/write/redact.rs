//! Drops an erased principal's data from a session list or a logout record, even if that record has expired.

use bytes::Bytes;
use sojourn_model::internal::erasure::redaction::Redaction;
use sojourn_model::session::{Key, Session};

use crate::engine::EngineError;
use crate::engine::maintenance::Maintenance;
use crate::engine::partition::deltas::ChangedRecordParts;
use crate::engine::partition::{CacheLookup, PartitionState};
use crate::engine::shared::EngineShared;

impl Maintenance {
    /// Redacts a record in a replicated write.
    ///
    /// # Errors
    /// This node cannot write, or still lacks an earlier write that the redaction would hide.
    pub async fn redact(&self, key: Key, redaction: &Redaction) -> Result<(), EngineError> {
        let shared = &self.shared;
        let (_, cell) = shared.partition_cell_for_key(&key)?;
        shared.wait_for_write_capacity().await?;
        let mut loaded = None;
        loop {
            let miss = shared.with_partition_lock(cell, |state| {
                match state.look_up_record(&key, loaded.as_ref()) {
                    CacheLookup::CacheMiss { evictions_before_disk_read } => {
                        Ok(Some(evictions_before_disk_read))
                    }
                    CacheLookup::Found(record) => {
                        shared.redact_record(state, key, &record, redaction).map(|()| None)
                    }
                    CacheLookup::Absent => Ok(None),
                    CacheLookup::LostAwaitingRepair => Err(missing_writes_error()),
                }
            })?;
            let Some(evictions_before_disk_read) = miss else { break };
            loaded = Some(shared.load_record(key, evictions_before_disk_read).await?);
        }
        cell.version_vector_advanced_notify.notify_waiters();
        shared.evict_a_few_records(cell);
        Ok(())
    }
}

impl EngineShared {
    fn redact_record(
        &self,
        partition: &mut PartitionState,
        key: Key,
        record: &Bytes,
        redaction: &Redaction,
    ) -> Result<(), EngineError> {
        let state = self.decode_stored_session(record)?;
        if !redaction.applies_to(&state) {
            return Ok(());
        }
        let now_ms = self.trusted_wall_ms()?;
        let redacted = redaction
            .apply(state, |dot| partition.received_dots.has_applied_all_up_to(dot, now_ms))
            .filter(|_| !partition.incomplete_record_keys().contains(&key))
            .ok_or_else(missing_writes_error)?;
        let encoded = redacted.encode();
        self.replicate_maintenance_write(partition, key, Session { complete: false, ..redacted }.encode())?;
        partition.replace_record(key, Some(record), Some(encoded), false, ChangedRecordParts::WholeRecord);
        Ok(())
    }
}

fn missing_writes_error() -> EngineError {
    EngineError::not_ready("the record may lack writes of other nodes")
}

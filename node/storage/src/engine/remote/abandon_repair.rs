//! Abandons the repair of a record that was lost on disk, once a peer's response proves that the session has
//! ended.

use sojourn_model::session::{Key, VersionVector};

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::{CacheLookup, PartitionState};

impl Engine {
    /// Stops trying to repair a record that was lost on disk, if a peer has already deleted that record. Call
    /// this when a peer reports that it has no record for `key`, and pass the peer's version vector. Returns
    /// whether the repair was abandoned.
    ///
    /// If `vector` covers every lost write, the peer must have had the record and then deleted it. Replicas
    /// delete only sessions that are no longer valid, so nothing is left to repair.
    ///
    /// # Errors
    /// Returns [`EngineError::Store`] if the disk fails.
    pub async fn abandon_repair_if_deleted_by_peer(
        &self,
        key: Key,
        vector: &VersionVector,
    ) -> Result<bool, EngineError> {
        let shared = &self.shared;
        let (_, cell) = shared.partition_cell_for_key(&key)?;
        let mut loaded = None;
        loop {
            let try_abandon = |partition: &mut PartitionState| {
                let lookup = partition.look_up_record(&key, loaded.as_ref());
                let now = shared.env.clock.monotonic();
                let was_deleted_by_peer = matches!(lookup, CacheLookup::LostAwaitingRepair)
                    && partition.are_lost_writes_covered_by(&key, vector, now);
                if was_deleted_by_peer && !sojourn_model::injected_bug!(GoneIsWaitedFor) {
                    partition.abandon_repair(key);
                    shared.record_unknown_deletions(partition);
                }
                (lookup, was_deleted_by_peer)
            };
            match shared.with_partition_lock(cell, try_abandon) {
                (CacheLookup::CacheMiss { evictions_before_disk_read }, _) => {
                    loaded = Some(shared.load_record(key, evictions_before_disk_read).await?)
                }
                (_, was_deleted_by_peer) => return Ok(was_deleted_by_peer),
            }
        }
    }
}

//! Abandons the repair of a record that was lost on disk, once a peer's response proves that the session has
//! ended.

use sojourn_model::session::{Key, VersionVector};

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::{Lookup, PartitionState};

impl Engine {
    /// Handles a peer's report that it has no record for `key`, although it has received all writes in
    /// `vector`. Returns whether the repair of that record was abandoned.
    ///
    /// The repair is abandoned if `vector` covers every write that was lost with the local copy. The peer
    /// must then have deleted the record, and replicas delete only sessions that have ended.
    ///
    /// # Errors
    /// Returns [`EngineError::Store`] if the disk fails.
    pub async fn forgo(&self, key: Key, vector: &VersionVector) -> Result<bool, EngineError> {
        let shared = &self.shared;
        let (_, cell) = shared.cell_of(&key)?;
        let mut loaded = None;
        loop {
            let look = |partition: &mut PartitionState| {
                let found = partition.look_up(&key, loaded.as_ref());
                let now = shared.env.clock.monotonic();
                let is_gone =
                    matches!(found, Lookup::Quarantined) && partition.is_lost_within(&key, vector, now);
                if is_gone && !sojourn_model::injected_bug!(GoneIsWaitedFor) {
                    partition.forgo(key);
                }
                (found, is_gone)
            };
            match shared.with(cell, look) {
                (Lookup::Cold { evictions }, _) => loaded = Some(shared.load(key, evictions).await?),
                (_, is_gone) => return Ok(is_gone),
            }
        }
    }
}

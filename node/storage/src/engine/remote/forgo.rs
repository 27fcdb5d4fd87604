//! Gives up a record that this node's disk has lost, once a peer's answer proves that the session
//! is over.

use sojourn_model::session::{Key, VersionVector};

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::{Lookup, PartitionState};

impl Engine {
    /// Takes note that a peer holds no record under `key`, though it has received everything that
    /// `vector` names. If that includes everything that was lost with this node's copy, the node
    /// stops waiting for the record: replicas remove only sessions that are over. Returns whether
    /// it has stopped waiting.
    ///
    /// # Errors
    /// [`EngineError::Store`] if the disk fails.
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

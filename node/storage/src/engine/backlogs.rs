//! Stores what replication knows about the writes that other nodes have missed. The engine does not interpret it.

use super::{Engine, EngineError};
use crate::store::keys::BACKLOGS_KEY;
use crate::store::save_metadata;

impl Engine {
    /// Unstable. Returns what the previous process last saved, which is empty by default.
    #[doc(hidden)]
    #[must_use]
    pub fn backlogs_at_startup(&self) -> &[u8] {
        &self.shared.backlogs_at_startup
    }

    /// Unstable. Replaces the saved backlogs, and syncs them.
    #[doc(hidden)]
    pub async fn save_backlogs(&self, encoded: Vec<u8>) -> Result<(), EngineError> {
        self.shared
            .run_store_operation(|shared| save_metadata(&*shared.store, &BACKLOGS_KEY, Some(encoded)))
            .await
    }
}

//! Stores what replication knows about the writes that other nodes have missed. The engine does not interpret it.

use super::{Engine, EngineError};
use crate::store::keys::BACKLOGS_KEY;
use crate::store::{Batch, Tree};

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
        let mut batch = Batch::default();
        batch.put(Tree::Meta, BACKLOGS_KEY, encoded);
        self.shared
            .run_store_operation(|shared| shared.store.apply(batch).and_then(|()| shared.store.sync()))
            .await
    }
}

//! Waits until this replica has the writes in a causal token.

use std::time::Duration;

use sojourn_model::session::{Key, VersionVector};

use crate::engine::Engine;
use crate::engine::error::ReplicaBehindCausalToken;

impl Engine {
    /// Unstable. Returns whether [`Self::wait_for_writes`] would succeed immediately.
    #[doc(hidden)]
    #[must_use]
    pub fn has_writes(&self, key: &Key, wanted: &VersionVector) -> bool {
        self.shared.partition_cell_for_key(key).is_ok_and(|(_, cell)| {
            cell.state.lock().is_record_up_to_date(key, wanted, self.shared.env.clock.wall_ms())
        })
    }

    /// Waits until the record for `key` is at least as new as the version vector `wanted`. The missing writes
    /// can arrive through the replication log, or in a copy of the record from a peer.
    ///
    /// # Errors
    /// Returns [`ReplicaBehindCausalToken`] if the writes do not arrive within `timeout`.
    pub async fn wait_for_writes(
        &self,
        key: &Key,
        wanted: &VersionVector,
        timeout: Duration,
    ) -> Result<(), ReplicaBehindCausalToken> {
        let (_, cell) = self.shared.partition_cell_for_key(key).map_err(|_| ReplicaBehindCausalToken)?;
        let has_writes =
            || cell.state.lock().is_record_up_to_date(key, wanted, self.shared.env.clock.wall_ms());
        let wait = async {
            loop {
                let advanced = cell.version_vector_advanced_notify.notified();
                tokio::pin!(advanced);
                // Register before checking, so that a vector advance in between is not missed.
                advanced.as_mut().enable();
                if has_writes() {
                    return;
                }
                advanced.await;
            }
        };
        if sojourn_model::injected_bug!(TokenIsBelieved) {
            cell.state.lock().received_dots.mark_transferred_writes_received(wanted);
        }
        if has_writes() {
            return Ok(());
        }
        tokio::time::timeout(timeout, wait).await.map_err(|_| ReplicaBehindCausalToken)
    }
}

//! Waits until this replica has what a causal token names.

use std::time::Duration;

use sojourn_model::session::{Key, VersionVector};

use crate::engine::Engine;
use crate::engine::error::NotYet;

impl Engine {
    /// Waits until a record holds all its writes that `wanted` names: because its partition has
    /// received everything that `wanted` names, or because the record itself was merged with a
    /// state that has them.
    ///
    /// # Errors
    /// [`NotYet`] if it does not within `timeout`.
    pub async fn wait_for(&self, key: &Key, wanted: &VersionVector, timeout: Duration) -> Result<(), NotYet> {
        let (_, cell) = self.shared.cell_of(key).map_err(|_| NotYet)?;
        let is_there = || cell.state.lock().covers(key, wanted, self.shared.env.clock.wall_ms());
        let wait = async {
            loop {
                let advanced = cell.advanced.notified();
                tokio::pin!(advanced);
                // Registered before the look, so that no advance in between is missed.
                advanced.as_mut().enable();
                if is_there() {
                    return;
                }
                advanced.await;
            }
        };
        if sojourn_model::injected_bug!(TokenIsBelieved) {
            cell.state.lock().vectors.join(wanted);
        }
        if is_there() {
            return Ok(());
        }
        tokio::time::timeout(timeout, wait).await.map_err(|_| NotYet)
    }
}

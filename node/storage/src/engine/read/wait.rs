//! Waits until this replica has the writes in a causal token.

use std::time::Duration;

use sojourn_model::session::{Key, VersionVector};

use crate::engine::Engine;
use crate::engine::error::NotYet;

impl Engine {
    /// Waits until the record for `key` contains all of its writes that `wanted` covers. That happens when
    /// the partition has received all of `wanted`, or when a state with those writes is merged into the
    /// record.
    ///
    /// # Errors
    /// Returns [`NotYet`] if the writes do not arrive within `timeout`.
    pub async fn wait_for(&self, key: &Key, wanted: &VersionVector, timeout: Duration) -> Result<(), NotYet> {
        let (_, cell) = self.shared.cell_of(key).map_err(|_| NotYet)?;
        let is_there = || cell.state.lock().covers(key, wanted, self.shared.env.clock.wall_ms());
        let wait = async {
            loop {
                let advanced = cell.advanced.notified();
                tokio::pin!(advanced);
                // Register before checking, so that a vector advance in between is not missed.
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

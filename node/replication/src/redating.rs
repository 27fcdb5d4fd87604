//! Starts the engine's repair of future-dated writes once this node's clock has been set back.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::internal::redating::REDATING_LEAD_MS;
use sojourn_storage::engine::Engine;

use crate::driver::ReplicationContext;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl ReplicationContext {
    pub(crate) async fn redate_writes_after_clock_correction(self: Arc<Self>, engine: Arc<Engine>) {
        // No write of this node is later than this.
        let mut latest_ms = engine.latest_wall_ms_before_startup();
        loop {
            if let Ok(now_ms) = engine.trusted_wall_ms() {
                let was_set_back = latest_ms > now_ms.saturating_add(REDATING_LEAD_MS);
                if now_ms > latest_ms || was_set_back && self.try_redate(&engine).await {
                    latest_ms = now_ms;
                }
            }
            latest_ms = latest_ms.max(engine.highest_timestamp() >> 16);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns `false` if the attempt must be repeated.
    async fn try_redate(&self, engine: &Engine) -> bool {
        let Some(delivered) = self.state.lock().core.writes_applied_by_any_peer() else { return false };
        let outcome = engine.maintenance().redate_future_writes(&delivered).await;
        match &outcome {
            Ok(0) => {}
            Ok(records) => {
                sojourn_base::warn!(
                    records,
                    "redated the records that this node wrote while its clock was ahead"
                );
            }
            Err(error) => sojourn_base::debug!(%error, "cannot redate future-dated writes yet"),
        }
        outcome.is_ok()
    }
}

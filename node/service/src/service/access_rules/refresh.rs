//! Applies changes and key expiries to open connections, which no request would otherwise check.

use std::sync::Arc;
use std::time::Duration;

use super::AccessRuleService;
use crate::coordinator::RemoteRecordReader;

const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
const REMOTE_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// A recheck records that the keys of open streams are still in use.
const RECHECK_INTERVAL_MS: u64 = 60_000;

impl AccessRuleService {
    pub(super) async fn refresh_rules(self: Arc<Self>) {
        let coordinator = &self.service.coordinator;
        let mut rechecked_at_ms = coordinator.env.clock.wall_ms();
        loop {
            self.access_control.load_cluster_rules().await;
            if !coordinator.serves_global_partition() {
                let read = self.service.redis_key_service.read_remote_record(self.rules_key);
                if let Ok(Ok(state)) = tokio::time::timeout(REMOTE_READ_TIMEOUT, read).await {
                    self.access_control.apply_remote_rules_record(state);
                }
            }
            let now_ms = coordinator.env.clock.wall_ms();
            if now_ms.abs_diff(rechecked_at_ms) >= RECHECK_INTERVAL_MS
                || self.has_key_expired_between(rechecked_at_ms, now_ms)
            {
                self.access_control.recheck_open_connections();
                rechecked_at_ms = now_ms;
            }
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    fn has_key_expired_between(&self, from_ms: u64, until_ms: u64) -> bool {
        let rules = self.access_control.effective_rules();
        rules.keys.keys_by_hash.values().any(|key| key.has_expired(until_ms) && !key.has_expired(from_ms))
    }
}

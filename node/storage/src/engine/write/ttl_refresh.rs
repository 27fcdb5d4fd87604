//! Applies small TTL refreshes of Redis keys, which any replica may accept.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::command::{Command, RedisKeyAction, RedisKeyWrite, TtlChange};
use sojourn_model::internal::ttl_refresh::{is_small_refresh, refresh_timestamp};
use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_model::session::{Key, SessionView};

use super::ExecuteOptions;
use crate::engine::Engine;
use crate::engine::partition::PartitionState;
use crate::engine::shared::EngineShared;

/// How long a refresh waits for another write, whose message it can share.
const LAZY_REPLICATION_DELAY: Duration = Duration::from_millis(20);

impl Engine {
    /// Unstable. Applies and logs `write` if it is a small TTL refresh that needs no waiting. Otherwise, changes
    /// nothing and returns `false`.
    #[doc(hidden)]
    pub fn try_refresh_ttl(&self, key: Key, write: RedisKeyWrite, options: &ExecuteOptions) -> bool {
        let shared = &self.shared;
        let RedisKeyWrite {
            action: RedisKeyAction::Update, ttl_change: TtlChange::Set(ttl_ms), now_ms, ..
        } = write
        else {
            return false;
        };
        let Ok((_, cell)) = shared.partition_cell_for_key(&key) else { return false };
        let is_refresh = write.changes.is_empty();
        let mut command = Command::WriteRedisKey(write);
        if !is_refresh || !shared.may_write_now(key, &command) {
            return false;
        }
        let spread_ms = shared.config.clock_spread_max_ms();
        let earliest_hlc = timestamp_from_wall_ms(now_ms.saturating_sub(spread_ms));
        // The check runs under the lock, because the owner's writes keep arriving.
        let refresh = |state: &mut PartitionState| {
            let view = SessionView::open(state.cached_record(&key)?, &shared.decode_limits).ok()?;
            // A parallel refresh or a faster clock may already have set a slightly later deadline, which then stays.
            let used_at_ms = view.last_seen_ms().clamp(now_ms, now_ms.saturating_add(spread_ms));
            if let Command::WriteRedisKey(write) = &mut command {
                write.now_ms = used_at_ms;
                if sojourn_model::injected_bug!(RefreshKeepsOnlyTheExtension) {
                    write.ttl_change = TtlChange::Set(used_at_ms.saturating_sub(view.last_seen_ms()));
                }
            }
            let hlc = is_small_refresh(&view, ttl_ms, used_at_ms)
                .then(|| refresh_timestamp(&view, earliest_hlc))?;
            let write = shared
                .create_pending_write(shared.next_dot(state), key, options, now_ms)
                .into_lazy()
                .with_timestamp(hlc);
            shared.apply_pending_write(state, &write, &command).ok()?.dot
        };
        let dot = shared.with_partition_lock(cell, refresh);
        shared.wake_waiters_and_evict_records(cell, dot);
        dot.is_some()
    }

    /// Unstable. Passes the TTL refreshes that are waiting for another write to replication.
    #[doc(hidden)]
    pub fn release_lazy_writes(&self) {
        self.shared.recent_local_commits.release_lazy_entries();
    }
}

pub(in crate::engine) async fn release_lazy_writes_when_due(shared: Arc<EngineShared>) {
    loop {
        shared.recent_local_commits.wait_for_lazy_entry().await;
        tokio::time::sleep(LAZY_REPLICATION_DELAY).await;
        shared.recent_local_commits.release_lazy_entries();
    }
}

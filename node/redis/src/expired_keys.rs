//! Checks whether the keys in the expiry queue have really expired, and emits their `expired` notifications.

use sojourn_service::access::Role;
use sojourn_service::service::keys::RedisKeyAccessMode;

use crate::channels::EXPIRED_EVENT;
use crate::client::{ClientContext, WatchedKeyVersions};
use crate::events::KeyEventNotifier;
use crate::keyspace::Transaction;

/// The delay before a key's expiry is checked again after a failed read, in milliseconds.
const EXPIRY_CHECK_RETRY_DELAY_MS: u64 = 1_000;

impl KeyEventNotifier {
    /// Emits an `expired` notification for each key in the expiry queue whose expiry time has passed. Reads
    /// each key first, because another node may have extended its TTL.
    pub(super) async fn emit_expired_events(&self, internal_client: &ClientContext) {
        let now_ms = internal_client.server_state.env.clock.wall_ms();
        let candidates = self.pop_expired_keys(now_ms);
        for (database, name) in candidates {
            let client = internal_client.with_database(database);
            let read = |keys: &mut Transaction<'_>| {
                let key = keys.key_mut(&name);
                Ok(key.exists().then(|| key.effective_expiry_ms()))
            };
            let access =
                RedisKeyAccessMode { may_write: false, needs_cross_region_lookup: false, needs_locks: false };
            let Ok(permit) = client.acquire_permit("PTTL", Role::Read) else { continue };
            // The closure returns `None` if the key is gone, and `Some(None)` if it no longer has a TTL. A
            // key with an extended TTL is tracked again.
            match client
                .run_transaction(&permit, [name.clone()], (access, None), &WatchedKeyVersions::new(), read)
                .await
            {
                Ok(Some(None)) => self.publish_key_event(client.namespace(), database, &name, EXPIRED_EVENT),
                Ok(Some(Some(None))) => {}
                Ok(Some(Some(Some(at_ms)))) => self.track_expiry(database, name, at_ms),
                Ok(None) | Err(_) => self.track_expiry(database, name, now_ms + EXPIRY_CHECK_RETRY_DELAY_MS),
            }
        }
    }
}

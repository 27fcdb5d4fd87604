//! Checks whether the keys in the expiry queue have really expired, and emits their `expired` notifications.

use std::time::Duration;

use sojourn_config::WriteAfterDeleteRule;
use sojourn_service::access::Role;
use sojourn_service::service::keys::{RedisKeyAccessMode, RedisKeyStatus};

use crate::channels::EXPIRED_EVENT;
use crate::client::{ClientContext, WatchedKeyVersions};
use crate::events::KeyEventNotifier;
use crate::keyspace::{MemberScope, Transaction, is_expiry_trigger};

/// The delay before a key's expiry is checked again after a failed read, in milliseconds.
const EXPIRY_CHECK_RETRY_DELAY_MS: u64 = 1_000;
/// The time that a reconnected node needs to learn what it has missed, and the lag at which it counts as current.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl KeyEventNotifier {
    /// Emits an `expired` notification for each key in the expiry queue whose expiry time has passed. Reads
    /// each key first, because another node may have extended its TTL.
    ///
    /// `partitioned_at` is the monotonic time at which a call last found a region unreachable.
    pub(super) async fn emit_expired_events(
        &self,
        internal_client: &ClientContext,
        partitioned_at: &mut Option<Duration>,
    ) {
        let service = &internal_client.server_state.key_service;
        let clock = &internal_client.server_state.env.clock;
        let is_partitioned = self.has_subscribers() && !service.reaches_all_regions();
        if is_partitioned {
            *partitioned_at = Some(clock.monotonic());
        }
        let is_catching_up = || {
            is_partitioned
                || partitioned_at.is_some_and(|at| clock.monotonic() < at + CATCH_UP_TIME)
                || service.replication().replication_lag() > CATCH_UP_TIME
        };
        let now_ms = clock.wall_ms();
        let candidates = self.pop_expired_keys(now_ms);
        let must_hold_triggers = candidates.iter().any(|(_, name)| is_expiry_trigger(name))
            && (is_catching_up() || !service.probe_all_regions(PROBE_TIMEOUT).await);
        for (database, name) in candidates {
            // Spring responds to this event by deleting the session or its index entries in all regions, although it
            // may be in use in another. Its cleanup task asks again for an event that is dropped here.
            if must_hold_triggers && is_expiry_trigger(&name) {
                if !is_partitioned {
                    self.track_expiry(database, name, now_ms + EXPIRY_CHECK_RETRY_DELAY_MS);
                }
                continue;
            }
            let client = internal_client.with_database(database);
            let read = |keys: &mut Transaction<'_>| {
                keys.load_members(&name, || MemberScope::Existence)?;
                let key = keys.key_mut(&name);
                // The key was renamed, or deleted through another node. A session keeps its event, because a global
                // logout emits no other.
                if key.stored_status() == RedisKeyStatus::Deleted
                    && client.server_state.key_rules.load().prefixes.write_after_delete_rule(&name)
                        == WriteAfterDeleteRule::Always
                {
                    return Ok(Some(None));
                }
                Ok(key.exists().then(|| key.effective_expiry_ms()))
            };
            let access =
                RedisKeyAccessMode { may_write: false, needs_cross_region_lookup: false, needs_locks: false };
            let Ok(permit) = client.acquire_permit("PTTL", Role::Read) else { continue };
            // The closure returns `None` if the key has expired, and `Some(None)` if it no longer has a TTL. A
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

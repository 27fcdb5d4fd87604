//! Decides which TTL refreshes of a Redis key any replica may apply, and replicate lazily.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::SessionView;
use super::late_delete::NO_LOGOUT_RULE_CODE;
use super::retention::UNLIMITED_TIMEOUT_MS;

/// With a shorter TTL, another replica could expire the key while a failover delays the refresh.
const TTL_MS_MIN: u64 = 30_000;
const EXTENSION_PERCENT_MAX: u64 = 5;
const EXTENSION_MS_MAX: u64 = 90_000;

/// Returns whether this is a session key with a TTL, for which another replica may have a refresh.
#[must_use]
pub fn may_be_refreshed_lazily(key: &SessionView<'_>) -> bool {
    let ttl_ms = key.idle_timeout_ms();
    key.redis_after_delete_rule_code() > NO_LOGOUT_RULE_CODE
        && !key.has_ended()
        && ttl_ms >= TTL_MS_MIN
        && ttl_ms != UNLIMITED_TIMEOUT_MS
}

/// Returns whether setting `ttl_ms` at `now_ms` keeps the key's TTL, and moves its deadline only slightly later.
#[must_use]
pub fn is_small_refresh(key: &SessionView<'_>, ttl_ms: u64, now_ms: u64) -> bool {
    let extension_ms_max = (ttl_ms / 100 * EXTENSION_PERCENT_MAX).min(EXTENSION_MS_MAX);
    may_be_refreshed_lazily(key)
        && ttl_ms == key.idle_timeout_ms()
        && now_ms.checked_sub(key.last_seen_ms()).is_some_and(|extension_ms| extension_ms <= extension_ms_max)
}

/// Returns the timestamp for a lazy refresh. `earliest_trusted_hlc` is the time of the slowest clock that a node may have.
///
/// The owner can change the TTL before it has received the refresh. That change must win, so the refresh is backdated.
#[must_use]
pub fn refresh_timestamp(key: &SessionView<'_>, earliest_trusted_hlc: u64) -> u64 {
    earliest_trusted_hlc.max(key.idle_timeout_hlc())
}

//! Decides how long a record is kept before it is garbage-collected.
//!
//! Most sessions have an absolute deadline within 100 days, and their records are kept until then. An
//! *open-ended* session lives for as long as it is used, like a Redis key. Its absolute deadline is a century
//! away, so its record is deleted [`RETENTION_AFTER_LAST_USE_MS`] after its last touch or its revocation, but never before
//! it expires. The storage engine keeps it longer while a replica may lack the tombstone. A session that has merely
//! expired is usually collected much earlier, as `early_collection` explains.

use super::durations::DAY_MS;
use super::{RedisKeyGeneration, Session, SessionLimits, SessionState};

pub use super::durations::RETENTION_AFTER_LAST_USE_MS;

/// The timeout that stands for "no timeout": 100 years, in milliseconds.
///
/// As an absolute timeout, it lets a session live for as long as it is used. As an idle timeout, it means
/// that a Redis key has no TTL.
pub const UNLIMITED_TIMEOUT_MS: u64 = 100 * 365 * DAY_MS;

/// Returns whether a session has no absolute timeout, so that it lives for as long as it is used. Such a
/// session stores an absolute deadline that is about 100 years after its creation.
///
/// The comparison is approximate, because the creation timestamp can be ahead of the wall clock from which
/// the deadline was computed.
pub fn has_unlimited_lifetime(created_ms: u64, absolute_deadline_ms: u64) -> bool {
    absolute_deadline_ms.saturating_sub(created_ms).abs_diff(UNLIMITED_TIMEOUT_MS) < UNLIMITED_TIMEOUT_MS / 2
}

impl SessionLimits {
    /// Returns whether these limits allow sessions that have no absolute timeout. That requires a maximum
    /// idle timeout of at most 90 days (`RETENTION_AFTER_LAST_USE_MS`), and a maximum absolute timeout of at least 90
    /// days.
    pub fn allows_unlimited_lifetime(&self) -> bool {
        (self.idle_timeout_ms_max..=self.absolute_timeout_ms_max).contains(&RETENTION_AFTER_LAST_USE_MS)
    }
}

impl Session {
    /// Unstable. Returns whether an outdated copy can still be live when this record's retention period ends.
    #[doc(hidden)]
    #[must_use]
    pub fn may_be_outlived_by_stale_copy(&self) -> bool {
        self.birth.redis_key_generation != RedisKeyGeneration::NONE
            || has_unlimited_lifetime(self.birth.created.wall_ms(), self.birth.absolute_deadline_ms)
    }

    /// Returns the time until which the record is kept and its ID cannot be reused, in milliseconds since the
    /// Unix epoch.
    pub fn retained_until_ms(&self) -> u64 {
        let deadline_ms = self.birth.absolute_deadline_ms;
        let created_ms = self.birth.created.wall_ms();
        // A record with a generation must be kept until the horizon has passed its epoch, regardless of its
        // deadline.
        if !self.may_be_outlived_by_stale_copy() {
            return deadline_ms;
        }
        // An incomplete record may lack the last touch, so the retention period cannot be counted from it.
        if !self.complete {
            return deadline_ms.max(created_ms.saturating_add(RETENTION_AFTER_LAST_USE_MS));
        }
        match &self.root {
            SessionState::Revoked(revocation) => {
                revocation.stamp.wall_ms().saturating_add(RETENTION_AFTER_LAST_USE_MS)
            }
            SessionState::Live(body) => {
                let until_ms =
                    body.last_seen_ms.saturating_add(RETENTION_AFTER_LAST_USE_MS).max(self.expires_at_ms());
                self.early_collection_of_key_ms().map_or(until_ms, |early_ms| early_ms.min(until_ms))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::session::SessionValidity;
    use crate::session::history::{ReplicaSimulation, SESSION_CREATED_MS, any_history};
    use crate::session::limits::SESSION_TIMEOUT_MS_CEILING;

    proptest! {
        #[test]
        fn record_is_retained_while_its_session_may_be_live(history in any_history()) {
            for mut session in ReplicaSimulation::run(&history).states_and_fragments() {
                session.birth.absolute_deadline_ms = SESSION_CREATED_MS + UNLIMITED_TIMEOUT_MS;
                let then = session.liveness(session.retained_until_ms());
                prop_assert!(matches!(then, SessionValidity::Expired | SessionValidity::Revoked));
            }
        }
    }

    #[test]
    fn principals_and_policies_are_not_open_ended() {
        for lifetime_ms in [
            2 * SESSION_TIMEOUT_MS_CEILING,
            SessionLimits::for_policies_and_principals().absolute_timeout_ms_max,
        ] {
            assert!(!has_unlimited_lifetime(SESSION_CREATED_MS, SESSION_CREATED_MS + lifetime_ms));
        }
    }
}

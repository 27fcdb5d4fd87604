//! How long a record is kept.
//!
//! Most sessions have an absolute deadline within 100 days, and their records stay until then. An *open-ended* session
//! lives for as long as it is used, as a key of Redis does. Its absolute deadline is a century away, so its record goes
//! [`RETENTION_MS`] after its last use or its revocation, and not before it has expired. By then every replica has the
//! tombstone, unless it was unreachable for all that time.

use super::limits::DAY_MS;
use super::{Generation, Root, Session, SessionLimits};

/// The absolute timeout that marks a session as open-ended, and the idle timeout that marks a key as having no TTL.
pub const OPEN_ENDED_MS: u64 = 100 * 365 * DAY_MS;

pub const RETENTION_MS: u64 = 90 * DAY_MS;

/// The time of the creation is a stamp, which may be ahead of the clock that the deadline was reckoned by.
pub fn is_open_ended(created_ms: u64, absolute_deadline_ms: u64) -> bool {
    absolute_deadline_ms.saturating_sub(created_ms).abs_diff(OPEN_ENDED_MS) < OPEN_ENDED_MS / 2
}

impl SessionLimits {
    /// False where an operator has shortened the longest life, or lengthened the longest idle time-out.
    pub fn allow_open_end(&self) -> bool {
        (self.idle_timeout_ms_max..=self.absolute_timeout_ms_max).contains(&RETENTION_MS)
    }
}

impl Session {
    /// Until when its record is kept and its id is taken, in milliseconds since the Unix epoch.
    pub fn retained_until_ms(&self) -> u64 {
        let deadline_ms = self.birth.absolute_deadline_ms;
        let created_ms = self.birth.created.wall_ms();
        // Whatever its deadline, a generation stays until the horizon has passed its epoch.
        if self.birth.generation == Generation::NONE && !is_open_ended(created_ms, deadline_ms) {
            return deadline_ms;
        }
        // A fragment does not contain the last use.
        if !self.complete {
            return deadline_ms.max(created_ms.saturating_add(RETENTION_MS));
        }
        match &self.root {
            Root::Revoked(revocation) => revocation.stamp.wall_ms().saturating_add(RETENTION_MS),
            Root::Live(body) => body.last_seen_ms.saturating_add(RETENTION_MS).max(self.expires_at_ms()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::session::Liveness;
    use crate::session::history::{CREATED_MS, World, history};
    use crate::session::limits::TIMEOUT_MS_CEILING;

    proptest! {
        #[test]
        fn no_record_goes_while_its_session_may_be_live(history in history()) {
            for mut session in World::run(&history).all() {
                session.birth.absolute_deadline_ms = CREATED_MS + OPEN_ENDED_MS;
                let then = session.liveness(session.retained_until_ms());
                prop_assert!(matches!(then, Liveness::Expired | Liveness::Revoked));
            }
        }
    }

    #[test]
    fn principals_and_policies_are_not_open_ended() {
        for lifetime_ms in [2 * TIMEOUT_MS_CEILING, SessionLimits::global().absolute_timeout_ms_max] {
            assert!(!is_open_ended(CREATED_MS, CREATED_MS + lifetime_ms));
        }
    }
}

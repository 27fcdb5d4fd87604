//! Counts the writes that a logout rule discards, and logs them at a bounded rate.

use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::telemetry::{RequestCounters, WriteDiscardReason};
use sojourn_config::WriteAfterDeleteRule;

const LOG_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Counts the stale writes that were discarded because their session had been logged out, and logs them at a
/// bounded rate.
#[derive(Default)]
pub(super) struct WriteAfterLogoutReporter {
    /// The monotonic time of the last log message about a write that was discarded because its key had been
    /// deleted. These messages are rate-limited separately for two values of the `after_delete` setting:
    /// `if_seen_absent` (index 0) and `never` (index 1).
    last_logged_at: Mutex<[Option<Duration>; 2]>,
}

impl WriteAfterLogoutReporter {
    pub(super) fn record_discarded_write(
        &self,
        rule: WriteAfterDeleteRule,
        counters: &RequestCounters,
        now: Duration,
    ) {
        let is_never = rule == WriteAfterDeleteRule::Never;
        let rule = if is_never {
            WriteDiscardReason::KeyPermanentlyDeleted
        } else {
            WriteDiscardReason::KeyDeletedAfterClientReadIt
        };
        counters.redis().record_discarded_write(rule);
        let logged_at = &mut self.last_logged_at.lock()[usize::from(is_never)];
        if logged_at.is_none_or(|at| now.saturating_sub(at) >= LOG_INTERVAL_MIN) {
            *logged_at = Some(now);
            let total = counters.redis().discarded_write_count(rule);
            sojourn_base::info!(
                rule = rule.name(),
                total,
                "discarded a stale Redis write to a logged-out session"
            );
        }
    }
}
